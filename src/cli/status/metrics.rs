//! The status in Prometheus' text format. `docs/alerts.yaml` has the rules for these metrics.

use std::collections::BTreeMap;

use jiff::Timestamp;
use regent_ops::Report;

/// The gauges of one cluster. Label values are validated names, which need no escapes.
struct Gauges<'a> {
    cluster: &'a str,
    text: String,
}

impl Gauges<'_> {
    /// Adds a gauge whose samples differ in one label, unless it has none.
    fn by<'v>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (&'v str, i128)>,
    ) {
        let line = |(value, sample): (&str, i128)| match label {
            "" => format!("regent_{name}{{cluster=\"{}\"}} {sample}\n", self.cluster),
            _ => format!(
                "regent_{name}{{cluster=\"{}\",{label}=\"{value}\"}} {sample}\n",
                self.cluster
            ),
        };
        let lines: String = samples.into_iter().map(line).collect();
        if !lines.is_empty() {
            self.text +=
                &format!("# HELP regent_{name} {help}\n# TYPE regent_{name} gauge\n{lines}");
        }
    }

    fn add(&mut self, name: &str, help: &str, sample: Option<impl TryInto<i128>>) {
        let sample = sample.and_then(|it| it.try_into().ok());
        self.by(name, help, "", sample.map(|sample| ("", sample)));
    }
}

pub(super) fn text(report: &Report, now: Timestamp) -> String {
    let (cluster, status) = (report.cluster.as_str(), &report.status);
    let mut gauges = Gauges {
        cluster,
        text: String::new(),
    };
    gauges.add(
        "status_timestamp_seconds",
        "When these metrics were taken.",
        Some(now.as_second()),
    );
    let checks = status
        .checks
        .iter()
        .map(|it| (it.kind.name(), it.ok().into()));
    gauges.by(
        "check_ok",
        "Whether a health check passes.",
        "check",
        checks,
    );
    let nodes = status.nodes.iter();
    let ready = nodes.filter_map(|it| Some((it.name.as_str(), it.ready?.into())));
    gauges.by(
        "node_ready",
        "Whether a node runs and is Ready.",
        "node",
        ready,
    );
    if let Some(etcd) = &status.etcd_summary {
        gauges.add(
            "etcd_members",
            "The voting members that etcd should have.",
            Some(etcd.members),
        );
        gauges.add(
            "etcd_members_answering",
            "The voting members that answer.",
            Some(etcd.answering),
        );
        gauges.add(
            "etcd_has_quorum",
            "Whether etcd has a quorum.",
            Some(etcd.quorum),
        );
        gauges.add(
            "etcd_database_bytes",
            "The size of the largest member's database.",
            etcd.database_bytes,
        );
        gauges.add(
            "etcd_quota_bytes",
            "The size at which etcd refuses writes.",
            etcd.quota_bytes,
        );
    }
    let mut first = BTreeMap::new();
    for certificate in &status.certificates {
        let end = i128::from(certificate.end.as_second());
        let earliest = first.entry(certificate.node.as_str()).or_insert(end);
        *earliest = end.min(*earliest);
    }
    gauges.by(
        "certificate_expiry_timestamp_seconds",
        "When a node's first certificate expires.",
        "node",
        first,
    );
    let authority = status.authorities.iter().map(|it| it.end.as_second()).min();
    gauges.add(
        "ca_expiry_timestamp_seconds",
        "When the first CA expires.",
        authority,
    );
    if let Some(backups) = &status.backups {
        let made = backups.made.map_or(0, Timestamp::as_second);
        gauges.add(
            "backup_timestamp_seconds",
            "When the newest backup was made, or 0.",
            Some(made),
        );
        gauges.add(
            "backup_interval_seconds",
            "The planned time between backups.",
            Some(backups.interval_seconds),
        );
        gauges.add(
            "backup_failed_nodes",
            "The nodes whose last backup or upload failed.",
            Some(backups.failed.len()),
        );
    }
    gauges.text
}
