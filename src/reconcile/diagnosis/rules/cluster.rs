//! The rules for the cluster as a whole.

use regent_model::event::mebibytes;

use super::{Facts, Found};
use crate::CheckKind;
use crate::diagnosis::evidence::quote;
use crate::operations::etcd_quota::MAKE_ROOM;
use crate::operations::status::summary;

pub(super) fn full_etcd(facts: &Facts<'_>) -> Option<Found> {
    let remedy = match facts.plan.existing_etcd {
        Some(_) => "free space in that etcd, and run `etcdctl alarm disarm`",
        None => MAKE_ROOM,
    };
    let problem = "etcd has reached its quota, and refuses writes (alarm NOSPACE)";
    // `up` may be raising the quota.
    facts
        .observed
        .etcd
        .is_full()
        .then(|| Found::new(problem, remedy))
}

pub(super) fn dead_webhook(facts: &Facts<'_>) -> Option<Found> {
    let webhook = facts.evidence.webhook.as_ref()?;
    let (name, why) = (quote(&webhook.name)?, quote(&webhook.error)?);
    let blocked = match webhook.blocks_leases {
        true => "no controller or kubelet can renew its Lease",
        false => "no pod can be created in kube-system",
    };
    let patch = format!(
        r#"[{{"op":"replace","path":"/webhooks/{}/failurePolicy","value":"Ignore"}}]"#,
        webhook.index
    );
    let remedy = format!(
        "restore its backend, or let requests pass unchecked until then with `regent kubectl patch {} --type json --patch '{patch}'`",
        quote(&webhook.configuration)?
    );
    Some(Found {
        // Without a controller manager, its Service never gets an endpoint.
        lasts: webhook.blocks_leases && webhook.lacks_endpoint,
        ..Found::new(
            format!("the webhook {name} is down and fails closed, so {blocked} ({why})"),
            remedy,
        )
    })
}

pub(super) fn near_quota(facts: &Facts<'_>) -> Option<Found> {
    let etcd = summary(facts.plan, facts.observed);
    let (size, quota) = etcd.database_bytes.zip(etcd.quota_bytes)?;
    let percent = size.saturating_mul(100).checked_div(quota)?;
    let problem = format!(
        "etcd's database has {percent} % of its quota of {}, at which it refuses writes",
        mebibytes(quota)
    );
    (percent >= 80 && !facts.observed.etcd.is_full()).then(|| Found::new(problem, MAKE_ROOM))
}

/// An Event outlives its reason, so a pod must still be missing.
pub(super) fn refused_pod(facts: &Facts<'_>) -> Option<Found> {
    let api = facts
        .observed
        .api
        .observation()
        .filter(|_| facts.evidence.webhook.is_none())?;
    let is_missing = |owner: &str| match owner {
        "kube-proxy" => facts.fails(CheckKind::KubeProxy) && api.proxy_pods.len() < api.nodes.len(),
        _ => {
            let wanted = api.dns.and_then(|it| usize::try_from(it.wanted).ok());
            owner.starts_with("coredns-")
                && facts.fails(CheckKind::Dns)
                && Some(api.dns_pods.len()) < wanted
        }
    };
    let (owner, why) = facts
        .evidence
        .refused_pods
        .iter()
        .find(|(owner, _)| is_missing(owner))?;
    Some(Found::new(
        format!(
            "the API refuses a pod of kube-system/{} ({})",
            quote(owner)?,
            quote(why)?
        ),
        "correct what the message names; the controller then tries again, within 17 minutes",
    ))
}

/// CoreDNS needs kube-proxy, and both need every Node and API server. While one of those fails, a pod's trouble may only follow from that.
pub(super) fn failing_pod(facts: &Facts<'_>) -> Option<Found> {
    let mut planned = facts.plan.nodes.iter().filter(|node| node.joins());
    let has_all = planned.all(|node| facts.api_nodes.contains_key(node.name.as_str()));
    let api = facts.observed.api.observation().filter(|api| {
        has_all && api.nodes.iter().all(|node| node.ready) && !facts.lacks_api_server()
    })?;
    // A new CoreDNS pod cannot be scheduled until the one that it replaces is gone.
    let is_replacing = api.dns_pods.iter().any(|pod| pod.terminating);
    let of_checks = [
        (CheckKind::KubeProxy, &api.proxy_pods),
        (CheckKind::Dns, &api.dns_pods),
    ];
    let (_, pods) = of_checks.into_iter().find(|(kind, _)| facts.fails(*kind))?;
    let (pod, obstacle) = pods.iter().find_map(|pod| {
        let obstacle = pod.obstacle.as_ref()?;
        // A kubelet that has just reached the API has yet to list the Services.
        let passes = obstacle.contains("services have not yet been read")
            || (is_replacing && obstacle.starts_with("Unschedulable"));
        (!passes).then_some((pod, obstacle))
    })?;
    let name = quote(&pod.name)?;
    let look = match obstacle.starts_with("CrashLoopBackOff") {
        true => "logs",
        false => "describe pod",
    };
    Some(Found::new(
        format!(
            "the pod kube-system/{name} cannot run ({})",
            quote(obstacle)?
        ),
        format!("read `regent kubectl --namespace kube-system {look} {name}`"),
    ))
}
