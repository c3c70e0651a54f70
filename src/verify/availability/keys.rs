//! Checks certificate expiry, and the keys that a control-plane node needs to join.

use jiff::{SignedDuration, Timestamp};
use regent_infra::host_checks::{State, doubtful, fine, missing};

use super::ObservedCluster;

/// The warning period before expiry. kubeadm's certificates last a year, and are renewed by an upgrade or manually.
const SOON: SignedDuration = SignedDuration::from_hours(30 * 24);

const RENEW: &str = "run `regent up` (step `renew certificates`, or `restore` if files are missing too); manually: run \
    `kubeadm certs renew all` on every control-plane node and restart its static pods";

pub(super) fn certificates(cluster: &ObservedCluster, now: Timestamp) -> State {
    if cluster.unproven > 0 {
        let all = cluster.shown.len() + cluster.unproven;
        let what = format!(
            "{} of {all} new connections reached an API server whose certificate has expired or belongs to another cluster: clients cannot fail over to it",
            cluster.unproven
        );
        return missing(what, RENEW);
    }
    let Some(end) = cluster.certified_until else {
        return doubtful(
            "the API server certificate could not be read",
            "run `kubeadm certs check-expiration`",
        );
    };
    let what = format!(
        "the API server certificate is valid until {}",
        end.strftime("%F")
    );
    match end.duration_since(now) < SOON {
        true => missing(what, RENEW),
        false => fine(what),
    }
}

/// kubeadm deletes the Secret after two hours by design. An operator who replaces a node must know that.
pub(super) fn uploaded(cluster: &ObservedCluster) -> State {
    fine(match cluster.uploaded {
        None => "not checked: this user may not read Secrets",
        Some(true) => "Secret kubeadm-certs exists",
        Some(false) => {
            "Secret kubeadm-certs does not exist (kubeadm deletes it after two hours): before a control-plane node can join, run \
             `kubeadm init phase upload-certs`; `regent up` does that itself (step `join control plane`)"
        }
    })
}
