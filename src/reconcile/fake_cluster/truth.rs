//! The fake cluster's true state: the nodes' disks, their shared directory, and which nodes run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::SystemTime;

use camino::Utf8PathBuf;
use regent_clients::etcd::peer_url;
use regent_infra::provider::Boot;
use regent_model::name::NodeName;
use regent_model::plan::render::balancer::Balancer;
use regent_model::plan::render::kubeadm::encryption_keys;
use regent_model::plan::{NodePlan, Plan};
use serde_json::{Value, json};

use crate::fake_cluster::provider::Boots;

/// A member of etcd.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Member {
    pub(super) node: String,
    pub(super) id: String,
    pub(super) learner: bool,
    pub(super) peer: String,
}

/// How many requests each component ignores after a joined node boots, so that one observation sees it as silent and
/// regent waits. An observation sends a member three requests, the API five, and asks for the leases once.
const ETCD: usize = 3;
const API: usize = 5;
const LEASES: usize = 2;

/// What the API has received through the load balancer, and how often an API server could not reach a pod.
#[derive(Default)]
pub(super) struct Traffic {
    pub(super) unreached_pods: AtomicUsize,
    pub(super) requests: AtomicUsize,
    pub(super) connections: AtomicUsize,
}

/// The fake cluster's true state.
pub(super) struct Truth {
    pub(super) plan: Plan,
    /// A directory for each node, and `cluster`, which they share.
    pub(super) root: Utf8PathBuf,
    pub(super) running: Mutex<BTreeSet<NodeName>>,
    /// The number of requests to each component since it booted. Components that have long been running have no entry.
    requests: Mutex<BTreeMap<String, usize>>,
    /// Members that have restarted and not yet reached a quorum. They serve no client.
    unheard: Mutex<BTreeSet<NodeName>>,
    /// The API's patched objects, by path.
    patched: Mutex<BTreeMap<String, Value>>,
    /// The objects that the API lists, by resource. Parsing a long list for each page could outlast the client's timeout.
    pub(super) listed: Mutex<BTreeMap<String, Vec<Value>>>,
    /// Nodes whose pod was evicted. Every other node runs one.
    evicted: Mutex<BTreeSet<String>>,
    /// Whether a disruption budget blocks all evictions.
    forbidden: AtomicBool,
    /// The member to which leadership was last transferred.
    leads: Mutex<String>,
    /// What nodes boot.
    pub(super) boots: Boots,
    pub(super) traffic: Traffic,
}

impl Truth {
    pub(super) fn new(plan: &Plan, root: Utf8PathBuf) -> Self {
        Self {
            plan: plan.clone(),
            root,
            running: Mutex::default(),
            requests: Mutex::default(),
            unheard: Mutex::default(),
            patched: Mutex::default(),
            listed: Mutex::default(),
            evicted: Mutex::default(),
            forbidden: AtomicBool::default(),
            leads: Mutex::default(),
            boots: Boots::default(),
            traffic: Traffic::default(),
        }
    }

    pub(super) fn disk(&self, node: &NodeName) -> Utf8PathBuf {
        self.root.join(node.as_str())
    }

    /// Whether something has been written to the shared directory.
    pub(super) fn shared(&self, name: &str) -> bool {
        self.root.join("cluster").join(name).exists()
    }

    /// Reads a file of the shared directory.
    pub(super) fn read_shared(&self, name: &str) -> String {
        fs::read_to_string(self.root.join("cluster").join(name)).unwrap_or_default()
    }

    /// Whether a node has the endpoint's address.
    pub(super) fn has_endpoint(&self, node: &str) -> bool {
        let holder = self.root.join("cluster/holder").read_link_utf8();
        holder.is_ok_and(|holder| holder == node)
    }

    /// A node that loses power releases the endpoint's address.
    pub(super) fn release_endpoint(&self, node: &NodeName) {
        if self.has_endpoint(node.as_str()) {
            fs::remove_file(self.root.join("cluster/holder")).unwrap();
        }
    }

