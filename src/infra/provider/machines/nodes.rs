//! The provider for nodes on existing servers.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use futures::FutureExt;
use futures::future::BoxFuture;
use ipnet::Ipv4Net;
use regent_model::event::Events;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan};
use regent_store as store;
use regent_store::image::DATABASES;
use serde_json::json;
use tokio::sync::broadcast;

use super::fault::strength;
use super::host::{Installation, SetAside};
use super::image_bundle::{ImageBundle, send_plain};
use super::machine::{NO_OWNER, SCRIPT, owner};
use super::offer::{Expectation, Offers};
use super::pack::pack;
use super::{
    Answer, Boot, DomainChange, DomainState, Fault, Machine, NodeMedia, Provider, ProviderError,
    Result, Strength, identity,
};
use crate::lab::LabLocation;
use crate::provider::blocking;

/// A running server reports its status within a few hundred milliseconds, including the login. A slower one counts as
/// off.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// A dozen nodes, a few changes each.
const CHANGES: usize = 256;

const UNIT: &str = include_str!("regent-node.service");

/// The servers of a lab. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::provider) struct Machines(Arc<Inner>);

#[derive(Debug)]
pub(super) struct Inner {
    /// The lab's admin kubeconfig, whose CA identifies the cluster.
    kubeconfig: Utf8PathBuf,
    /// The pod subnet if an external CNI plugin is used. Its routes can be recognized only by that range.
    pods: Option<Ipv4Net>,
    /// The certificate directory, which `kubeadm reset` must be told.
    certificates: camino::Utf8PathBuf,
    machines: BTreeMap<NodeName, Machine>,
    changes: broadcast::Sender<DomainChange>,
    /// Each thread that creates a node holds a clone, so the reference count tells how many do.
    making: Arc<()>,
    pub(super) offers: Offers,
    pub(super) events: Events,
}

impl Machines {
    /// Creates the provider without connecting.
    pub(in crate::provider) fn new(
        place: &LabLocation,
        pods: Option<Ipv4Net>,
        certificates: camino::Utf8PathBuf,
        events: &Events,
    ) -> Self {
        Self(Arc::new(Inner {
            kubeconfig: place.paths.kubeconfig(),
            pods,
            certificates,
            machines: servers(place),
            changes: broadcast::Sender::new(CHANGES),
            making: Arc::default(),
            offers: Offers::default(),
            events: events.clone(),
        }))
    }

    /// Runs blocking work with a node's server.
    async fn with<T: Send + 'static>(
        &self,
        node: &NodeName,
        work: impl FnOnce(&Inner, &Machine, &NodeName) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (inner, node) = (Arc::clone(&self.0), node.clone());
        let work = move || {
            let machine = inner.machines.get(&node);
            let machine = machine.ok_or_else(|| {
                ProviderError::cannot("reach", &node, "no server is recorded for it")
            })?;
            work(&inner, machine, &node)
        };
        blocking::run(work).await
    }
}

impl Inner {
    /// Broadcasts a change of a node.
    pub(super) fn tell(&self, node: &NodeName, change: &'static str, state: DomainState) {
        DomainChange::tell(&self.changes, node, change, state);
    }

    /// The state of this lab's node on a server. Another cluster's node is an error.
    pub(super) fn state(&self, machine: &Machine, node: &NodeName) -> Result<DomainState> {
        if machine.disowned.load(Ordering::Relaxed) {
            return Ok(DomainState::Undefined);
        }
        let status = machine.status()?;
        match status.owner == NO_OWNER || status.owner == machine.owner {
            true => Ok(status.state),
            false => Err(ProviderError::Taken { node: node.clone() }),
        }
    }

    fn ensure(&self, machine: &Machine, node: &NodePlan, media: &NodeMedia) -> Result<bool> {
        let name = &node.name;
        let state = self.state(machine, name)?;
        let is_host = machine.kind.is_host() && state != DomainState::Undefined;
        if is_host && self.end_outage(machine, name)? {
            return Ok(true);
        }
        match state {
            DomainState::Running if machine.kind.is_host() => return Ok(false),
            _ if machine.kind == NodeKind::Host => return Err(not_installed(name)),
            _ if !machine.kind.is_installed_by_regent() => {
                let why =
                    "this adopted server is no longer in a cluster; remove the node from `adopted`";
                return Err(ProviderError::cannot("start", name, why));
            }
            DomainState::Undefined => self.make(machine, node, media)?,
            DomainState::Off | DomainState::Paused | DomainState::Running => {}
        }
        // A running node may have its link down.
        machine.call("starting the node", "start")?;
        if state == DomainState::Running {
            return Ok(false);
        }
        self.tell(name, "started", DomainState::Running);
        Ok(true)
    }

