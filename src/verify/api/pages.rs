//! Follows a list through its pages. The caller sends the requests, on a connection of its choice.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use regent_load::Metadata;
use serde::Deserialize;

/// The page size: what kubectl uses.
const LIMIT: usize = 500;

#[derive(Deserialize)]
pub(crate) struct Page<Items> {
    pub(crate) metadata: Metadata,
    pub(crate) items: Items,
}

/// The path of a collection's first page.
pub(crate) fn first_page(collection: &str) -> String {
    format!("{collection}?limit={LIMIT}&continue=")
}

impl<Items> Page<Items> {
    /// The path of the next page; None after the last.
    pub(crate) fn next(&self, collection: &str) -> Option<String> {
        let token = utf8_percent_encode(&self.metadata.next, NON_ALPHANUMERIC).to_string();
        (!token.is_empty()).then(|| first_page(collection) + &token)
    }
}
