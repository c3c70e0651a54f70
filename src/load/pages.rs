//! Follows a list through its pages. The caller sends the requests, on a connection of its choice.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::kinds::Metadata;

/// The page size: what kubectl uses.
const LIMIT: usize = 500;

/// One response to a list request.
#[derive(Deserialize)]
pub struct Page<Items> {
    /// The list's revision, and where it continues.
    pub metadata: Metadata,
    /// The objects of this page.
    pub items: Items,
}

/// The path of a collection's first page.
pub fn first_page(collection: &str) -> String {
    format!("{collection}?limit={LIMIT}&continue=")
}

impl<Items> Page<Items> {
    /// The path of the next page; None after the last.
    pub fn next(&self, collection: &str) -> Option<String> {
        let token = utf8_percent_encode(&self.metadata.next, NON_ALPHANUMERIC).to_string();
        (!token.is_empty()).then(|| first_page(collection) + &token)
    }
}
