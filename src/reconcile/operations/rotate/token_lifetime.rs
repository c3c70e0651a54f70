//! How long service account tokens stay in use after their signing key was replaced.

use jiff::SignedDuration;
use regent_clients::kubernetes::{Kubernetes, retry};
use regent_infra::site::Site;
use regent_model::config::long_duration;
use regent_model::config::yaml;
use regent_model::plan::NodePlan;
use serde_json::Value;

use crate::ReconcileError;
use crate::lookup::read_text;

/// The minimum wait. The API keeps no record of tokens from the TokenRequest API, and Calico's CNI plugin requests one
/// for 24 hours.
const DEFAULT: SignedDuration = SignedDuration::from_hours(24);

const MAXIMUM: &str = "--service-account-max-token-expiration";

const API_SERVER: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";

/// The longest token lifetime in a cluster, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lifetime {
    pub(super) duration: SignedDuration,
    pub(super) source: String,
}

/// Finds it in the API servers' flags, the pods' projected volumes and the CSI drivers' token requests.
pub(super) async fn longest(site: &Site, api: &Kubernetes) -> Result<Lifetime, ReconcileError> {
    let mut maxima = Vec::new();
    for node in site.plan.control_plane() {
        maxima.push(maximum(site, node).await?);
    }
    let requested = retry(|| api.longest_requested_token()).await?;
    Ok(longest_of(&maxima, requested))
}

/// `maxima` has each API server's limit. Any client may have requested a token of that length.
fn longest_of(maxima: &[Option<SignedDuration>], requested: Option<(i64, String)>) -> Lifetime {
    let default = Lifetime {
        duration: DEFAULT,
        source: "the default, for tokens that no pod spec shows".to_owned(),
    };
    let limits = maxima.iter().flatten().map(|duration| Lifetime {
        duration: *duration,
        source: format!("the API server's {MAXIMUM}"),
    });
    // API servers shorten longer requests to their limit.
    let unlimited = maxima.iter().any(Option::is_none);
    let requested = requested
        .filter(|_| unlimited)
        .map(|(seconds, by)| Lifetime {
            duration: SignedDuration::from_secs(seconds),
            source: format!("requested by {by}"),
        });
    limits
        .chain(requested)
        .fold(default, |one, other| match other.duration > one.duration {
            true => other,
            false => one,
        })
}

/// The limit of a node's API server, if it has one.
async fn maximum(site: &Site, node: &NodePlan) -> Result<Option<SignedDuration>, ReconcileError> {
    let manifest = read_text(site, &node.name, API_SERVER).await?;
    let Some(value) = flag(&manifest, MAXIMUM) else {
        return Ok(None);
    };
    match long_duration(&value) {
        Some(limit) => Ok(limit.is_positive().then_some(limit)),
        None => Err(ReconcileError::refused_on(
            &node.name,
            format!("cannot read {MAXIMUM}={value} in {API_SERVER} as a duration"),
            "the old key stays; run the command again with `--token-lifetime DURATION`",
        )),
    }
}

/// The last value of a flag in a static pod's manifest.
fn flag(manifest: &str, name: &str) -> Option<String> {
    let pod = yaml::first_document(manifest)?;
    let lists = ["command", "args"].map(|key| pod["spec"]["containers"][0][key].as_array());
    let words = lists.into_iter().flatten().flatten();
    let (mut words, mut last) = (words.filter_map(Value::as_str), None);
    while let Some(word) = words.next() {
        match word.strip_prefix(name) {
            Some("") => last = words.next(),
            Some(rest) => last = rest.strip_prefix('=').or(last),
            None => {}
        }
    }
    last.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_lifetime_that_a_token_can_have_counts() {
        for (maxima, requested, expected) in [
            ([None, None], None, 24),
            ([None, None], Some(1), 24),
            ([None, None], Some(72), 72),
            ([Some(2), Some(2)], Some(72), 24),
            ([Some(48), Some(48)], Some(72), 48),
            ([Some(48), None], Some(72), 72),
            ([Some(720), None], None, 720),
        ] {
            let limits = maxima.map(|hours| hours.map(SignedDuration::from_hours));
            let token = requested.map(|hours: i64| (hours * 3600, "pod a/b".to_owned()));
            let hours = longest_of(&limits, token).duration.as_hours();
            assert_eq!(hours, expected, "{maxima:?}, {requested:?}");
        }
    }

    #[test]
    fn a_flag_is_read_as_the_api_server_reads_it() {
        for (words, expected) in [
            ("--max=1h", Some("1h")),
            ("--max, 2h", Some("2h")),
            ("--max=1h, --max=3h, --maximal=4h", Some("3h")),
            ("--max", None),
            ("--other", None),
        ] {
            let pod = format!("# --max=9h\nspec: {{containers: [{{command: [api, {words}]}}]}}\n");
            assert_eq!(flag(&pod, "--max").as_deref(), expected, "{words}");
        }
        assert_eq!(flag("pod", "--max"), None);
    }
}
