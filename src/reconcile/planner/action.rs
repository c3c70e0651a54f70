//! The actions that the planner can choose.

use std::fmt;

use regent_model::name::NodeName;

use crate::control_loop::Outcome;

/// One step of `up`. Every action is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Starts the node and waits until it answers.
    Start(NodeName),
    /// Writes the node's planned files.
    Configure(NodeName),
    /// Loads every image archive into the node's container runtime.
    Load(NodeName),
    /// Waits for a kubeadm run that an earlier `up` started.
    Await(NodeName),
    /// Waits until the etcd members on these nodes answer, or a timeout passes.
    AwaitEtcd(Vec<NodeName>),
    /// Waits until the API answers through the load balancer.
    AwaitApi,
    /// Stops a node whose etcd member is given up, and moves its disk to where nothing boots from it.
    SetAside(NodeName),
    /// Turns the node's etcd data into a single-member cluster.
    Revive(NodeName),
    /// Restores etcd's data and the cluster's keys on the node from a backup.
    Recover(NodeName),
    /// Regenerates kubeadm's missing files on a control-plane node, and keeps etcd's data.
    Restore(NodeName),
    /// Renews kubeadm's certificates on a control-plane node, and the kubelet's if it has expired.
    Renew(NodeName),
    /// Removes an etcd member, identified by its peer URL.
    Forget {
        /// The node that runs or ran the member.
        node: NodeName,
        /// The member's peer URL.
        peer: String,
    },
    /// Removes kubeadm's state from the node.
    Reset(NodeName),
    /// Deletes the Node object.
    DeleteNode(NodeName),
    /// Deletes the node and its disk.
    Remove(NodeName),
    /// Resets a host node, and uninstalls what regent installed there. The server keeps its data.
    Release(NodeName),
    /// Cordons a leaving node and evicts its pods.
    Drain(NodeName),
    /// Returns a cordoned node to service.
    Stay(NodeName),
    /// Checks that nodes can reach each other on every port that they will use.
    Connectivity,
    /// Creates the cluster's CA, before anything has to trust it.
    Authority(NodeName),
    /// Makes every reachable node trust the new CAs of an unfinished rotation.
    Trust,
    /// Runs haproxy with the cluster's CA, and keepalived, and waits until a load balancer holds the endpoint's
    /// address.
    Balance(NodeName),
    /// Runs `kubeadm init` on the first control-plane node, or only its missing phases if etcd already has data.
    Init(NodeName),
    /// Starts a control-plane node of a new cluster, at the same time as the others.
    InitTogether(NodeName),
    /// Saves the node's kubeadm files in the lab, with an etcd snapshot for a control-plane node.
    Save(NodeName),
    /// Reissues the API server's certificate with every planned name.
    Certify(NodeName),
    /// Points the node's kubeconfigs at the planned endpoint.
    Repoint(NodeName),
    /// Points the cluster's own objects at the planned endpoint.
    Endpoint,
    /// Updates kubeadm's stored configuration, which gives joining nodes their version, names and flags.
    Configuration,
    /// Creates kubeadm's binding that lets API servers use the kubelets' API.
    KubeletAccess,
    /// Upgrades the node in place to the planned Kubernetes version. It stays cordoned until [`Self::Stay`].
    Upgrade(NodeName),
    /// Upgrades CoreDNS and kube-proxy to the planned version.
    Addons,
    /// Fetches the admin kubeconfig from the node into the lab.
    Kubeconfig(NodeName),
    /// Creates an external etcd on the node: its own CA and its first member.
    FoundEtcd(NodeName),
    /// Adds the node to the external etcd as a voting member.
    JoinEtcd(NodeName),
    /// Runs `kubeadm join` for another control-plane node.
    JoinControlPlane(NodeName),
    /// Runs `kubeadm join` for a worker.
    JoinWorker(NodeName),
    /// Starts the node's kubelet.
    Kubelet(NodeName),
    /// Restarts a running kubelet, so that it registers its Node.
    Register(NodeName),
    /// Gives the Node the control-plane label and taint.
    Mark(NodeName),
    /// Gives the Node its planned labels and taints.
    Label(NodeName),
    /// Waits until every health check passes.
    Settle,
    /// Applies the user's manifests.
    Manifests,
    /// Installs, updates and removes the add-ons of `cluster.yaml`.
    InstallAddons,
    /// Applies changed flags, patches, volumes, files and kubelet settings to the running node.
    Reconfigure(NodeName),
    /// Applies only etcd's changed flags and patches. It needs no write to etcd, and no API.
    ReconfigureEtcd(NodeName),
    /// Lets a full etcd accept writes again.
    ClearAlarm,
}

