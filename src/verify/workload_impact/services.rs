//! When each Service had no reachable endpoint.

use std::collections::{BTreeMap, BTreeSet};

use super::findings::ServiceImpact;
use super::line::{Kind, Service, Slice};
use super::losses::{Loss, Losses};
use super::pods::Downtimes;
use super::timeline::{Timeline, Version};
use super::{is_system, namespace_of, shown};
use crate::clock::{Moment, millis};
use crate::spans::{NEVER, Spans};

#[derive(Default)]
pub(super) struct Services<'a> {
    pub(super) affected: Vec<ServiceImpact>,
    /// The Services that had a reachable endpoint at some time.
    pub(super) measured: BTreeSet<&'a str>,
    pub(super) never_reachable: BTreeSet<&'a str>,
}

impl Services<'_> {
    pub(super) fn measured_of_user(&self) -> usize {
        self.measured.iter().filter(|it| !is_system(it)).count()
    }

    /// The Services that had one of these pods as an endpoint when the disruption started.
    pub(super) fn backed_by(&self, pods: &[String], timeline: &Timeline<'_>) -> BTreeSet<String> {
        let (start, mut found) = (timeline.window.0, BTreeSet::new());
        for (name, versions) in &timeline.slices {
            let slice = versions.iter().find(|it| it.from <= start && start < it.to);
            let slice = slice.map(|version| version.state);
            let own = slice.filter(|it| it.endpoints.iter().any(|it| pods.contains(&it.pod)));
            found.extend(own.map(|slice| format!("{}/{}", namespace_of(name), slice.service)));
        }
        found.retain(|name| self.measured.contains(name.as_str()));
        found
    }

    pub(super) fn never_reachable_of_user(&self) -> Vec<String> {
        let own = self.never_reachable.iter().filter(|it| !is_system(it));
        own.map(|name| shown(name)).collect()
    }
}

pub(super) fn all<'a>(
    timeline: &Timeline<'a>,
    lost: &Losses<'_>,
    downtimes: &Downtimes<'_>,
) -> Services<'a> {
    let mut services = Services::default();
    if timeline.is_refused(Kind::EndpointSlices) {
        return services;
    }
    let mut slices: BTreeMap<String, Vec<&Version<'_, Slice>>> = BTreeMap::new();
    for (name, versions) in &timeline.slices {
        for version in versions {
            let service = format!("{}/{}", namespace_of(name), version.state.service);
            slices.entry(service).or_default().push(version);
        }
    }
    let (start, end) = timeline.window;
    for (&name, versions) in &timeline.services {
        let Some(last) = versions.last().filter(|last| last.to > start) else {
            continue;
        };
        let own = slices.get(name).map_or(&[][..], Vec::as_slice);
        let endpoints = Endpoints::of(last.state, own, lost, downtimes);
        let exists: Spans = versions.iter().map(Version::span).collect();
        let absent = exists.missing_in((Moment(0), NEVER));
        let reachable = endpoints.reachable.without(&absent);
        // The time before a new or broken Service first works is no outage.
        let Some((first, _)) = reachable.iter().find(|(_, to)| *to >= start) else {
            services.never_reachable.insert(name);
            continue;
        };
        services.measured.insert(name);
        let window = (first.max(start), last.to.min(end));
        let outages = reachable.missing_in(window);
        let degraded = endpoints.on_lost_node.within(window).without(&outages);
        let deleted = last.to != NEVER;
        if outages.is_empty() && degraded.is_empty() && !deleted {
            continue;
        }
        services.affected.push(ServiceImpact {
            name: shown(name),
            system: is_system(name),
            outage_ms: millis(outages.total()),
            recovered: reachable.last().is_some_and(|(_, to)| to == NEVER),
            deleted,
            observed: timeline.period((first, window.1)),
            outages: timeline.periods(&outages),
            degraded_ms: millis(degraded.total()),
            degraded: timeline.periods(&degraded),
            lost_nodes: endpoints.lost_nodes.into_iter().map(shown).collect(),
        });
    }
    services.affected.sort_by(|a, b| {
        let worse = b.outage_ms.total_cmp(&a.outage_ms);
        let worse = worse.then(b.degraded_ms.total_cmp(&a.degraded_ms));
        a.system.cmp(&b.system).then(worse)
    });
    services
}

/// What the endpoints of one Service amount to.
struct Endpoints<'a> {
    /// When some endpoint that gets traffic could answer.
    reachable: Spans,
    /// When a ready endpoint was on a lost node.
    on_lost_node: Spans,
    lost_nodes: BTreeSet<&'a str>,
}

impl<'a> Endpoints<'a> {
    fn of(
        service: &Service,
        slices: &[&Version<'a, Slice>],
        lost: &Losses<'_>,
        downtimes: &Downtimes<'_>,
    ) -> Self {
        let (mut listed, mut ready, mut draining) = (Vec::new(), Vec::new(), Vec::new());
        let (mut on_lost_node, mut lost_nodes) = (Vec::new(), BTreeSet::new());
        for slice in slices {
            let (span, state): (_, &'a Slice) = (slice.span(), slice.state);
            for endpoint in &state.endpoints {
                let of_node: Spans;
                let (gone, down) = match downtimes.get(endpoint.pod.as_str()) {
                    Some(pod) if service.publishes_unready => (&pod.lost, &pod.not_running),
                    Some(pod) => (&pod.lost, &pod.not_ready),
                    None => {
                        of_node = lost.of(&endpoint.node).map(Loss::span).collect();
                        (&of_node, &of_node)
                    }
                };
                let (gone, up) = (gone.within(span), down.missing_in(span));
                if !gone.is_empty() {
                    lost_nodes.insert(endpoint.node.as_str());
                }
                if endpoint.ready {
                    listed.push(span);
                    ready.extend(up.iter());
                    on_lost_node.extend(gone.iter());
                } else if !service.headless {
                    // DNS answers for a headless Service hold only ready endpoints.
                    draining.extend(up.iter());
                }
            }
        }
        // kube-proxy uses terminating endpoints only while none is listed as ready.
        let fallback = Spans::union(draining).without(&Spans::union(listed));
        ready.extend(fallback.iter());
        Self {
            reachable: Spans::union(ready),
            on_lost_node: Spans::union(on_lost_node),
            lost_nodes,
        }
    }
}
