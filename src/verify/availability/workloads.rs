//! Predicts what the loss of a node would do to the user's workloads, with the command that shows it.

use jiff::Timestamp;
use regent_clients::kubernetes::{EvictionObstacle, Kubernetes, Risk, RiskKind};
use regent_infra::host_checks::{Finding, doubtful, finding, fine};
use regent_infra::node::quoted;
use regent_model::event::{abridged, chain};
use regent_model::text::printable;
use serde::Serialize;

/// The most Services or claims that a sentence names.
const NAMED: usize = 3;

/// The longest sentence, in characters.
const MAX_TEXT: usize = 2000;

/// A line of `doctor --cluster`.
#[derive(Debug, Serialize)]
pub struct ClusterFinding {
    #[serde(flatten)]
    pub finding: Finding,
    #[serde(flatten)]
    pub prediction: Option<Prediction>,
}

/// The details of a finding about a workload.
#[derive(Debug, Serialize)]
pub struct Prediction {
    risk: &'static str,
    /// Such as `Deployment shop/web`.
    object: String,
    services: Vec<String>,
    node: String,
    /// The shell command that shows the risk. It begins with `regent`.
    pub command: String,
}

impl From<Finding> for ClusterFinding {
    fn from(finding: Finding) -> Self {
        Self {
            finding,
            prediction: None,
        }
    }
}

/// Examines the workloads. No finding is worse than `doubtful`, so none changes the exit code.
pub async fn predict(kubernetes: &Kubernetes) -> Vec<ClusterFinding> {
    let state = match kubernetes.risks(Timestamp::now()).await {
        Ok(risks) if risks.is_empty() => fine("none depends on a single node or blocks a drain"),
        Ok(risks) => return risks.iter().map(describe).collect(),
        Err(error) => doubtful(
            printable(&format!("not checked: {}", chain(&error)), MAX_TEXT),
            "use a kubeconfig that may list pods, workloads, Services, volumes, disruption budgets and webhook \
             configurations in all namespaces",
        ),
    };
    vec![finding("workloads", state).into()]
}

/// The wording of a risk.
struct Text {
    /// The value of `risk` in JSON.
    id: &'static str,
    subject: &'static str,
    what: String,
    fix: &'static str,
}

fn describe(risk: &Risk) -> ClusterFinding {
    let services = match risk.services.as_slice() {
        [] => None,
        [only] => Some(format!("Service {only}")),
        several => Some(format!("Services {}", abridged(several, NAMED))),
    };
    let text = match &risk.kind {
        RiskKind::OneNode { ready, wanted } => one_node(risk, *ready, *wanted, services),
        RiskKind::Webhook { backends } => webhook(risk, *backends, services),
        RiskKind::Volumes { claims, spread } => volumes(risk, claims, *spread, services),
        RiskKind::BlockedDrain { pod, obstacle } => blocked_drain(risk, pod, obstacle, services),
    };
    let state = doubtful(printable(&text.what, MAX_TEXT), text.fix);
    ClusterFinding {
        finding: finding(text.subject, state),
        prediction: Some(Prediction {
            risk: text.id,
            object: risk.object.clone(),
            services: risk.services.clone(),
            node: risk.node.clone(),
            command: printable(&command(risk), usize::MAX),
        }),
    }
}

fn one_node(risk: &Risk, ready: usize, wanted: usize, services: Option<String>) -> Text {
    let (id, subject, has, fix) = match ready {
        1 if wanted <= 1 => (
            "oneReplica",
            "one replica",
            "one replica".to_owned(),
            "run two or more replicas, on different nodes (a pod anti-affinity on kubernetes.io/hostname); a database \
             also needs its own replication and failover",
        ),
        _ if ready < wanted => (
            "oneNode",
            "one node",
            format!("only {ready} of its {wanted} replicas Ready"),
            "get the other replicas Ready, on other nodes; `kubectl describe pod` shows why they are not",
        ),
        _ => (
            "oneNode",
            "one node",
            format!("all {ready} replicas"),
            "spread them with a pod anti-affinity or a topology spread constraint on kubernetes.io/hostname",
        ),
    };
    let effect = services.map_or_else(
        || "it stops running (no Service selects it)".to_owned(),
        |services| format!("no endpoint is left for {services}"),
    );
    let Risk { object, node, .. } = risk;
    Text {
        id,
        subject,
        what: format!("{object} has {has}, on {node}: if that node fails, {effect}"),
        fix,
    }
}

fn webhook(risk: &Risk, backends: usize, services: Option<String>) -> Text {
    let (Risk { object, node, .. }, service) = (risk, services.unwrap_or_default());
    let has = match backends {
        1 => "one backend".to_owned(),
        all => format!("all {all} backends"),
    };
    Text {
        id: "webhook",
        subject: "webhook",
        what: format!(
            "{object} fails closed, and its {service} has {has}, on {node}: if that node fails, the API server \
             rejects every request that the webhook matches"
        ),
        fix: "run two or more backends on different nodes and exempt their own namespace with a namespaceSelector, or \
              set `failurePolicy: Ignore`",
    }
}

fn volumes(risk: &Risk, claims: &[String], spread: bool, services: Option<String>) -> Text {
    let Risk { object, node, .. } = risk;
    let effect = match services {
        None => "no Service selects it".to_owned(),
        Some(services) if spread => format!("one endpoint fewer for {services}"),
        Some(services) => format!("no endpoint for {services}"),
    };
    Text {
        id: "boundVolume",
        subject: "bound volume",
        what: format!(
            "{object} keeps data on a node's own disk (PersistentVolumeClaim {}): if {node} fails, its pod cannot \
             move with that data until the node is back ({effect})",
            abridged(claims, NAMED)
        ),
        fix: match spread {
            true => {
                "make sure that the application replicates this data, or use storage that other nodes can attach"
            }
            false => {
                "use storage that other nodes can attach, or replicate the data to pods on other nodes"
            }
        },
    }
}

