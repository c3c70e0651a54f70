//! A builder of XML elements, and the elements that several documents share.

use serde::ser::{Serialize, SerializeMap as _, Serializer};

use crate::name::{LabId, NodeName};
use crate::plan::{NodePlan, Plan};
use crate::xml::{self, XmlError};

/// The XML name space of regent's tag in a domain's metadata. A name, nothing is fetched from it.
pub const TAG: &str = "urn:regent:libvirt:1";

/// An XML element. Attributes and children keep their order, and all values are escaped.
#[derive(Default)]
pub(super) struct Element {
    name: &'static str,
    attributes: Vec<(&'static str, String)>,
    text: Option<String>,
    children: Vec<Self>,
}

/// Starts an empty element.
pub(super) fn element(name: &'static str) -> Element {
    Element {
        name,
        ..Element::default()
    }
}

impl Element {
    pub(super) fn attr(mut self, name: &'static str, value: impl ToString) -> Self {
        self.attributes.push((name, value.to_string()));
        self
    }

    pub(super) fn text(mut self, text: impl ToString) -> Self {
        self.text = Some(text.to_string());
        self
    }

    pub(super) fn child(self, child: Self) -> Self {
        self.children([child])
    }

    pub(super) fn children(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        self.children.extend(children);
        self
    }

    /// Writes the document whose root is this element.
    pub(super) fn document(&self) -> Result<String, XmlError> {
        xml::to_string(self.name, self)
    }
}

impl Serialize for Element {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        for (name, value) in &self.attributes {
            fields.serialize_entry(&format!("@{name}"), value)?;
        }
        if let Some(text) = &self.text {
            fields.serialize_entry("$text", text)?;
        }
        for child in &self.children {
            fields.serialize_entry(child.name, child)?;
        }
        fields.end()
    }
}

/// An amount of memory or storage.
pub(super) fn size(name: &'static str, bytes: u64) -> Element {
    element(name).attr("unit", "bytes").text(bytes)
}

/// The tag that marks a domain as a lab's. `lab` is `None` in a document that is only displayed.
pub(super) fn metadata(lab: Option<&LabId>, plan: &Plan, node: &NodeName) -> Element {
    let mut tag = element("regent:node").attr("xmlns:regent", TAG);
    if let Some(lab) = lab {
        tag = tag.attr("lab", lab);
    }
    element("metadata").child(tag.attr("cluster", &plan.cluster).attr("name", node))
}

/// Starts a node's domain, with its identity and its memory.
pub(super) fn domain(kind: &str, lab: Option<&LabId>, plan: &Plan, node: &NodePlan) -> Element {
    element("domain")
        .attr("type", kind)
        .child(element("name").text(&node.domain))
        .child(element("uuid").text(node.uuid))
        .child(metadata(lab, plan, &node.name))
        .child(size("memory", node.memory.0))
}

/// What libvirt does when a domain powers off, reboots or crashes.
pub(super) fn lifecycle(on_reboot: &str) -> [Element; 3] {
    [
        element("on_poweroff").text("destroy"),
        element("on_reboot").text(on_reboot),
        // A crashed node stays down until it is healed.
        element("on_crash").text("destroy"),
    ]
}

/// The node's interface on the cluster's network.
pub(super) fn interface(plan: &Plan, node: &NodePlan) -> Element {
    element("interface")
        .attr("type", "network")
        .child(element("mac").attr("address", node.mac))
        .child(element("source").attr("network", &plan.network.name))
}
