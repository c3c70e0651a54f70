//! Copies older backups between control-plane nodes, so that the history outlives each of them.
//!
//! Every node takes its own backups. regent copies only those for whose time a node has none, and deletes nothing.

use std::collections::BTreeSet;

use jiff::civil::DateTime;
use regent_infra::node::{Node, script_file, transfer_deadline};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::{BackupPlan, NodePlan, NodeRole};

use crate::ReconcileError;
use crate::actions::control_plane::ASK;
use crate::lookup::{left_unchanged_error, planned_or_leaving, script_succeeds, session};
use crate::observe::ObserveTimeouts;

/// How much of a backup regent holds in memory at a time.
const PIECE_MIB: u64 = 32;

/// The space that a copy leaves free. etcd may share that disk, and exits when it is full.
const RESERVE_MIB: u64 = 256;

/// A backup in a node's directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Stored {
    at: DateTime,
    /// The ID of the cluster's CA. Each CA has its own history.
    ca: String,
    name: String,
    size: u64,
}

impl Stored {
    /// Reads a line of `list-backups.sh`. Accepts only the names that the backup script gives this cluster's backups.
    fn parse(line: &str, cluster: &ClusterName) -> Option<Self> {
        let (size, name) = line.split_once(' ')?;
        let rest = name.strip_prefix(cluster.as_str())?.strip_prefix('-')?;
        let (ca, time) = rest.strip_suffix(".age")?.split_once('-')?;
        let is_plain = [ca, time]
            .concat()
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric());
        Some(Self {
            at: DateTime::strptime("%Y%m%dT%H%M%SZ", time).ok()?,
            ca: is_plain.then(|| ca.to_owned())?,
            name: name.to_owned(),
            size: size.parse().ok()?,
        })
    }
}

/// The backups among `offered` that a node with its `own` lacks and would keep, newest first.
///
/// Each of its own stands for one other that is less than a period away. With both, `keep` would cover half the time.
fn backups_to_copy(
    offered: &BTreeSet<Stored>,
    own: &BTreeSet<Stored>,
    plan: &BackupPlan,
) -> Vec<Stored> {
    let mut unmatched: Vec<_> = own.difference(offered).collect();
    let mut lacking: Vec<Stored> = Vec::new();
    let offered: Vec<_> = offered.difference(own).collect();
    for backup in offered.into_iter().rev() {
        let is_near = |other: &&Stored| {
            let distance = other.at.duration_since(backup.at).unsigned_abs();
            other.ca == backup.ca && distance < plan.every.duration()
        };
        let is_newer = |other: &&Stored| other.ca == backup.ca && other.at > backup.at;
        if let Some(index) = unmatched.iter().rposition(is_near) {
            unmatched.remove(index);
        } else if own.iter().chain(&lacking).filter(is_newer).count() < plan.keep.into() {
            lacking.push(backup.clone());
        }
    }
    lacking
}

/// A reachable node's backups.
struct History<'a> {
    site: &'a Site,
    plan: &'a BackupPlan,
    node: &'a Node,
    backups: BTreeSet<Stored>,
}

impl<'a> History<'a> {
    /// Lists a node's backups. None if the node is dead.
    async fn read(
        site: &'a Site,
        plan: &'a BackupPlan,
        of: &NodePlan,
    ) -> Result<Option<Self>, ReconcileError> {
        let (node, timeouts) = (session(site, &of.name)?, ObserveTimeouts::of(&site.plan));
        let list = script_file!("../../scripts/list-backups.sh").with_arguments([&plan.to]);
        let list = node.script(list).deadline(ASK).run();
        let lines = match timeouts.answer_within(of.address, ASK * 2, list).await {
            Some(Ok(lines)) => lines,
            Some(Err(error)) if timeouts.kernel_answers(of.address).await => {
                return Err(error.into());
            }
            _ => return Ok(None),
        };
        let parse = |line| Stored::parse(line, &site.plan.cluster);
        Ok(Some(Self {
            site,
            plan,
            node,
            backups: lines.lines().filter_map(parse).collect(),
        }))
    }

