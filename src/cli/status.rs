//! `regent status`

mod metrics;

use clap::Args;
use regent_infra::lab::ActiveFault;
use regent_model::event::mebibytes;
use regent_model::name::NodeName;
use regent_reconcile as reconcile;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::{self as ops, Report};

/// Show the nodes, the load balancer's backends and the etcd members
///
/// Exits with 1 if a health check fails, and then names the cause if it can. A dead node or API server leaves gaps in the output.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent status                        print a table
  regent status --json | jq .nodes     print JSON
  regent status --prometheus           print metrics")]
pub struct Status {
    /// Print metrics in Prometheus' text format; the exit code is then 0 for an unhealthy cluster too
    #[arg(long, conflicts_with = "json")]
    prometheus: bool,
}

impl Status {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let report = ops::status::run(&context.session())?;
        if self.prometheus {
            context.print_raw(metrics::text(&report, jiff::Timestamp::now()).as_bytes())?;
            return Ok(Outcome::Done);
        }
        context.print(
            &context
                .show
                .add_flags(&text(&report, context.global.verbose)),
            &report,
        )?;
        Ok(Outcome::of(report.healthy))
    }
}

/// The table, followed by the recorded facts that explain it.
///
/// Past commands appear without backticks, because every command in backticks gets the lab's flags.
fn text(report: &Report, verbose: bool) -> String {
    let mut text = table(&report.status, verbose);
    text.push_str(&report.access.to_string());
    if let Some(source) = report.source {
        text.push_str(&format!("source   {source}\n"));
    }
    for fault in &report.faults {
        let ActiveFault {
            node,
            fault,
            by,
            since,
            revert,
        } = fault;
        let since = since.strftime("%F %T UTC");
        text.push_str(&format!(
            "fault    {node}: {fault}, active since {since} ({by}); `{revert}` reverts it\n"
        ));
    }
    for (word, line) in [("pending", &report.operation), ("differs", &report.differs)] {
        if let Some(line) = line {
            text.push_str(&format!("{word:<8} {line}\n"));
        }
    }
    text
}

fn table(status: &reconcile::Status, verbose: bool) -> String {
    let mut rows = vec![
        [
            "NODE", "ROLE", "ADDRESS", "DOMAIN", "READY", "ETCD", "BALANCED",
        ]
        .map(str::to_owned),
    ];
    rows.extend(status.nodes.iter().map(|node| {
        [
            match &node.alias {
                Some(alias) => format!("{} ({alias})", node.name),
                None => node.name.to_string(),
            },
            node.role.title().to_owned(),
            node.address.to_string(),
            node.domain.to_string(),
            yes_no(node.ready),
            node.etcd.unwrap_or("-").to_owned(),
            yes_no(node.balanced),
        ]
    }));
    let mut text = columns(&rows);
    if let Some(reconcile::Endpoint {
        address,
        external,
        holders,
        warning,
    }) = &status.endpoint
    {
        let holders: Vec<_> = holders.iter().map(NodeName::as_str).collect();
        let holder = match (external, holders.is_empty()) {
            (true, _) => "on an external load balancer".to_owned(),
            (false, true) => "not seen on any load balancer".to_owned(),
            (false, false) => format!("on {}", holders.join(" and ")),
        };
        text.push_str(&format!("endpoint {address}, {holder}\n"));
        if let Some(warning) = warning {
            text.push_str(&format!("note     {warning}\n"));
        }
    }
    for (endpoint, role) in &status.etcd {
        text.push_str(&format!("etcd     {endpoint}: {role}\n"));
    }
    text.push_str(&findings(status, verbose));
    text.push_str(&expiries(&status.certificates, ""));
    text.push_str(&expiries(
        &status.authorities,
        "; run `regent rotate ca` to replace it",
    ));
    for node in &status.behind {
        text.push_str(&format!(
            "note     CoreDNS and kube-proxy stay at an older version because of {node}, which is not in cluster.yaml; upgrade that node, or run `regent kubectl delete node {node}` if it is gone\n"
        ));
    }
    if let Some(backups) = &status.backups {
        text.push_str(&backup_lines(backups));
    }
    text
}

