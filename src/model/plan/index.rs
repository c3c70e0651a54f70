//! Finds a plan's nodes by name without a search.

use std::collections::BTreeMap;
use std::ops::Deref;

use super::{NodePlan, Plan};
use crate::name::NodeName;

/// A plan for code that looks up many nodes. [`Plan::node`] searches the list each time.
#[derive(Debug)]
pub struct IndexedPlan<'a> {
    plan: &'a Plan,
    by_name: BTreeMap<&'a str, &'a NodePlan>,
}

impl Plan {
    pub fn indexed(&self) -> IndexedPlan<'_> {
        let nodes = self.nodes.iter().rev();
        IndexedPlan {
            plan: self,
            by_name: nodes.map(|node| (node.name.as_str(), node)).collect(),
        }
    }
}

impl<'a> IndexedPlan<'a> {
    /// Returns the node of that name.
    pub fn node(&self, name: &NodeName) -> Option<&'a NodePlan> {
        self.named(name.as_str())
    }

    /// Like [`Self::node`], for a name from the API.
    pub fn named(&self, name: &str) -> Option<&'a NodePlan> {
        self.by_name.get(name).copied()
    }
}

impl Deref for IndexedPlan<'_> {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        self.plan
    }
}
