//! Synthetic recordings of workloads, on the time axis of the good run: m2 is without power from 10 s to 40 s.

use super::line::{Container, Endpoint, Kind, Lease, Line, Phase, Pod, Service, Slice, State};
use crate::clock::Moment;
use crate::evidence::Evidence;
use crate::fixture::evidence;

pub(super) fn at(second: u64) -> Moment {
    Moment(second * 1_000_000)
}

pub(super) fn line(second: u64, name: &str, state: State) -> Line {
    let (at, name) = (at(second), name.to_owned());
    Line { at, name, state }
}

/// A Ready pod of `Deployment/shop`, whose container has run since before the fault.
pub(super) fn pod(uid: &str, node: &str) -> Pod {
    Pod {
        uid: uid.to_owned(),
        node: node.to_owned(),
        owner: "Deployment/shop".to_owned(),
        phase: Phase::Running,
        ready: true,
        started: Some("before".to_owned()),
        ..Pod::default()
    }
}

/// The pod after its container's `restarts`-th restart.
pub(super) fn restarted(pod: Pod, restarts: u32, reason: &str, exit_code: i32) -> Pod {
    Pod {
        started: Some(format!("restart {restarts}")),
        restarted: vec![Container {
            name: "app".to_owned(),
            init: false,
            restarts,
            reason: Some(reason.to_owned()),
            exit_code: Some(exit_code),
        }],
        ..pod
    }
}

/// The EndpointSlice of `default/shop`. Each endpoint is a pod, its node, and whether it is ready or only serving.
pub(super) fn slice(second: u64, endpoints: &[(&str, &str, bool)]) -> Line {
    let endpoints = endpoints.iter().map(|&(pod, node, ready)| Endpoint {
        pod: pod.to_owned(),
        node: node.to_owned(),
        ready,
    });
    let slice = Slice {
        service: "shop".to_owned(),
        endpoints: endpoints.collect(),
    };
    line(second, "default/shop-x1", State::Slice(slice))
}

/// A series of renewals of the 15 s Lease `default/leader`.
pub(super) fn lease(from: u64, to: u64, holder: &str) -> Line {
    let lease = Lease {
        holder: holder.to_owned(),
        duration_s: 15,
        renewed: Some(at(to)),
    };
    line(from, "default/leader", State::Lease(lease))
}

/// The good run with the Service `default/shop` and these lines. The recording ends at 70 s.
pub(super) fn run_with(lines: Vec<Line>) -> Evidence {
    let mut all = vec![line(0, "default/shop", State::Service(Service::default()))];
    all.extend(lines);
    all.extend(Kind::ALL.map(|kind| line(0, "", State::Listed(kind))));
    all.push(line(70, "", State::End));
    all.sort_by_key(|line| line.at);
    let mut evidence = evidence();
    evidence.optional.workloads = all;
    evidence
}

/// The Service's only pod is on m2. The API lists it as ready throughout, and its container is back at 50 s.
pub(super) fn single_replica() -> Vec<Line> {
    let back = restarted(pod("a", "m2"), 1, "Unknown", 255);
    vec![
        line(0, "default/a", State::Pod(pod("a", "m2"))),
        slice(0, &[("default/a", "m2", true)]),
        line(50, "default/a", State::Pod(back)),
    ]
}

/// A run in which `default/shop` is out for 40 s, `default/leader` is unheld for 2 s, and a container on w1 runs out of
/// memory twice. `budgets` are the keys of that section of `cluster.yaml`.
pub(crate) fn affected(budgets: &str) -> Evidence {
    let mut lines = single_replica();
    let killed = restarted(pod("b", "w1"), 2, "OOMKilled", 137);
    lines.extend([
        lease(0, 9, "a"),
        lease(26, 69, "b"),
        line(0, "default/b", State::Pod(pod("b", "w1"))),
        line(20, "default/b", State::Pod(killed)),
    ]);
    with_budgets(budgets, lines)
}

/// A run in which the watch of EndpointSlices is broken from 15 s to 35 s, and then shows `default/shop` without an
/// endpoint for a second.
pub(crate) fn out_unobserved(budgets: &str) -> Evidence {
    let lines = vec![
        line(0, "default/a", State::Pod(pod("a", "w1"))),
        slice(0, &[("default/a", "w1", true)]),
        gap(Kind::EndpointSlices, 15, 35),
        slice(35, &[]),
        slice(36, &[("default/a", "w1", true)]),
    ];
    with_budgets(budgets, lines)
}

