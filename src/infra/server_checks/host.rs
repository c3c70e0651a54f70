//! Checks what a server already has of the things that a host node installs, and what would keep that node from working.

use regent_model::config::KubernetesVersion;
use regent_model::fan_out::on_nodes;
use regent_model::plan::{NodePlan, Plan};

use super::look::values;
use super::{InspectionError, run};
use crate::host_checks::{Finding, State, doubtful, finding, missing};
use crate::os::{DEBIAN, Family};
use crate::provider::{UNINSTALL, inspection};

/// The kubelet's default eviction thresholds in percent: `nodefs.available` and `imagefs.available`.
const SPACE: [(&str, &str, u8); 2] = [
    ("kubelet-space", "/var/lib/kubelet", 10),
    ("image-space", "/var/lib/containerd", 15),
];

/// Returns the major and minor version of the oldest containerd that regent uses with a version of Kubernetes. From
/// 1.38 the kubelet must learn the cgroup driver from the runtime, which needs containerd 2.
pub fn minimum_containerd(kubernetes: KubernetesVersion) -> (u32, u32) {
    match kubernetes.minor {
        ..38 => (1, 7),
        38.. => (2, 0),
    }
}

/// Inspects the servers of new host nodes. A server that refuses the login has no findings here,
/// because [`obstacles`](super::obstacles()) reports it.
pub async fn host_obstacles(plan: &Plan, nodes: &[&NodePlan]) -> Vec<Finding> {
    let script = inspection(plan);
    let servers = nodes
        .iter()
        .filter_map(|node| Some((node.machine.as_ref()?, node.joins())));
    let each = servers.map(async |(server, joins)| {
        let states = match run(&server.login, None, &script).await {
            Ok(facts) => Inspected {
                facts: &facts,
                plan,
                joins,
            }
            .states(),
            Err(InspectionError::Refused { .. }) if super::check_login(server).await.is_err() => {
                Vec::new()
            }
            Err(error) => vec![missing(
                format!(
                    "cannot inspect the server: {}",
                    regent_model::event::chain(&error)
                ),
                "check that it answers, and run the command again",
            )],
        };
        let named = |state| finding(server.login.to_string(), state);
        states.into_iter().map(named).collect::<Vec<_>>()
    });
    on_nodes(each).await.into_iter().flatten().collect()
}

/// A server's facts, as `inspect.sh` prints them.
struct Inspected<'a> {
    facts: &'a str,
    plan: &'a Plan,
    /// Whether the server becomes a Kubernetes node, and not a dedicated load balancer.
    joins: bool,
}