fn blocked_drain(
    risk: &Risk,
    pod: &str,
    obstacle: &EvictionObstacle,
    services: Option<String>,
) -> Text {
    let (why, fix) = obstacle.explain();
    let Risk { object, node, .. } = risk;
    let services = services.unwrap_or_else(|| "no Service".to_owned());
    let warning = match obstacle {
        EvictionObstacle::NoOtherNode => "; the command below really evicts pods",
        _ => "",
    };
    Text {
        id: "blockedDrain",
        subject: "blocked drain",
        what: format!(
            "{object} blocks the drain of {node} at pod {pod} ({services}): {why}{warning}"
        ),
        fix,
    }
}

/// The command that shows a risk: a power cut of the pods' node, or a drain of the budget's pods.
fn command(risk: &Risk) -> String {
    let RiskKind::BlockedDrain { obstacle, .. } = &risk.kind else {
        let target = format!("pod:{}/{}", risk.namespace, risk.selector);
        return quoted(["regent", "verify", "--target", &target]);
    };
    let kubectl = |verb| quoted(["regent", "kubectl", verb, risk.node.as_str()]);
    let drain = format!(
        "{} {} --ignore-daemonsets --delete-emptydir-data --timeout=20s",
        kubectl("drain"),
        quoted([format!("--pod-selector={}", risk.selector)])
    );
    let script = match obstacle {
        // This budget allows the first evictions, so a dry run would succeed. `--force` would delete pods for good.
        EvictionObstacle::NoOtherNode => {
            format!("{drain}; status=$?; {}; exit $status", kubectl("uncordon"))
        }
        _ => format!("{drain} --force --dry-run=server"),
    };
    quoted(["regent", "verify", "--during", &script])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Target;

    fn risk(kind: RiskKind) -> Risk {
        Risk {
            kind,
            object: "Deployment shop/web".to_owned(),
            services: vec!["shop/front".to_owned()],
            node: "w2".to_owned(),
            namespace: "shop".to_owned(),
            selector: "example.com/app=web,tier notin (a,b)".to_owned(),
        }
    }

    fn drain(obstacle: EvictionObstacle) -> RiskKind {
        let pod = "shop/web-1".to_owned();
        RiskKind::BlockedDrain { pod, obstacle }
    }

    #[test]
    fn every_risk_is_doubtful_and_names_its_object_and_service() {
        let one_node = |ready, wanted| RiskKind::OneNode { ready, wanted };
        let (claims, spread) = (vec!["shop/data".to_owned()], false);
        for (kind, id) in [
            (one_node(1, 1), "oneReplica"),
            (one_node(1, 2), "oneNode"),
            (one_node(2, 2), "oneNode"),
            (RiskKind::Webhook { backends: 1 }, "webhook"),
            (RiskKind::Volumes { claims, spread }, "boundVolume"),
            (drain(EvictionObstacle::NoSpareReplica), "blockedDrain"),
        ] {
            let json = serde_json::to_value(describe(&risk(kind))).unwrap();
            assert_eq!([&json["state"], &json["risk"]], ["doubtful", id]);
            let what = json["what"].as_str().unwrap();
            for name in ["Deployment shop/web", "Service shop/front", "w2"] {
                assert!(what.contains(name), "{what}");
            }
        }
        let plain = ClusterFinding::from(finding("DNS", fine("up")));
        let released = json!({ "subject": "DNS", "state": "fine", "what": "up" });
        assert_eq!(serde_json::to_value(plain).unwrap(), released);
    }

    #[test]
    fn a_real_drain_is_announced_and_spares_pods_without_a_controller() {
        for (obstacle, is_real) in [
            (EvictionObstacle::NoOtherNode, true),
            (EvictionObstacle::NoSpareReplica, false),
        ] {
            let json = serde_json::to_value(describe(&risk(drain(obstacle)))).unwrap();
            let has = |key: &str, text: &str| json[key].as_str().unwrap().contains(text);
            assert_eq!(has("what", "really evicts"), is_real, "{json}");
            assert_eq!(has("command", "--force"), !is_real, "{json}");
            assert_eq!(has("command", "--dry-run"), !is_real, "{json}");
        }
    }

    #[test]
    fn a_command_survives_the_shell() {
        let last_word = |line: &str| shlex::split(line).unwrap().pop().unwrap();
        let lost = risk(RiskKind::Webhook { backends: 1 });
        let target: Target = last_word(&command(&lost)).parse().unwrap();
        assert_eq!(target.to_string(), format!("pod:shop/{}", lost.selector));
        let mut hostile = risk(drain(EvictionObstacle::NoSpareReplica));
        hostile.node = "w'; reboot #".to_owned();
        let words = shlex::split(&last_word(&command(&hostile))).unwrap();
        assert_eq!(words[3], hostile.node);
        assert_eq!(words[4], format!("--pod-selector={}", hostile.selector));
        assert_eq!(words.last().unwrap(), "--dry-run=server");
        hostile.object = "Hook \u{1b}[2J\n\u{202e}".to_owned();
        let json = serde_json::to_value(describe(&hostile)).unwrap();
        let what = json["what"].as_str().unwrap();
        assert!(what.starts_with("Hook \\u{1b}[2J \\u{202e}"), "{what}");
    }
}