/// Defines the actions' names and a list of them. Tests use the list to find an action that has no test, or no entry in
/// docs/recipe.md.
macro_rules! names {
    ($($kind:pat => $name:literal,)+) => {
        /// The action's stable name, used in events and messages.
        pub fn name(&self) -> &'static str {
            match self {
                $($kind => $name,)+
            }
        }

        /// The names of all actions.
        #[cfg(test)]
        pub(crate) const NAMES: &[&str] = &[$($name),+];
    };
}

impl Action {
    names! {
        Self::Start(_) => "start",
        Self::Configure(_) => "configure",
        Self::Load(_) => "images",
        Self::Await(_) => "await kubeadm",
        Self::AwaitEtcd(_) => "await etcd",
        Self::AwaitApi => "await API",
        Self::SetAside(_) => "set aside",
        Self::Revive(_) => "revive etcd",
        Self::Recover(_) => "recover etcd",
        Self::Restore(_) => "restore",
        Self::Renew(_) => "renew certificates",
        Self::Forget { .. } => "forget member",
        Self::Reset(_) => "reset",
        Self::DeleteNode(_) => "delete node",
        Self::Remove(_) | Self::Release(_) => "remove",
        Self::Drain(_) => "drain",
        Self::Stay(_) => "stay",
        Self::Connectivity => "connectivity",
        Self::Authority(_) => "certificate authority",
        Self::Trust => "trust",
        Self::Balance(_) => "load balancer",
        Self::Init(_) | Self::InitTogether(_) => "init",
        Self::Save(_) => "save",
        Self::Certify(_) => "serving certificate",
        Self::Repoint(_) => "repoint",
        Self::Endpoint => "endpoint",
        Self::Configuration => "configuration",
        Self::KubeletAccess => "kubelet access",
        Self::Upgrade(_) => "upgrade",
        Self::Addons => "add-ons",
        Self::Kubeconfig(_) => "kubeconfig",
        Self::FoundEtcd(_) => "found etcd",
        Self::JoinEtcd(_) => "join etcd",
        Self::JoinControlPlane(_) => "join control plane",
        Self::JoinWorker(_) => "join worker",
        Self::Kubelet(_) => "kubelet",
        Self::Register(_) => "register",
        Self::Mark(_) => "mark",
        Self::Label(_) => "labels",
        Self::Settle => "settle",
        Self::Manifests => "manifests",
        Self::InstallAddons => "install add-ons",
        Self::Reconfigure(_) => "reconfigure",
        Self::ReconfigureEtcd(_) => "reconfigure etcd",
        Self::ClearAlarm => "clear alarm",
    }

