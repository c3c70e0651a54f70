//! The health checks that send real requests, on clusters whose parts all run.

use crate::harness::prelude::*;
use crate::scenarios::operations::THREE;
use crate::scenarios::released::run_released;

/// A node, what its firewall drops in the `output` hook, and the start of the problem that this causes.
const BLOCKED: [(&str, &str, &str); 3] = [
    (
        "m2",
        "tcp dport 10250 ip daddr 198.18.0.31 reject with tcp reset",
        "kubelets: `kubectl logs` and `exec` fail through m2 for pods on w1: ",
    ),
    (
        "m3",
        "tcp dport 8181 oifname != cni0 reject with tcp reset",
        "pod network: calls to webhooks would fail through m3 for pods on ",
    ),
    (
        "m1",
        "udp dport 53 drop",
        "Services: m1: cannot resolve kubernetes.default.svc.cluster.local ",
    ),
];

pub fn a_blocked_path_is_named_with_its_api_server(lab: &Lab) -> Result {
    for (node, rule, _) in BLOCKED {
        let chain = format!("chain output {{ type filter hook output priority 0; {rule}; }}");
        lab.ssh(node, &format!("nft 'table ip blocked {{ {chain}; }}'"))?;
    }
    let status = lab.status_with("")?;
    let findings = lab.refuses("doctor --cluster", 1, &[])?;
    for (_, _, problem) in BLOCKED {
        contains(&status, problem)?;
        contains(&findings, problem.split_once(": ").ok_or(problem)?.1)?;
    }
    lab.refuses("up", FAILED, &BLOCKED.map(|(_, _, problem)| problem))?;
    for (node, ..) in BLOCKED {
        lab.ssh(node, "nft delete table ip blocked")?;
    }
    lab.is_unchanged()
}

/// That release left API servers of 1.36 without the binding that their kubelet client needs.
pub fn one_up_repairs_the_logs_after_an_upgrade_by_221c9aa5(lab: &Lab) -> Result {
    for version in ["1.35.4", "1.36.3"] {
        lab.write(&format!("{THREE}kubernetes: {version}\n"))?;
        run_released(lab, "221c9aa5", "up")?;
    }
    let logs = "kubectl logs --namespace=kube-system kube-scheduler-m1";
    lab.refuses(logs, 1, &["Forbidden"])?;
    contains(lab.status_with("")?, "missing  kubelets: ")?;
    contains(lab.run("up --dry-run")?, "ClusterRoleBinding")?;
    let uids = lab.get("nodes", "..metadata.uid")?;
    lab.up_changes_it()?;
    lab.run(logs)?;
    equal(lab.get("nodes", "..metadata.uid")?, uids)?;
    lab.is_unchanged()?;
    lab.down()
}