impl Inspected<'_> {
    fn value(&self, key: &str) -> Option<String> {
        values(self.facts, key).into_iter().next()
    }

    fn family(&self) -> &'static Family {
        let system = self.value("system").unwrap_or_default();
        Family::of(&system).unwrap_or(&DEBIAN)
    }

    fn states(&self) -> Vec<State> {
        if let Some(state) = self.earlier_node() {
            return vec![state];
        }
        let mut states = Vec::new();
        if self.value("record").is_some() {
            states.push(doubtful(
                "the server has an unused host node from another regent cluster, which this one replaces",
                format!("if its ports or addresses are in the way, run `{UNINSTALL}` there"),
            ));
        }
        states.extend(self.programs());
        if self.joins {
            states.extend(self.kubernetes());
            states.extend(self.containerd());
            states.extend(self.space());
            states.extend(self.pod_network());
            states.extend(self.ipv6_forwarding());
            states.extend(self.security());
        }
        states
    }

    /// A node or etcd's data that an installation would overwrite.
    fn earlier_node(&self) -> Option<State> {
        let (joined, data) = (self.value("joined").is_some(), self.value("etcd"));
        let remedy = match (self.value("record"), &data) {
            _ if !joined && data.is_none() => return None,
            (Some(_), _) => format!(
                "to manage that cluster again, run `regent adopt`; if you no longer need the node or its etcd data, run `{UNINSTALL}` there"
            ),
            (None, Some(path)) if !joined => format!(
                "if you no longer need this data, which includes every Secret of that cluster: `rm -r {path}`"
            ),
            (None, _) => "to manage that cluster, run `regent adopt`; if you no longer need that node: `kubeadm reset`".to_owned(),
        };
        let what = match data.filter(|_| !joined) {
            Some(path) => format!("the server was a Kubernetes node: {path} exists"),
            None => "the server is a Kubernetes node already".to_owned(),
        };
        Some(missing(what, remedy))
    }

    fn programs(&self) -> Option<State> {
        let mut lacking = values(self.facts, "missing");
        // Only kubeadm 1.31 insists on it.
        lacking
            .retain(|name| name != "iptables" || (self.joins && self.plan.kubernetes.minor < 32));
        let packages: Vec<_> = lacking
            .iter()
            .map(|name| self.family().package_of(name))
            .collect();
        (!lacking.is_empty()).then(|| {
            missing(
                format!("the server lacks {}", lacking.join(", ")),
                self.family().install_command(&packages.join(" ")),
            )
        })
    }

    /// The server's own kubeadm and kubelet are used, so they must have the cluster's version.
    fn kubernetes(&self) -> Option<State> {
        let wanted = self.plan.kubernetes.to_string();
        let other = |program: &str| {
            let version = self.value(program).filter(|version| *version != wanted)?;
            Some(format!("{program} {version}"))
        };
        let others: Vec<_> = ["kubeadm", "kubelet"]
            .into_iter()
            .filter_map(other)
            .collect();
        (!others.is_empty()).then(|| {
            missing(
                format!(
                    "the server has {}, and the cluster needs {wanted}",
                    others.join(" and ")
                ),
                format!(
                    "install that version, or run `{}`, and regent installs it",
                    self.family().remove_command("kubeadm kubelet")
                ),
            )
        })
    }

    fn containerd(&self) -> Vec<State> {
        let Some(version) = self.value("containerd") else {
            return Vec::new();
        };
        let remove = "remove it, and regent installs its own";
        let problems = values(self.facts, "containerd-problem");
        if problems.iter().any(|problem| problem == "unit") {
            return vec![missing(
                "the server's containerd is incomplete: it needs containerd and ctr on the PATH, and a containerd.service that is not masked",
                format!("repair it, or {remove}"),
            )];
        }
        let mut numbers = version.split(|c: char| !c.is_ascii_digit());
        let mut number = || numbers.next()?.parse::<u32>().ok();
        let (major, minor) = minimum_containerd(self.plan.kubernetes);
        if number()
            .zip(number())
            .is_none_or(|has| has < (major, minor))
        {
            return vec![missing(
                format!(
                    "the server has containerd {version}, and Kubernetes {} needs {major}.{minor} or later",
                    self.plan.kubernetes
                ),
                format!("upgrade it, or {remove}"),
            )];
        }
        let is_busy = self.value("containerd-busy").is_some();
        let mut states = Vec::new();
        if is_busy && self.value("containerd-proxy").is_some() {
            states.push(doubtful(
                "the server has an HTTP proxy that its containerd does not use, so image pulls may fail",
                "set HTTPS_PROXY and NO_PROXY with `systemctl edit containerd`, and restart containerd",
            ));
        }
        if !problems.is_empty() {
            states.push(self.unsuitable_containerd(&problems, is_busy));
        }
        states
    }

    fn unsuitable_containerd(&self, problems: &[String], is_busy: bool) -> State {
        let file = self.value("containerd-config").unwrap_or_default();
        let (causes, fixes): (Vec<_>, Vec<_>) = problems.iter().map(|it| explain(it)).unzip();
        let what = format!("the server's containerd {}", causes.join(", and "));
        let fix = format!(
            "in {file}, {}; then run `systemctl restart containerd`",
            fixes.join(", and ")
        );
        match (is_busy, self.value("containerd-adjustable")) {
            (false, Some(_)) => doubtful(
                what,
                format!("regent adjusts {file}, and restores it when the node is removed"),
            ),
            (false, None) => missing(what, fix),
            (true, _) => missing(
                format!("{what}; regent does not change it, because it has containers of its own"),
                format!("{fix}, which running containers survive"),
            ),
        }
    }

    fn space(&self) -> Option<State> {
        let plan = self.plan;
        let mut patches = plan.patches.iter();
        if plan.extra_args.kubelet.contains_key("eviction-hard")
            || patches.any(|(_, text)| text.contains("evictionHard"))
        {
            return None;
        }
        let (path, free, least) = SPACE.into_iter().find_map(|(key, path, least)| {
            let free: u8 = self.value(key)?.parse().ok()?;
            (free < least).then_some((path, free, least))
        })?;
        let what = format!(
            "only {free}% of the disk for {path} is available; by default, the kubelet evicts pods below {least}%"
        );
        let remedy = "free some disk space, or set `evictionHard` under `kubeadm.kubeletConfig`";
        // An adopted cluster has its own thresholds.
        Some(match plan.adopted().next() {
            Some(_) => doubtful(what, remedy),
            None => missing(what, remedy),
        })
    }

    /// containerd uses the first CNI configuration by name.
    fn pod_network(&self) -> Option<State> {
        let file = values(self.facts, "cni-config").into_iter().min()?;
        let what = format!("containerd would connect pods to the network of {file}");
        let remedy = "move that file out of its directory";
        match self.plan.network.cni.is_bridge() {
            true => {
                (file.as_str() < "/etc/cni/net.d/10-regent.conflist").then(|| missing(what, remedy))
            }
            false => Some(doubtful(
                format!("{what}, unless the cluster's CNI plugin replaces it or sorts before it"),
                remedy,
            )),
        }
    }

    /// regent does not enable it, because Linux then ignores router advertisements, and the server may lose its route.
    fn ipv6_forwarding(&self) -> Option<State> {
        self.plan.network.pod_subnet_v6?;
        self.value("ipv6-forwarding")?;
        let what = "IPv6 forwarding is disabled, and the pods of a dual-stack cluster need it";
        let remedy = "set net.ipv6.conf.all.forwarding=1 in /etc/sysctl.d and apply it; if the server's IPv6 route comes \
                      from router advertisements, first set `accept_ra` to 2 on that interface";
        // `kubeadm init` refuses such a server. A running cluster's CNI plugin may enable forwarding itself.
        Some(match self.plan.adopted().next() {
            None => missing(what, remedy),
            Some(_) => doubtful(what, remedy),
        })
    }

    fn security(&self) -> Vec<State> {
        let mut states = Vec::new();
        if self.value("selinux").is_some() {
            states.push(doubtful(
                "SELinux is enforcing, and kubeadm's guide asks for permissive mode",
                "if pods cannot reach the server's files, run `setenforce 0` and set SELINUX=permissive in /etc/selinux/config",
            ));
        }
        if self
            .value("firewalld")
            .is_some_and(|zone| zone != "trusted")
        {
            let (pods, lan) = (self.plan.network.pod_subnet, self.plan.node_network());
            let addresses = self.plan.nodes.iter().map(|node| node.address);
            let elsewhere = addresses.filter(|it| lan.is_none_or(|lan| !lan.contains(it)));
            let sources = [pods]
                .into_iter()
                .chain(lan)
                .chain(elsewhere.map(Into::into));
            let sources: String = sources.map(|it| format!(" --add-source={it}")).collect();
            states.push(missing(
                "firewalld is running, and would reject the traffic of pods",
                format!(
                    "firewall-cmd --permanent --zone=trusted{sources} && firewall-cmd --reload"
                ),
            ));
        }
        states
    }
}

/// Returns the cause and the fix for a problem that `containerd.sh` names.
fn explain(problem: &str) -> (&'static str, &'static str) {
    match problem {
        "cri" => (
            "has its CRI plugin disabled",
            "remove \"cri\" from `disabled_plugins` (if that is all it sets, start from `containerd config default`)",
        ),
        "cgroup-driver" => (
            "uses the cgroupfs driver",
            "set `SystemdCgroup = true` in the default runtime's options",
        ),
        "cni-bin-dir" => (
            "does not look for CNI plugins in /opt/cni/bin",
            "set the CNI `bin_dir` to \"/opt/cni/bin\"",
        ),
        "cni-conf-dir" => (
            "does not read /etc/cni/net.d",
            "set the CNI `conf_dir` to \"/etc/cni/net.d\"",
        ),
        "oom-score" => (
            "lowers OOM scores, which this server does not allow",
            "set `restrict_oom_score_adj = true`",
        ),
        "socket" => (
            "does not answer at /run/containerd/containerd.sock",
            "set that as the gRPC `address`",
        ),
        _ => (
            "cannot load its configuration",
            "correct what `containerd config dump` reports",
        ),
    }
}

#[cfg(test)]
mod tests;