    /// Sends the images that the server lacks, and creates the node.
    fn make(&self, machine: &Machine, node: &NodePlan, media: &NodeMedia) -> Result<()> {
        let Boot::Container { root, containerd } = &media.boot else {
            return Err(ProviderError::Media {
                node: node.name.clone(),
                wanted: "container root",
            });
        };
        let _making = self.creation_guard();
        // A load balancer needs only the root image.
        let images = [Some(root), containerd.as_ref()].into_iter().flatten();
        let images: Vec<_> = images.filter_map(|image| image.file_name()).collect();
        let claim = format!("claim {} {}", machine.owner, images.join(" "));
        machine.call("claiming the server", &claim)?;
        let send = |image: &Utf8PathBuf| self.send(machine, node, image);
        let lower = send(root)?;
        let images = containerd.as_ref().map(send).transpose()?;
        let files = identity::files(node, media);
        let mut settings = vec![
            ("lower", lower),
            ("images", images.unwrap_or_default()),
            ("unit", UNIT.to_owned()),
            ("node.sh", SCRIPT.to_owned()),
            ("boot.json", json!(media.boot).to_string()),
        ];
        settings.extend(self.pods.map(|range| ("pods", range.to_string())));
        let function = ["make", &*DATABASES.join(" ")];
        machine.send("creating the node", &function, |stdin| {
            pack(stdin, &settings, &files)
        })
    }

    /// Sends an image unless the server has it, and returns its path there.
    fn send(&self, machine: &Machine, node: &NodePlan, image: &Utf8Path) -> Result<String> {
        let name = image.file_name().unwrap_or_default();
        let there = format!("/var/lib/regent-node/images/{name}");
        let form = machine.call("looking for an image", &format!("has {name}"))?;
        let packed = match form.trim() {
            "yes" => return Ok(there),
            // An image that cannot be compressed here is sent uncompressed.
            "packed" => store::packed(image).ok(),
            _ => None,
        };
        let opened = packed.and_then(|path| Some((File::open(&path).ok()?, path)));
        let Some((file, path)) = opened else {
            self.events.note(format!("{}: sending {name}", node.name));
            return send_plain(machine, name, image).map(|()| there);
        };
        let bundle = ImageBundle {
            machine,
            node,
            name,
            path: &path,
            file,
            events: &self.events,
        };
        self.deliver(&bundle, None).map(|()| there)
    }

    /// Counts the calling thread among those that create a node, until the result is dropped.
    pub(super) fn creation_guard(&self) -> Arc<()> {
        Arc::clone(&self.making)
    }

    /// Gets a compressed image onto its server, from another server if that has it too.
    pub(super) fn deliver(
        &self,
        bundle: &ImageBundle<'_>,
        expectation: Option<Expectation<'_>>,
    ) -> Result<()> {
        // A count of two is the provider and this thread, so no other server needs the image.
        match Arc::strong_count(&self.making) {
            ..=2 => bundle.send(),
            _ => self.offers.take(bundle.name, bundle, expectation),
        }
    }

    fn heal(&self, machine: &Machine, node: &NodeName) -> Result<()> {
        let state = self.state(machine, node)?;
        if state == DomainState::Undefined {
            return Err(ProviderError::in_state("start", node, state));
        }
        if machine.kind.is_host() {
            return match self.end_outage(machine, node)? || state == DomainState::Running {
                true => Ok(()),
                false => Err(not_installed(node)),
            };
        }
        machine.call("starting the node", "start")?;
        if state != DomainState::Running {
            self.tell(node, "started", DomainState::Running);
        }
        Ok(())
    }
}

/// Returns the servers of a lab's nodes.
fn servers(place: &LabLocation) -> BTreeMap<NodeName, Machine> {
    let servers = place.machines.iter().map(|(node, address)| {
        let machine = Machine::new(address, place.kind(node), owner(&place.id, node));
        (node.clone(), machine)
    });
    servers.collect()
}

fn not_installed(node: &NodeName) -> ProviderError {
    let why = "its installation is not complete; run `regent up`";
    ProviderError::cannot("start", node, why)
}

/// Refuses an action that only a container supports.
fn refuse_host(machine: &Machine, node: &NodeName, action: &'static str) -> Result<()> {
    let why = "the node is the server itself, and regent does this only to its containers";
    match machine.kind.is_host() {
        true => Err(ProviderError::cannot(action, node, why)),
        false => Ok(()),
    }
}

