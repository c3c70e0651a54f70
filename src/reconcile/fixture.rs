//! Assertions and values that the tests of several modules share.

use std::fmt::{Debug, Display};

use regent_clients::kubernetes::NodeStatus;
use regent_store::image::NodeImage;
pub(crate) use regent_testing::assert_contains;

use crate::{Api, ApiObservation, Inside, NodeObservation, ObservedState};

/// Asserts that a result is an error whose message has all of these parts.
#[track_caller]
pub(crate) fn assert_fails(result: Result<impl Debug, impl Display>, parts: &[&str]) {
    let message = result.unwrap_err().to_string();
    for part in parts {
        assert_contains(&message, part);
    }
}

pub(crate) fn strings(items: impl IntoIterator<Item: Display>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

/// The observation of the API, which must have answered.
pub(crate) fn api(observed: &mut ObservedState) -> &mut ApiObservation {
    match &mut observed.api {
        Api::Answers(api) => api,
        Api::Silent(why) => panic!("{why}"),
    }
}

/// The observation of a node, which must have answered.
pub(crate) fn guest<'a>(observed: &'a mut ObservedState, node: &str) -> &'a mut NodeObservation {
    match observed.nodes.get_mut(&node.parse().unwrap()) {
        Some(Inside::Answers(guest)) => guest,
        other => panic!("{node}: {other:?}"),
    }
}

/// A Node whose kubelet has this version.
pub(crate) fn node_at(name: &str, kubelet: &str) -> NodeStatus {
    NodeStatus {
        name: name.to_owned(),
        kubelet: kubelet.to_owned(),
        ..NodeStatus::default()
    }
}

/// An image that the store no longer has.
pub(crate) fn lost_image() -> NodeImage {
    NodeImage {
        root: "/nowhere".into(),
        containerd: "/nowhere".into(),
        machine: None,
        parts: Vec::new(),
    }
}