    /// The action's node, or `None` for a cluster-wide action.
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            Self::Start(node)
            | Self::Configure(node)
            | Self::Load(node)
            | Self::Await(node)
            | Self::SetAside(node)
            | Self::Revive(node)
            | Self::Recover(node)
            | Self::Restore(node)
            | Self::Renew(node)
            | Self::Forget { node, .. }
            | Self::Reset(node)
            | Self::DeleteNode(node)
            | Self::Remove(node)
            | Self::Release(node)
            | Self::Drain(node)
            | Self::Stay(node)
            | Self::Authority(node)
            | Self::Balance(node)
            | Self::Init(node)
            | Self::InitTogether(node)
            | Self::Save(node)
            | Self::Certify(node)
            | Self::Repoint(node)
            | Self::Upgrade(node)
            | Self::Reconfigure(node)
            | Self::ReconfigureEtcd(node)
            | Self::Kubeconfig(node)
            | Self::FoundEtcd(node)
            | Self::JoinEtcd(node)
            | Self::JoinControlPlane(node)
            | Self::JoinWorker(node)
            | Self::Kubelet(node)
            | Self::Register(node)
            | Self::Mark(node)
            | Self::Label(node) => Some(node),
            Self::AwaitEtcd(_)
            | Self::AwaitApi
            | Self::ClearAlarm
            | Self::Connectivity
            | Self::Trust
            | Self::Endpoint
            | Self::Configuration
            | Self::KubeletAccess
            | Self::Addons
            | Self::Settle
            | Self::InstallAddons
            | Self::Manifests => None,
        }
    }

    /// Describes what the action destroys, if anything.
    pub fn destroys(&self) -> Option<&'static str> {
        match self {
            Self::Reset(_) => Some("kubeadm's files and etcd's data on the node"),
            Self::Forget { .. } => Some("the node's etcd membership"),
            Self::DeleteNode(_) => Some("the Node and its pods"),
            Self::Remove(_) => Some("the node and its disk"),
            Self::Release(_) => Some("Kubernetes on the server; its volumes stay"),
            Self::SetAside(_) => Some("the node's cluster membership; its disk is kept"),
            Self::Revive(_) => Some("any writes that only the lost members had"),
            _ => None,
        }
    }

    /// Whether the action counts as a change. Some only wait for the cluster to recover by itself: a restarted kubelet,
    /// for example, reports its pods as not ready until it has probed them.
    pub(crate) fn outcome(&self) -> Outcome {
        match self {
            Self::AwaitEtcd(_) | Self::AwaitApi | Self::Settle => Outcome::Unchanged,
            _ => Outcome::Changed,
        }
    }

    /// Describes the action in one line of a preview.
    pub fn describe(&self) -> String {
        match self {
            Self::Start(node) => format!("{node}: start"),
            Self::Configure(node) => format!("{node}: write files"),
            Self::Load(node) => format!("{node}: load images"),
            Self::Await(node) => format!("{node}: wait for the running kubeadm to finish"),
            Self::AwaitEtcd(_) => "wait for etcd's members".to_owned(),
            Self::AwaitApi => "wait for the API".to_owned(),
            Self::SetAside(node) => {
                format!("{node}: force off, and set its disk aside")
            }
            Self::Revive(node) => {
                format!(
                    "{node}: restart etcd from its data as a single member, which others can join"
                )
            }
            Self::Recover(node) => {
                format!(
                    "{node}: restore the keys and etcd's data from the backup, as a single member"
                )
            }
            Self::Restore(node) => {
                format!("{node}: regenerate kubeadm's missing files, keep etcd's data")
            }
            Self::Renew(node) => format!("{node}: kubeadm certs renew, restart static pods"),
            Self::Forget { node, peer } => format!("{node}: remove etcd member {peer}"),
            Self::Reset(node) => format!("{node}: kubeadm reset"),
            Self::DeleteNode(node) => format!("{node}: delete the Node"),
            Self::Remove(node) => format!("{node}: remove with its disk"),
            Self::Release(node) => format!("{node}: kubeadm reset, remove what regent installed"),
            Self::Drain(node) => format!("{node}: cordon and drain"),
            Self::Stay(node) => format!("{node}: uncordon"),
            Self::Connectivity => "check that every node can reach every other".to_owned(),
            Self::Authority(node) => format!("{node}: create the cluster's CA"),
            Self::Trust => {
                "resume `regent rotate ca`: make every node trust the new CAs".to_owned()
            }
            Self::Balance(node) => format!("{node}: start or reload haproxy and keepalived"),
            Self::Init(node) | Self::InitTogether(node) => format!("{node}: kubeadm init"),
            Self::Save(node) => format!("{node}: back up kubeadm's files and any etcd data"),
            Self::Certify(node) => {
                format!(
                    "{node}: add the endpoint's names to the serving certificate, without a restart"
                )
            }
            Self::Repoint(node) => format!("{node}: point kubeconfigs at the endpoint"),
            Self::Endpoint => {
                "point kubeadm's configuration, cluster-info and kube-proxy at the endpoint"
                    .to_owned()
            }
            Self::Configuration => {
                "update kubeadm's configuration from cluster.yaml, for joining nodes".to_owned()
            }
            Self::KubeletAccess => {
                "create kubeadm's ClusterRoleBinding for `kubectl logs` and `exec`".to_owned()
            }
            Self::Upgrade(node) => {
                format!("{node}: cordon, kubeadm upgrade, replace the kubelet")
            }
            Self::Reconfigure(node) => {
                format!(
                    "{node}: apply the new settings, restart kubelet and the changed static pods"
                )
            }
            Self::ReconfigureEtcd(node) => {
                format!("{node}: apply etcd's new settings, and restart its member")
            }
            Self::ClearAlarm => "clear etcd's NOSPACE alarm".to_owned(),
            Self::Addons => "roll out CoreDNS and kube-proxy, one pod at a time".to_owned(),
            Self::Kubeconfig(node) => format!("{node}: fetch the kubeconfig"),
            Self::FoundEtcd(node) => format!("{node}: create etcd's CA and first member"),
            Self::JoinEtcd(node) => format!("{node}: add an etcd member"),
            Self::JoinControlPlane(node) => {
                format!("{node}: kubeadm join, as control-plane node")
            }
            Self::JoinWorker(node) => format!("{node}: kubeadm join, as worker"),
            Self::Kubelet(node) => format!("{node}: start kubelet"),
            Self::Register(node) => format!("{node}: restart kubelet, which registers the Node"),
            Self::Mark(node) => format!("{node}: set the control-plane label and taint"),
            Self::Label(node) => format!("{node}: set labels and taints"),
            Self::Settle => "wait until every node is Ready and CoreDNS is rolled out".to_owned(),
            Self::Manifests => "apply the manifests".to_owned(),
            Self::InstallAddons => "install or remove add-ons".to_owned(),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node() {
            Some(node) => write!(f, "{} {node}", self.name()),
            None => f.write_str(self.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_lists_every_action() {
        let recipe = include_str!("../../../docs/recipe.md");
        for name in Action::NAMES {
            assert!(recipe.contains(&format!("**{name}**")), "{name}");
        }
    }
}