impl Provider for Machines {
    /// The servers' network already exists.
    fn ensure_network(&self) -> Answer<'_, ()> {
        async { Ok(()) }.boxed()
    }

    fn ensure_node<'a>(&'a self, node: &'a NodePlan, media: &'a NodeMedia) -> Answer<'a, bool> {
        let (plan, media) = (node.clone(), media.clone());
        self.with(&node.name, move |inner, machine, _| {
            inner.ensure(machine, &plan, &media)
        })
        .boxed()
    }

    fn install<'a>(&'a self, node: &'a NodePlan, installation: Installation) -> Answer<'a, bool> {
        let plan = node.clone();
        self.with(&node.name, move |inner, machine, _| {
            inner.install(machine, &plan, &installation)
        })
        .boxed()
    }

    fn record_files<'a>(&'a self, node: &'a NodeName, paths: Vec<Utf8PathBuf>) -> Answer<'a, ()> {
        self.with(node, move |_, machine, _| match machine.kind {
            NodeKind::Host => machine.record_files(&paths),
            NodeKind::Lab | NodeKind::ServerContainer | NodeKind::Adopted => Ok(()),
        })
        .boxed()
    }

    fn remove_node<'a>(&'a self, node: &'a NodeName, comes_back: bool) -> Answer<'a, ()> {
        self.with(node, move |inner, machine, node| {
            let state = inner.state(machine, node)?;
            if !machine.kind.is_installed_by_regent() {
                let function = ["release", inner.certificates.as_str()];
                return machine.call_long("removing the node from the cluster", &function);
            }
            if machine.kind.is_host() {
                machine.uninstall(node, &inner.kubeconfig, SetAside::Keep, &inner.events)?;
            } else {
                // Even without a node, the server may have images or a set-aside disk.
                let function = ["remove", if comes_back { "images" } else { "" }];
                machine.call_long("removing the node", &function)?;
            }
            if state != DomainState::Undefined {
                inner.tell(node, "undefined", DomainState::Undefined);
            }
            Ok(())
        })
        .boxed()
    }

    fn disown(&self, node: &NodeName) {
        if let Some(machine) = self.0.machines.get(node) {
            machine.disowned.store(true, Ordering::Relaxed);
        }
    }

    fn set_aside<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Utf8PathBuf>> {
        self.with(node, |inner, machine, node| {
            refuse_host(machine, node, "set aside")?;
            if inner.state(machine, node)? == DomainState::Undefined {
                return Ok(None);
            }
            let path = machine.call("setting the node aside", "aside")?;
            inner.tell(node, "undefined", DomainState::Undefined);
            Ok(Some(path.trim().into()))
        })
        .boxed()
    }

    /// A server that does not answer in time counts as off.
    fn nodes(&self) -> Answer<'_, Vec<(NodeName, DomainState)>> {
        async move {
            let statuses = self.0.machines.keys().map(async |node| {
                let status = self.with(node, |inner, machine, node| inner.state(machine, node));
                match tokio::time::timeout(STATUS_TIMEOUT, status).await {
                    Ok(Err(error @ ProviderError::Taken { .. })) => Err(error),
                    Ok(Ok(state)) => Ok((node.clone(), state)),
                    Ok(Err(_)) | Err(_) => Ok((node.clone(), DomainState::Off)),
                }
            });
            let all: Result<Vec<_>> = on_nodes(statuses).await.into_iter().collect();
            let mut nodes = all?;
            nodes.retain(|(_, state)| *state != DomainState::Undefined);
            Ok(nodes)
        }
        .boxed()
    }

    /// Only the changes that this process makes: servers send no events.
    fn changes(&self) -> Answer<'_, broadcast::Receiver<DomainChange>> {
        async { Ok(self.0.changes.subscribe()) }.boxed()
    }

    fn boot_identity<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<String>> {
        self.with(node, |_, machine, _| Ok(machine.status()?.boot))
            .boxed()
    }

    /// The image is unknown if the server does not answer, or if its node predates `boot.json`.
    fn boots<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Boot>> {
        async {
            let output = self.with(node, |_, machine, _| {
                match machine.kind.has_regent_image() {
                    false => Ok(String::new()),
                    true => machine.call("reading the node's image", "boots"),
                }
            });
            let output = output.await.unwrap_or_default();
            Ok(serde_json::from_str(&output).ok())
        }
        .boxed()
    }

    fn console<'a>(&'a self, node: &'a NodeName) -> BoxFuture<'a, Option<String>> {
        async {
            let output = self.with(node, |_, machine, node| {
                refuse_host(machine, node, "read the console of")?;
                machine.call("reading the node's console", "console")
            });
            output.await.ok().filter(|output| !output.is_empty())
        }
        .boxed()
    }

    fn heal<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        self.with(node, |inner, machine, node| inner.heal(machine, node))
            .boxed()
    }

    fn strength(&self, node: &NodeName, fault: Fault) -> Strength {
        let machine = self.0.machines.get(node);
        strength(fault, machine.is_some_and(|it| it.kind.is_host()))
    }

    fn inject<'a>(&'a self, node: &'a NodeName, fault: Fault) -> Answer<'a, Instant> {
        self.with(node, move |inner, machine, node| {
            inner.inject(machine, node, fault)
        })
        .boxed()
    }
}
