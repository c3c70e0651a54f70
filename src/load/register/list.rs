//! Paginated lists of the registers. Different API servers may serve the pages, but together they must show one
//! revision.

use std::fmt;

use hyper::Method;
use serde::{Deserialize, Serialize};

use super::{REGISTERS, Registers, name};
use crate::clock::Moment;
use crate::connection::request;
use crate::history::Stored;
use crate::kinds::Object;
use crate::pages::Page;

/// The page size. Two other objects sort before the registers, so the registers span two pages.
const PAGE: u32 = 3;

/// The query for a list that accepts any state that the API server has cached. With resource version 0 the server would
/// ignore the limit and also return thousands of other objects.
const ANY: &str = "&resourceVersion=1&resourceVersionMatch=NotOlderThan";

/// One client's list of all registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listing {
    /// The client's number.
    pub client: u32,
    /// When the list started.
    #[serde(rename = "start_us")]
    pub start: Moment,
    /// When the last page arrived.
    #[serde(rename = "end_us")]
    pub end: Moment,
    /// True if the client asked for the newest state, false if it accepted any state.
    pub newest: bool,
    /// The list's revision, according to its first page.
    pub revision: u64,
    /// The registers in the list.
    pub shown: Vec<Stored>,
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.start.0 as f64 / 1e6;
        let (client, revision) = (self.client, self.revision);
        write!(f, "client {client} at {seconds:.3} s: revision {revision}")?;
        for (place, Stored { name, version, .. }) in self.shown.iter().enumerate() {
            let before = if place == 0 { "with" } else { "and" };
            write!(f, " {before} {name} of {version}")?;
        }
        Ok(())
    }
}

impl Registers {
    /// Lists the registers and records the result. An incomplete list proves nothing and is discarded.
    pub(super) async fn list(&self, client: u32, newest: bool) {
        let start = self.clock.now();
        let listed = node_time::timeout(self.timeout, self.pages(newest)).await;
        if let Ok(Some((revision, shown))) = listed {
            self.lists.borrow_mut().push(Listing {
                client,
                start,
                end: self.clock.now(),
                newest,
                revision,
                shown,
            });
        }
    }

    /// Fetches pages until all registers are covered. Returns the first page's revision and the registers.
    async fn pages(&self, newest: bool) -> Option<(u64, Vec<Stored>)> {
        let registers = name(0)..=name(REGISTERS - 1);
        let any = if newest { "" } else { ANY };
        let mut path = format!("{}?limit={PAGE}{any}", self.collection);
        let mut first: Option<u64> = None;
        let mut shown = Vec::new();
        loop {
            let page = || request(Method::GET, &path, Vec::new());
            let answer = self.pool.exchange(&self.endpoint, page).await.ok()?;
            if answer.status.as_u16() != 200 {
                return None;
            }
            let Page::<Vec<Object>> { metadata, items } =
                serde_json::from_slice(&answer.body).ok()?;
            let revision = *first.get_or_insert(metadata.resource_version.parse().ok()?);
            // Lists are sorted by name.
            let last = items.last();
            let beyond = last.is_some_and(|last| last.metadata.name >= *registers.end());
            for object in items {
                if registers.contains(&object.metadata.name) {
                    shown.push(Stored {
                        version: object.version()?,
                        name: object.metadata.name,
                        content: object.data.content,
                    });
                }
            }
            if beyond || metadata.next.is_empty() {
                return Some((revision, shown));
            }
            path = format!(
                "{}?limit={PAGE}&continue={}",
                self.collection, metadata.next
            );
        }
    }
}