    /// Records that a joined node has booted, so its components must start again.
    pub(super) fn booted(&self, node: &NodeName) {
        self.unheard.lock().unwrap().insert(node.clone());
        let mut requests = self.requests.lock().unwrap();
        for what in [
            format!("etcd on {node}"),
            "api".to_owned(),
            "leases".to_owned(),
        ] {
            requests.insert(what, 0);
        }
    }

    /// Counts a request, and returns whether it is answered.
    fn ask(&self, what: &str, unanswered: usize) -> bool {
        if let Some(count) = self.requests.lock().unwrap().get_mut(what) {
            *count += 1;
        }
        self.is_back(what, unanswered)
    }

    fn is_back(&self, what: &str, unanswered: usize) -> bool {
        let requests = self.requests.lock().unwrap();
        requests.get(what).is_none_or(|count| *count > unanswered)
    }

    pub(super) fn ask_etcd(&self, node: &NodeName) -> Option<Member> {
        self.ask(&format!("etcd on {node}"), ETCD);
        let members = self.members();
        let member = self.member_of(&members, node)?;
        let mut unheard = self.unheard.lock().unwrap();
        if unheard.contains(node) && self.quorum_of(&members) {
            unheard.remove(node);
        }
        (!unheard.contains(node)).then_some(member)
    }

    pub(super) fn ask_balanced(&self) -> bool {
        let mut balancers = self.plan.load_balancers();
        let balances = balancers.any(|node| self.runs(&node.name, Balancer::of(node).haproxy));
        let mut servers = self.plan.control_plane();
        balances && servers.any(|node| self.serves(&node.name)) && self.ask("api", API)
    }

    pub(super) fn ask_api(&self, node: &NodeName) -> bool {
        self.serves(node) && self.ask("api", API)
    }

    /// The kubelets that have renewed their leases.
    pub(super) fn ask_leases(&self) -> Vec<NodeName> {
        self.ask("leases", LEASES);
        self.live_nodes()
    }

    pub(super) fn live_nodes(&self) -> Vec<NodeName> {
        let mut nodes = self.nodes();
        nodes.retain(|node| self.kubelet_lives(node));
        nodes
    }

    fn runs(&self, node: &NodeName, unit: &str) -> bool {
        let runs = self.running.lock().unwrap().contains(node);
        runs && self.disk(node).join("run/units").join(unit).exists()
    }

