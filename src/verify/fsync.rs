//! Finds etcd members that acknowledge writes without syncing them. No fault here loses such writes for certain, so the
//! verdict and `regent doctor --cluster` must say so.

use regent_infra::host_checks::{Finding, finding, missing};
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;

/// The nodes whose running etcd has `--unsafe-no-fsync`. A node that does not answer is left out.
pub async fn members_without_fsync(site: &Site) -> Vec<NodeName> {
    let members = site.plan.etcd_nodes().map(async |planned| {
        let script = script_file!("scripts/print-etcd-fsync-settings.sh").plain();
        let settings = site.node(&planned.name)?.script(script).run().await.ok()?;
        disables_fsync(settings.lines()).then(|| planned.name.clone())
    });
    on_nodes(members).await.into_iter().flatten().collect()
}

/// Whether etcd's variables and flags turn fsync off. The last one decides.
pub(crate) fn disables_fsync<'a>(words: impl DoubleEndedIterator<Item = &'a str>) -> bool {
    let value = words.rev().find_map(|word| {
        let (name, value) = word.split_once('=').unwrap_or((word, "true"));
        let name = name.trim_start_matches('-');
        matches!(name, "unsafe-no-fsync" | "ETCD_UNSAFE_NO_FSYNC").then_some(value)
    });
    // Go's spellings of true.
    matches!(value, Some("1" | "t" | "T" | "true" | "TRUE" | "True"))
}

/// Describes the risk. None without such members.
pub fn risk(members: &[impl ToString]) -> Option<String> {
    let names = Vec::from_iter(members.iter().map(ToString::to_string)).join(", ");
    (!members.is_empty()).then(|| {
        format!("etcd runs with `unsafe-no-fsync` on {names}: a real power loss can lose acknowledged writes and corrupt its database")
    })
}

/// The finding about such members. None without any.
pub fn examine_fsync(members: &[impl ToString]) -> Option<Finding> {
    let remedy = "remove it from `kubeadm.extraArgs.etcd` in cluster.yaml, and run `regent up`; manually: remove it from /etc/kubernetes/manifests/etcd.yaml, one node at a time";
    Some(finding("etcd fsync", missing(risk(members)?, remedy)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{assert_contains, changed};
    use crate::{headline, judge, short_summary};

    #[test]
    fn every_spelling_of_the_flag_is_understood() {
        for (words, is_off) in [
            ("etcd --name=m1", false),
            ("etcd --unsafe-no-fsync --name=m1", true),
            ("-unsafe-no-fsync=T", true),
            ("ETCD_UNSAFE_NO_FSYNC=1", true),
            ("--unsafe-no-fsync=true --unsafe-no-fsync=false", false),
        ] {
            assert_eq!(disables_fsync(words.split(' ')), is_off, "{words}");
        }
    }

    #[test]
    fn the_default_output_says_what_no_lost_write_does_not_prove() {
        let usual = short_summary(&judge(&changed(|_| {})));
        assert_contains(&usual, "note: the page cache survives");
        assert!(!usual.contains("unsafe-no-fsync"), "{usual}");
        let verdict = judge(&changed(|evidence| {
            evidence.run.subject.etcd_without_fsync = vec!["m2".parse().unwrap()];
        }));
        assert_contains(&headline(&verdict), "lost (but etcd has unsafe-no-fsync)");
        assert_contains(&short_summary(&verdict), "`unsafe-no-fsync` on m2");
    }
}