/// The Service's only pod is on m2, and is evicted at 35 s.
fn eviction() -> Vec<Line> {
    vec![
        line(0, "default/a", State::Pod(pod("a", "m2"))),
        slice(0, &[("default/a", "m2", true)]),
        slice(30, &[]),
        line(35, "default/a", State::Deleted(Kind::Pods)),
    ]
}

/// A run in which nothing replaces the Service's evicted pod.
pub(crate) fn evicted() -> Evidence {
    run_with(eviction())
}

/// A run in which a pod on w1 takes over the Service after 10 s.
pub(crate) fn replaced() -> Evidence {
    let mut lines = eviction();
    lines.retain(|line| line.at != at(30));
    lines.push(line(20, "default/b", State::Pod(pod("b", "w1"))));
    lines.push(slice(20, &[("default/b", "w1", true)]));
    run_with(lines)
}

/// A run in which the Service's only pod, on w1, belongs to `owner` and exits with 0 after 20 s.
pub(crate) fn completed(owner: &str) -> Evidence {
    let running = Pod {
        owner: owner.to_owned(),
        ..pod("a", "w1")
    };
    let ended = Pod {
        phase: Phase::Succeeded,
        ready: false,
        ..running.clone()
    };
    run_with(vec![
        line(0, "default/a", State::Pod(running)),
        slice(0, &[("default/a", "w1", true)]),
        line(30, "default/a", State::Pod(ended)),
        slice(30, &[]),
    ])
}

/// Like [`evicted`], for a pod that is in no Service.
pub(crate) fn bare_pod() -> Evidence {
    let mut lines = eviction();
    lines.retain(|line| line.name == "default/a");
    run_with(lines)
}

/// A run in which nobody takes over `default/leader`.
pub(crate) fn abandoned_lease() -> Evidence {
    run_with(vec![lease(0, 9, "a")])
}

/// Breaks the watch of EndpointSlices for the 5 s in which it notices the loss of its API server.
pub(crate) fn lose_api_server(evidence: &mut Evidence) {
    let gap = gap(Kind::EndpointSlices, 9, 14);
    evidence.optional.workloads.push(gap);
}

fn gap(kind: Kind, from: u64, to: u64) -> Line {
    let from = at(from);
    line(to, "", State::Gap { kind, from })
}

fn with_budgets(budgets: &str, lines: Vec<Line>) -> Evidence {
    let text = format!("apiVersion: regent/v1\nname: demo\nbudgets: {{{budgets}}}\n");
    let machine = regent_model::config::Machine::default();
    let loaded = regent_model::config::load(&text, "cluster.yaml", &machine);
    let mut evidence = run_with(lines);
    evidence.run.workload_budgets = super::WorkloadBudgets::of(&loaded.unwrap().spec.budgets);
    evidence
}

/// Removes the lines from this second on, except the recording's end.
pub(crate) fn forget_from(evidence: &mut Evidence, second: u64) {
    let lines = &mut evidence.optional.workloads;
    lines.retain(|line| line.at < at(second) || line.state == State::End);
}

/// Makes the API refuse the watch of EndpointSlices.
pub(crate) fn refuse_slices(evidence: &mut Evidence) {
    let (kind, why) = (Kind::EndpointSlices, "forbidden".to_owned());
    let refusal = line(70, "", State::Unreadable { kind, why });
    evidence.optional.workloads.push(refusal);
}

/// Breaks the watch of pods from this second to the end.
pub(crate) fn lose_api(evidence: &mut Evidence, second: u64) {
    let gap = gap(Kind::Pods, second, 70);
    evidence.optional.workloads.push(gap);
}

/// Replaces every occurrence of a text in the recording.
pub(crate) fn rename(evidence: &mut Evidence, from: &str, to: &str) {
    let json = serde_json::to_string(&evidence.optional.workloads).unwrap();
    let quoted = serde_json::to_string(to).unwrap();
    let json = json.replace(from, &quoted[1..quoted.len() - 1]);
    evidence.optional.workloads = serde_json::from_str(&json).unwrap();
}
