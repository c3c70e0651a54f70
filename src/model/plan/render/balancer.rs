//! The units and files of a node's load balancer.

use super::{haproxy, keepalived};
use crate::config::layout::SERVICE_PATH;
use crate::plan::{NodePlan, Plan, PlannedFile};

/// Where a node keeps its load balancer.
#[derive(Debug, PartialEq, Eq)]
pub struct Balancer {
    /// haproxy's unit.
    pub haproxy: &'static str,
    /// keepalived's unit.
    pub keepalived: &'static str,
    /// The command that runs this haproxy.
    pub program: &'static str,
    pub haproxy_config: &'static str,
    pub keepalived_config: &'static str,
    /// The cluster's CA certificate.
    pub ca: &'static str,
    /// The file with keepalived's line `interface NAME`.
    pub interface: &'static str,
    /// haproxy's control socket.
    pub socket: &'static str,
    /// haproxy's settings for the account that it runs as.
    pub(super) account: [&'static str; 2],
    /// The file in which systemd says whether haproxy has exited.
    pub(super) ended: &'static str,
    /// The script that fails if haproxy hangs.
    pub(super) answers: &'static str,
}

impl Balancer {
    /// Debian's packages in regent's node image.
    pub(crate) const IN_IMAGE: Self = Self {
        haproxy: "haproxy",
        keepalived: "keepalived",
        program: "haproxy",
        haproxy_config: "/etc/haproxy/haproxy.cfg",
        keepalived_config: "/etc/keepalived/keepalived.conf",
        ca: haproxy::CLUSTER_CA,
        interface: keepalived::INTERFACE,
        socket: haproxy::ADMIN_SOCKET,
        account: ["user haproxy", "group haproxy"],
        ended: "/run/haproxy.ended",
        answers: "/usr/lib/regent/haproxy-answers",
    };

    /// On a host node, whose server may have a haproxy and a keepalived of its own.
    pub const ON_HOST: Self = Self {
        haproxy: "regent-haproxy",
        keepalived: "regent-keepalived",
        program: "/opt/regent/bin/haproxy",
        haproxy_config: "/etc/regent/balancer/haproxy.cfg",
        keepalived_config: "/etc/regent/balancer/keepalived.conf",
        ca: "/etc/regent/balancer/cluster-ca.crt",
        interface: "/etc/regent/balancer/interface.conf",
        socket: "/run/regent-haproxy/admin.sock",
        // `nobody`, whose group has another name on each distribution.
        account: ["uid 65534", "gid 65534"],
        ended: "/run/regent-haproxy.ended",
        answers: "/opt/regent/bin/haproxy-answers",
    };

    pub fn of(node: &NodePlan) -> &'static Self {
        match node.kind().is_host() {
            true => &Self::ON_HOST,
            false => &Self::IN_IMAGE,
        }
    }
}

/// Returns the files of a node that runs a load balancer. The node image has the units and the script already.
pub(crate) fn files(plan: &Plan, node: &NodePlan) -> Vec<PlannedFile> {
    let balancer = Balancer::of(node);
    let file = PlannedFile::new;
    let unit = |name: &str, text| file(&format!("/etc/systemd/system/{name}.service"), text);
    let mut files = vec![
        file(balancer.haproxy_config, haproxy::of_balancer(plan, node)),
        file(balancer.keepalived_config, keepalived::config(plan, node)),
    ];
    if !node.kind().has_regent_image() {
        files.extend([
            unit(balancer.haproxy, haproxy_unit(balancer)),
            unit(balancer.keepalived, keepalived_unit(balancer)),
            file(balancer.answers, answers(balancer)).with_mode(0o755),
        ]);
    }
    files
}

fn haproxy_unit(balancer: &Balancer) -> String {
    let Balancer {
        haproxy,
        program,
        haproxy_config,
        ended,
        ..
    } = balancer;
    format!(
        "[Unit]
Description=Load balancer for the Kubernetes API
Wants=network-online.target
After=network-online.target

[Service]
Type=notify
RuntimeDirectory={haproxy}
ExecStart={program} -Ws -f {haproxy_config}
ExecReload={program} -c -q -f {haproxy_config}
ExecReload=/bin/sh -c 'kill -USR2 $MAINPID'
# keepalived follows this file, so another node has the endpoint's address as soon as haproxy exits.
ExecStartPost=/bin/sh -c 'echo 0 >{ended}'
ExecStopPost=/bin/sh -c 'echo 1 >{ended}'
KillMode=mixed
Restart=always
SuccessExitStatus=143

[Install]
WantedBy=multi-user.target
"
    )
}

fn keepalived_unit(balancer: &Balancer) -> String {
    let Balancer {
        haproxy,
        keepalived,
        keepalived_config,
        ..
    } = balancer;
    format!(
        "[Unit]
Description=Virtual IP for the Kubernetes API
Wants=network-online.target
# At a shutdown the address moves first, and haproxy then closes its clients' connections.
After=network-online.target {haproxy}.service

[Service]
Type=notify
RuntimeDirectory={keepalived}
ExecStart=/opt/regent/bin/keepalived --dont-fork --vrrp --use-file {keepalived_config} \\
    --pid /run/{keepalived}/main.pid --vrrp_pid /run/{keepalived}/vrrp.pid
ExecReload=/bin/sh -c 'kill -HUP $MAINPID'
# A keepalived that was killed has left the address behind, and removes it when it starts.
Restart=always

[Install]
WantedBy=multi-user.target
"
    )
}

fn answers(balancer: &Balancer) -> String {
    format!(
        "#!/bin/sh
# Fails if haproxy hangs. Its kernel would still accept connections for it.
PATH={SERVICE_PATH}
echo 'show info' | socat -t 1 - UNIX-CONNECT:{} | grep -q '^Pid: '
",
        balancer.socket
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BalancerNodes;
    use crate::fixture::planned;

    #[test]
    fn a_host_node_has_its_own_units_and_paths() {
        let plan = planned(|spec| {
            let servers = ["198.18.0.21", "198.18.0.22", "198.18.0.23"];
            spec.control_plane.machines = servers.map(|it| it.parse().unwrap()).into();
            spec.workers.count = 0;
            spec.load_balancer.on = BalancerNodes::ControlPlane;
        });
        let files = files(&plan, plan.control_plane().next().unwrap());
        let show = |it: &PlannedFile| format!("==> {} {:o}\n{}", it.path, it.mode, it.content);
        let text = files.iter().map(show).collect::<Vec<_>>().join("\n");
        for servers_own in [
            "/etc/haproxy",
            "/etc/keepalived",
            "/run/haproxy",
            "user haproxy",
        ] {
            assert!(!text.contains(servers_own), "{servers_own}");
        }
        let _settings = regent_testing::snapshots_in("snapshots");
        insta::assert_snapshot!("host-balancer", text);
    }
}