    /// Copies what this node lacks of the backups that `from` has `offered`.
    async fn complete(
        &mut self,
        from: &Node,
        offered: &BTreeSet<Stored>,
    ) -> Result<(), ReconcileError> {
        let lacking = backups_to_copy(offered, &self.backups, self.plan);
        if !lacking.is_empty() {
            let (name, count, from) = (self.node.name(), lacking.len(), from.name());
            let note = format!("{name}: copying {count} of the backups on {from}");
            self.site.events.note(note);
        }
        for backup in lacking {
            let path = self.plan.to.join(&backup.name);
            let Err(error) = self.copy(from, &backup).await else {
                self.backups.insert(backup);
                continue;
            };
            // The other node's timer may have deleted its oldest backup meanwhile.
            if script_succeeds(self.site, from.name(), format!("[ -e {path} ]")).await? {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Copies a backup piece by piece. It gets its name only once its hash is the original's.
    async fn copy(&self, from: &Node, backup: &Stored) -> Result<(), ReconcileError> {
        let directory = &self.plan.to;
        let path = directory.join(&backup.name);
        let part = directory.join(format!(".{}.copy", self.site.plan.cluster));
        let needed = ((backup.size >> 20) + RESERVE_MIB).to_string();
        let has_room = script_file!("../../scripts/require-free-space.sh");
        let has_room = has_room.with_arguments([directory.as_str(), &needed]);
        let begin = format!("rm -f {part}\n{has_room}umask 077\n: >{part}");
        self.node.script(begin).run().await?;
        let limit = transfer_deadline(PIECE_MIB << 20);
        for piece in 0..backup.size.div_ceil(PIECE_MIB << 20) {
            let skip = piece * PIECE_MIB;
            let read = format!("dd if={path} bs=1M skip={skip} count={PIECE_MIB} iflag=fullblock");
            let piece = from.script(read).deadline(limit).run_bytes().await?;
            let append = self.node.command(["sh", "-c", &format!("cat >>{part}")]);
            append.stdin(piece).deadline(limit).run().await?;
        }
        let limit = transfer_deadline(backup.size);
        let hash = from.command(["sha256sum", path.as_str()]).deadline(limit);
        let hash = hash.run().await?;
        let hash = hash.split(' ').next().unwrap_or_default();
        let accept = script_file!("../../scripts/accept-backup-copy.sh");
        let accept = accept.with_arguments([part.as_str(), path.as_str(), hash]);
        self.node.script(accept).deadline(limit).run().await?;
        Ok(())
    }
}

/// Whether a node deletes its old backups on schedule. Copies would pile up on any other.
fn has_timer(node: &NodePlan) -> bool {
    node.kind().is_installed_by_regent() && node.has_member()
}

/// Gives each control-plane node the others' backups from before its own oldest. A failure is only a warning.
pub(crate) async fn share(site: &Site) {
    let Some(plan) = &site.plan.backup else {
        return;
    };
    let warn = |node: &NodePlan, error: ReconcileError| {
        let (name, why) = (&node.name, chain(&error));
        let warning = format!("{name} may lack older backups that other nodes have: {why}");
        site.events.warn(warning);
    };
    let mut offers = Vec::new();
    let mut takers = Vec::new();
    for node in site.plan.control_plane() {
        match History::read(site, plan, node).await {
            Ok(Some(history)) => {
                offers.push((history.node, history.backups.clone()));
                takers.extend(has_timer(node).then_some((node, history)));
            }
            Ok(None) => {}
            Err(error) => warn(node, error),
        }
    }
    for (node, mut history) in takers {
        for (from, offered) in &offers {
            let oldest = history.backups.first();
            let is_older = |backup: &&Stored| oldest.is_none_or(|oldest| *backup <= oldest);
            let older = offered.iter().filter(is_older).cloned().collect();
            if let Err(error) = history.complete(from, &older).await {
                warn(node, error);
                break;
            }
        }
    }
}

/// Copies the backups of a control-plane node that leaves to one that stays, and fails if none can take them. A host
/// node's backups stay on its server, and a dead node's cannot be read.
pub(crate) async fn hand_over(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let loses_disk =
        |node: &NodePlan| node.role == NodeRole::ControlPlane && !node.kind().is_host();
    let leaving = planned_or_leaving(site, name).ok().filter(loses_disk);
    let Some((plan, leaving)) = site.plan.backup.as_ref().zip(leaving) else {
        return Ok(());
    };
    let history = History::read(site, plan, &leaving).await?;
    let Some(history) = history.filter(|history| !history.backups.is_empty()) else {
        return Ok(());
    };
    let others = site.plan.control_plane().filter(|node| node.name != *name);
    let mut others: Vec<_> = others.collect();
    others.sort_by_key(|node| !has_timer(node));
    let mut why = format!("no other node can take its backups in {}", plan.to);
    for other in others {
        let taken = async {
            let Some(mut own) = History::read(site, plan, other).await? else {
                return Ok(false);
            };
            own.complete(history.node, &history.backups).await?;
            Ok::<_, ReconcileError>(true)
        };
        match taken.await {
            Ok(true) => return Ok(()),
            Ok(false) => why += &format!("; {} does not answer", other.name),
            Err(error) => why += &format!("; {}", chain(&error)),
        }
    }
    Err(left_unchanged_error(
        name,
        why + "; make room for them, or delete them",
    ))
}

#[cfg(test)]
mod tests {
    use jiff::ToSpan as _;
    use proptest::prelude::*;

    use super::*;

    fn parse(line: &str) -> Option<Stored> {
        Stored::parse(line, &"demo".parse().unwrap())
    }

    /// The backups of these minutes.
    fn at(minutes: &[i64]) -> BTreeSet<Stored> {
        let backup = |minute: &i64| {
            let at = DateTime::constant(2026, 1, 1, 0, 0, 0, 0) + minute.minutes();
            parse(&format!(
                "1 demo-3f2a9c1b-{}.age",
                at.strftime("%Y%m%dT%H%M%SZ")
            ))
        };
        minutes.iter().filter_map(backup).collect()
    }

    #[test]
    fn a_node_gets_only_the_backups_for_whose_time_it_has_none() {
        let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        let plan = BackupPlan {
            recipient: recipient.parse().unwrap(),
            every: "10m".parse().unwrap(),
            keep: 4,
            to: "/backups".into(),
            s3: None,
            s3_region: None,
        };
        for (offered, own, copied) in [
            (&[0, 10, 20][..], &[][..], &[0, 10, 20][..]),
            (&[0, 10, 20], &[0, 10, 20], &[]),
            (&[0, 10, 20], &[3, 13, 23], &[]),
            // The node was off for a while.
            (&[20, 30, 40], &[3, 43], &[20, 30]),
            // Two were taken on demand.
            (&[0, 1, 2], &[3], &[0, 1]),
            // Its timer would delete a fifth.
            (&[0, 10, 20, 30], &[43, 53], &[20, 30]),
        ] {
            let lacking = BTreeSet::from_iter(backups_to_copy(&at(offered), &at(own), &plan));
            assert_eq!(lacking, at(copied), "{offered:?} for {own:?}");
        }
    }

    #[test]
    fn only_this_clusters_accepted_backups_count() {
        assert!(parse("7 demo-3f2a9c1b-20261127T120000Z.age").is_some());
        assert_eq!(parse("7 demo-two-3f2a9c1b-20261127T120000Z.age"), None);
        assert_eq!(parse("7 demo.rejected.age"), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(65) })]

        #[test]
        fn an_accepted_name_needs_no_quoting(line in "7 demo-[a-f/;$ ]{1,2}- ?20261127T120000Z\\.age") {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
            prop_assert!(parse(&line).is_none_or(|backup| backup.name.bytes().all(is_plain)));
        }
    }
}
