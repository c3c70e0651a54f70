//! Certificates that end, and the keys that a control-plane node needs to join.

use jiff::{SignedDuration, Timestamp};

use super::Seen;
use crate::infra::host_checks::{State, doubtful, fine, missing};

/// kubeadm's are good for a year, and are renewed by an upgrade or by hand.
const SOON: SignedDuration = SignedDuration::from_hours(30 * 24);

const RENEW: &str = "`regent up`, by its step `renew certificates`, or by `restore` where files are missing too; by hand: `kubeadm certs renew all` on every control-plane node, and a restart of its static pods";

pub(super) fn certificates(seen: &Seen, now: Timestamp) -> State {
    if seen.unproven > 0 {
        let all = seen.shown.len() + seen.unproven;
        let what = format!(
            "{} of {all} new connections met an API server whose certificate has ended, or is of another cluster: no client takes it in the place of one that is lost",
            seen.unproven
        );
        return missing(what, RENEW);
    }
    let Some(end) = seen.certified_until else {
        return doubtful(
            "the API server's was not seen",
            "`kubeadm certs check-expiration`",
        );
    };
    let what = format!("the API server's is good until {}", end.strftime("%F"));
    match end.duration_since(now) < SOON {
        true => missing(what, RENEW),
        false => fine(what),
    }
}

/// kubeadm removes them after two hours, as it should; but whoever has lost a node must know.
pub(super) fn uploaded(seen: &Seen) -> State {
    fine(match seen.uploaded {
        None => "not looked at: this user may not see Secrets",
        Some(true) => "the Secret kubeadm-certs is there",
        Some(false) => {
            "the Secret kubeadm-certs is gone, as after two hours: no control-plane node joins in a lost one's place before `kubeadm init phase \
             upload-certs`, or `regent up`, by its step `join control plane`"
        }
    })
}
