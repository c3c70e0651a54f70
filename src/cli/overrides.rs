//! The options with which a user overrides the preflight.

use clap::{Args, ValueEnum};
use regent_infra::site::{Overrides, SkippableCheck};

#[derive(Debug, Args)]
pub(super) struct OverrideArgs {
    /// Accept the loss of this data: `NODE:/PATH`, `pv/NAME` or `pod/NAMESPACE/NAME`, as the refusal names it; repeatable
    #[arg(long, value_name = "DATA", value_parser = data_name)]
    discard_data: Vec<String>,

    /// Skip a preflight check; the data check cannot be skipped
    #[arg(long, value_name = "CHECKS", value_delimiter = ',')]
    skip_check: Vec<Check>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Check {
    /// PodDisruptionBudgets that block a drain; the drain itself still honours them
    Budgets,
    /// Admission webhooks and policies
    Admission,
    /// Files and addresses that flags name
    Flags,
    /// Programs that adopted nodes need
    Tools,
    /// What a new server lacks and the nodes of an adopted cluster have
    Peers,
    /// SSH, proxies and free space on the cluster's servers; each step still checks for itself
    Servers,
    /// Firewalls, NetworkPolicies and CNI settings that would fail new servers
    Network,
    /// Whether cluster.yaml is based on the file that was applied to the servers last
    History,
}

impl OverrideArgs {
    pub(super) fn overrides(&self) -> Overrides {
        let skip = self.skip_check.iter().map(|check| match check {
            Check::Budgets => SkippableCheck::Budgets,
            Check::Admission => SkippableCheck::Admission,
            Check::Flags => SkippableCheck::Flags,
            Check::Tools => SkippableCheck::Tools,
            Check::Peers => SkippableCheck::Peers,
            Check::Servers => SkippableCheck::Servers,
            Check::Network => SkippableCheck::Network,
            Check::History => SkippableCheck::History,
        });
        Overrides {
            discard: self.discard_data.iter().cloned().collect(),
            skip: skip.collect(),
        }
    }
}

/// Checks the form of a name, and drops the slash with which a shell completes a directory.
fn data_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim_end_matches('/');
    let is_valid = name.contains(":/") || name.starts_with("pv/") || name.starts_with("pod/");
    let expected = "expected NODE:/PATH, pv/NAME or pod/NAMESPACE/NAME";
    is_valid.then(|| name.to_owned()).ok_or(expected)
}

#[cfg(test)]
mod tests {
    use super::data_name;

    #[test]
    fn discarded_data_must_be_named_exactly() {
        assert_eq!(data_name("w1:/srv/db/").as_deref(), Ok("w1:/srv/db"));
        assert_eq!(data_name("pv/data").as_deref(), Ok("pv/data"));
        for vague in ["w1", "all", "/srv/db", "pv/", "w1:/", ""] {
            assert!(data_name(vague).is_err(), "{vague}");
        }
    }
}