    fn names(&self, of: &str) -> Vec<String> {
        let entries = self.root.join("cluster").join(of).read_dir_utf8();
        let mut names: Vec<_> = entries
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().file_name().to_owned())
            .collect();
        names.sort();
        names
    }

    pub(super) fn cluster(&self) -> String {
        self.read_shared("id").trim().to_owned()
    }

    pub(super) fn members(&self) -> Vec<Member> {
        let read = |node: String| {
            let line = fs::read_to_string(self.root.join("cluster/members").join(&node)).ok()?;
            let mut words = line.split_whitespace();
            Some(Member {
                node,
                id: words.next()?.to_owned(),
                learner: words.next()? == "true",
                peer: words.next()?.to_owned(),
            })
        };
        self.names("members").into_iter().filter_map(read).collect()
    }

    /// The member that was given leadership, while it is listed, or else the first member.
    pub(super) fn leader(&self) -> Option<Member> {
        let members = self.members();
        let leads = self.leads.lock().unwrap();
        let given = members.iter().find(|member| member.id == *leads);
        given.or(members.first()).cloned()
    }

    pub(super) fn lead(&self, id: &str) {
        id.clone_into(&mut self.leads.lock().unwrap());
    }

    /// The member whose etcd runs on a node, with the data that is on its disk.
    fn member_of(&self, members: &[Member], node: &NodeName) -> Option<Member> {
        let disk = self.disk(node);
        let log = format!("{disk}{}/member/wal/0.wal", self.plan.layout.etcd_data_dir);
        let id = fs::read_to_string(log).ok()?;
        let planned = disk.join("etc/kubernetes/manifests/etcd.yaml").exists();
        if !planned
            || !self.runs(node, "kubelet")
            || !self.is_back(&format!("etcd on {node}"), ETCD)
        {
            return None;
        }
        let mut members = members.iter();
        members.find(|member| member.id == id.trim()).cloned()
    }

    pub(super) fn quorum(&self) -> bool {
        self.quorum_of(&self.members())
    }

    fn quorum_of(&self, members: &[Member]) -> bool {
        let voters = members.iter().filter(|member| !member.learner).count();
        let up = self
            .plan
            .etcd_nodes()
            .filter_map(|node| self.member_of(members, &node.name));
        voters > 0 && up.filter(|member| !member.learner).count() > voters / 2
    }

    /// Adds a learner, unless there is one already.
    pub(super) fn add_learner(&self, peer: &str) -> bool {
        let mut nodes = self.plan.etcd_nodes();
        let node = nodes.find(|node| peer_url(node.address) == peer).unwrap();
        let alone = self.members().iter().all(|member| !member.learner);
        if alone {
            let line = format!("{} true {peer}\n", node.address.to_bits());
            let members = self.root.join("cluster/members");
            fs::write(members.join(node.name.as_str()), line).unwrap();
        }
        alone
    }

    /// Promotes a learner, if it runs.
    pub(super) fn promote(&self, id: &str) -> bool {
        let members = self.members();
        let runs = |it: &Member| {
            self.member_of(&members, &it.node.parse().unwrap())
                .is_some()
        };
        let learner = members
            .iter()
            .find(|member| member.id == id && runs(member));
        if let Some(Member { node, id, peer, .. }) = learner {
            let path = self.root.join("cluster/members").join(node);
            fs::write(path, format!("{id} false {peer}\n")).unwrap();
        }
        learner.is_some()
    }

    pub(super) fn remove_member(&self, id: &str) {
        for member in self.members().iter().filter(|member| member.id == id) {
            fs::remove_file(self.root.join("cluster/members").join(&member.node)).unwrap();
        }
    }

    fn serves(&self, node: &NodeName) -> bool {
        let pod = "etc/kubernetes/manifests/kube-apiserver.yaml";
        let stacked = self.plan.node(node).is_some_and(NodePlan::has_member);
        let members = self.members();
        let lives = match stacked {
            true => self.member_of(&members, node).is_some(),
            false => self.runs(node, "kubelet"),
        };
        lives
            && self.disk(node).join(pod).exists()
            && !self.is_stuck(node)
            && self.quorum_of(&members)
    }

    /// The Unix time at which a node's API server started: when its static pod was written, or when it was last killed.
    pub(super) fn started(&self, node: &NodeName) -> f64 {
        let of = |path: &str| {
            let written = fs::metadata(self.disk(node).join(path)).and_then(|file| file.modified());
            let since = written.ok()?.duration_since(SystemTime::UNIX_EPOCH);
            Some(since.ok()?.as_secs_f64())
        };
        let killed = of("run/started");
        let begun = of("etc/kubernetes/manifests/kube-apiserver.yaml");
        killed.or(begun).unwrap_or_default()
    }

    pub(super) fn nodes(&self) -> Vec<NodeName> {
        let names = self.names("nodes").into_iter();
        names.map(|name| name.parse().unwrap()).collect()
    }

    pub(super) fn is_marked(&self, node: &NodeName) -> bool {
        let text = self.read_shared(&format!("nodes/{node}"));
        text.contains("control-plane")
    }

    pub(super) fn delete_node(&self, name: &str) {
        let _ = fs::remove_file(self.root.join("cluster/nodes").join(name));
        let path = format!("/api/v1/nodes/{name}");
        self.patched.lock().unwrap().remove(&path);
    }

    /// Encrypts etcd's only Secret with the first key of the first control-plane node.
    pub(super) fn seal(&self) {
        let keys = self
            .disk(&"m1".parse().unwrap())
            .join(&self.plan.layout.secrets_key()[1..]);
        let keys = fs::read_to_string(keys).unwrap();
        let keys = encryption_keys(&keys).unwrap();
        let name = format!("key{}", keys[0].number());
        fs::write(self.root.join("cluster/sealed"), name).unwrap();
    }

    /// The name of the key with which that Secret is encrypted.
    pub(super) fn sealed(&self) -> String {
        fs::read_to_string(self.root.join("cluster/sealed")).unwrap_or_else(|_| "key1".to_owned())
    }

    /// The version of a node's kubelet: the one installed in place, or else its image's.
    pub(super) fn kubelet(&self, node: &NodeName) -> String {
        let given = self.root.join(format!("{node}-usr/changed/bin/kubelet"));
        fs::read_to_string(given).unwrap_or_else(|_| match self.boots.lock().unwrap().get(node) {
            Some(Boot::Container { root, .. }) => root.file_name().unwrap().to_owned(),
            // The node is gone, but its Node still exists.
            _ => self.plan.kubernetes.tag(),
        })
    }

    /// Whether a node has the version with which its API server does not start, and not the flag `--mended`. Its kubelet
    /// uses no other API server.
    pub(super) fn is_stuck(&self, node: &NodeName) -> bool {
        let broken = self.disk(node).join("var/lib/regent/broken");
        let is_broken =
            fs::read_to_string(broken).is_ok_and(|version| version == self.kubelet(node));
        is_broken && !self.has_flag(node, "kube-apiserver", "--mended")
    }

    /// Whether a static pod of a node has a flag.
    pub(super) fn has_flag(&self, node: &NodeName, component: &str, flag: &str) -> bool {
        let manifest = format!("etc/kubernetes/manifests/{component}.yaml");
        fs::read_to_string(self.disk(node).join(manifest)).is_ok_and(|pod| pod.contains(flag))
    }

    /// Whether etcd has the NOSPACE alarm. The API then refuses writes, and no API server is ready.
    pub(super) fn is_full(&self) -> bool {
        self.shared("full")
    }

    /// Disarms the alarm. It returns at once unless every member has been given a quota.
    pub(super) fn disarm(&self) {
        let mut members = self.plan.etcd_nodes();
        if members.all(|node| self.has_flag(&node.name, "etcd", "--quota-backend-bytes")) {
            fs::remove_file(self.root.join("cluster/full")).unwrap();
        }
    }

    /// The kubelet version that the node last reported to the API.
    pub(super) fn reported(&self, node: &NodeName) -> String {
        match self.is_stuck(node) {
            true => self.plan.kubernetes.tag(),
            false => self.kubelet(node),
        }
    }

    pub(super) fn kubelet_lives(&self, node: &NodeName) -> bool {
        self.runs(node, "kubelet") && !self.is_stuck(node) && self.is_back("leases", LEASES)
    }

    /// The number of user pods on a node.
    pub(super) fn pods(&self, node: &str) -> usize {
        usize::from(!self.evicted.lock().unwrap().contains(node))
    }

    pub(super) fn forbid_eviction(&self, forbid: bool) {
        self.forbidden.store(forbid, Ordering::Relaxed);
    }

    /// Evicts a node's pod, if the budget allows it.
    pub(super) fn evict(&self, node: &str) -> bool {
        let may = !self.forbidden.load(Ordering::Relaxed);
        if may {
            self.evicted.lock().unwrap().insert(node.to_owned());
        }
        may
    }

    pub(super) fn object(&self, path: &str) -> Value {
        let name = path.rsplit('/').next();
        let patched = self.patched.lock().unwrap();
        let object = patched.get(path).cloned();
        object.unwrap_or_else(|| json!({ "metadata": { "name": name }, "spec": {} }))
    }

    pub(super) fn patch(&self, path: &str, patch: Value) -> Value {
        let mut object = self.object(path);
        merge(&mut object, patch);
        let mut patched = self.patched.lock().unwrap();
        patched.insert(path.to_owned(), object.clone());
        object
    }
}

fn merge(into: &mut Value, patch: Value) {
    match (into, patch) {
        (Value::Object(into), Value::Object(patch)) => {
            for (key, value) in patch {
                match value {
                    Value::Null => drop(into.remove(&key)),
                    value => merge(into.entry(key).or_insert_with(|| json!({})), value),
                }
            }
        }
        (into, patch) => *into = patch,
    }
}