/// The causes, the checks and the warnings. Unless `verbose`, the checks that a cause explains share one line.
fn findings(status: &reconcile::Status, verbose: bool) -> String {
    let (causes, warnings): (Vec<_>, Vec<_>) =
        status.diagnoses.iter().partition(|it| it.is_cause());
    let mut lines = Vec::from_iter(causes.iter().map(|cause| format!("cause    {cause}\n")));
    let folded = if verbose { &[] } else { &*status.symptoms };
    if !folded.is_empty() {
        let names = Vec::from_iter(folded.iter().map(|it| it.name())).join(", ");
        lines.push(format!(
            "missing  {names}: probably for that reason; `--verbose` has the details\n"
        ));
    }
    let shown = status.checks.iter().filter(|it| !folded.contains(&it.kind));
    lines.extend(
        shown.map(|check| match (&check.problem, check.kind.scope()) {
            (None, None) => format!("ok       {}\n", check.kind),
            (None, Some(scope)) => format!("ok       {}: {scope}\n", check.kind),
            (Some(problem), _) => format!("missing  {}: {problem}\n", check.kind),
        }),
    );
    lines.extend(
        status
            .differences
            .iter()
            .map(|it| format!("unusual  {it}\n")),
    );
    lines.extend(status.edits.iter().map(|it| format!("edited   {it}\n")));
    if let Some(reconcile::Lead { check, steps }) = &status.lead {
        let unusual = match status.differences.is_empty() && status.edits.is_empty() {
            true => "",
            false => " (what is unusual or was edited may be its cause, or harmless)",
        };
        lines.push(format!("look     start with the check {check}{unusual}:\n"));
        lines.extend(steps.iter().map(|step| format!("         {step}\n")));
    }
    lines.extend(
        warnings
            .iter()
            .map(|warning| format!("warning  {warning}\n")),
    );
    if let Some(reconcile::EtcdSummary {
        database_bytes: Some(size),
        quota_bytes: Some(quota),
        ..
    }) = status.etcd_summary
    {
        lines.push(format!(
            "etcd     {} of its quota of {}\n",
            mebibytes(size),
            mebibytes(quota)
        ));
    }
    lines.concat()
}

/// One line for each certificate that expires within a month, with `remedy`; otherwise one for the first to expire.
fn expiries(all: &[reconcile::Expiry], remedy: &str) -> String {
    let line = |one: &reconcile::Expiry, when: &str, remedy: &str| {
        let reconcile::Expiry {
            node, subject, end, ..
        } = one;
        let end = end.strftime("%F");
        format!("expires  {end}{when}: {subject} on {node}{remedy}\n")
    };
    let soon = all.iter().filter(|one| one.soon);
    let soon: String = soon.map(|one| line(one, "", remedy)).collect();
    match all.iter().min_by_key(|one| one.end) {
        Some(first) if soon.is_empty() => line(first, " at the earliest", ""),
        _ => soon,
    }
}

fn backup_lines(backups: &reconcile::Backups) -> String {
    let newest = match (&backups.newest, &backups.node) {
        (Some(name), Some(node)) => format!("the newest is {name}, on {node}"),
        _ => "none found on the nodes that answer".to_owned(),
    };
    let mut text = format!("backups  {newest}\n");
    for node in &backups.failed {
        text.push_str(&format!(
            "backups  {node}: the last backup failed; see `regent logs {node} --unit regent-backup`\n"
        ));
    }
    text
}

fn yes_no(fact: Option<bool>) -> String {
    fact.map_or("-", |fact| if fact { "yes" } else { "no" })
        .to_owned()
}

/// Rows as text, each column as wide as its widest cell.
pub(super) fn columns<const N: usize>(rows: &[[String; N]]) -> String {
    let widths: [usize; N] = std::array::from_fn(|column| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    });
    let mut text = String::new();
    for row in rows {
        let cells: Vec<_> = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:<width$}"))
            .collect();
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::add_flags;

    /// A command that is copied from the status must act on the same lab.
    #[test]
    fn only_suggested_commands_get_the_lab_s_flags() {
        let fault = ActiveFault {
            by: "regent node pause m1 -f edge.yaml".to_owned(),
            ..ActiveFault::now("m1".parse().unwrap(), "pause", "regent node resume m1")
        };
        let report = Report {
            cluster: "demo".parse().unwrap(),
            healthy: true,
            status: reconcile::Status {
                behind: vec!["w9".to_owned()],
                ..Default::default()
            },
            faults: vec![fault],
            operation: None,
            differs: None,
            access: Default::default(),
            source: None,
        };
        let output = add_flags(&text(&report, false), " -f edge.yaml");
        for command in [
            "`regent -f edge.yaml kubectl delete node w9`",
            "(regent node pause m1 -f edge.yaml); `regent -f edge.yaml node resume m1`",
        ] {
            assert!(output.contains(command), "{output}");
        }
    }

    #[test]
    fn certificates_that_expire_soon_or_first_are_listed() {
        let ends = |subject: &str, day: u8, soon: bool| reconcile::Expiry {
            node: "m1".parse().unwrap(),
            subject: format!("CN={subject}"),
            end: format!("2027-01-0{day}T00:00:00Z").parse().unwrap(),
            soon,
        };
        let output = |all: &[reconcile::Expiry]| expiries(all, "; renew it");
        assert_eq!(output(&[]), "");
        assert_eq!(
            output(&[ends("b", 9, false), ends("a", 8, false)]),
            "expires  2027-01-08 at the earliest: CN=a on m1\n"
        );
        assert_eq!(
            output(&[ends("a", 2, true), ends("b", 3, true), ends("c", 9, false)]),
            "expires  2027-01-02: CN=a on m1; renew it\nexpires  2027-01-03: CN=b on m1; renew it\n"
        );
    }
}
