//! Observes which etcd members respond, and which is the leader.

use std::future::Future;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use regent_clients::etcd::MemberStatus;
use regent_model::name::NodeName;

use super::recorder::{Known, Recorder};
use crate::clock::Moment;
use crate::etcd::View;
use crate::observation::Occurrence;

/// Records `view` and every later change. Polls each member independently once per `pause`: a poll that waits for the
/// lost member reports a leader elected after 1.5 s only after 3.2 s.
pub(super) async fn watch<F>(
    mut view: View,
    pause: Duration,
    ask: impl Fn(NodeName) -> F,
    recorder: Recorder,
) where
    F: Future<Output = Option<MemberStatus>>,
{
    let clock = recorder.clock;
    let (mut answering, mut leading) = (Known::new(), Known::new());
    let mut note = |view: &View, since: Moment| {
        let at = clock.now();
        for (node, status) in &view.members {
            let (node, answers) = (node.to_string(), status.is_some());
            if answering.update(&node, &answers) {
                recorder.note(at, at.since(since), Occurrence::Member { node, answers });
            }
        }
        let (node, term) = (view.leader().map(ToString::to_string), view.term());
        // If no member responds, the leader is unknown.
        if term > 0 && leading.update("", &(node.clone(), term)) {
            recorder.note(at, at.since(since), Occurrence::Leader { node, term });
        }
    };
    let (ask, recorder) = (&ask, &recorder);
    let again = |node: NodeName, last: Moment| async move {
        let next = last.after(recorder.poll_interval(pause));
        tokio::time::sleep_until(clock.instant(next).into()).await;
        let polled_at = clock.now();
        (ask(node.clone()).await, node, last, polled_at)
    };

    let begun = clock.now();
    note(&view, begun);
    let mut polls = FuturesUnordered::new();
    for node in view.members.keys() {
        polls.push(again(node.clone(), begun));
    }
    while let Some((status, node, last, polled_at)) = polls.next().await {
        view.members.insert(node.clone(), status);
        note(&view, last);
        polls.push(again(node, polled_at));
    }
}

#[cfg(test)]
mod tests {
    use regent_model::event::Events;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::clock::Clock;

    #[tokio::test]
    async fn a_new_leader_is_told_while_the_lost_one_is_waited_for() {
        let status = |id, leader, term| MemberStatus {
            id,
            leader,
            term,
            ..MemberStatus::default()
        };
        let members = [("m1", 1), ("m2", 2)];
        let members = members.map(|(node, id)| (node.parse().unwrap(), Some(status(id, 1, 5))));
        let view = View {
            members: members.into(),
        };
        let answers = &Semaphore::new(0);
        let ask = |node: NodeName| async move {
            if node.as_str() == "m1" {
                return std::future::pending().await;
            }
            answers.add_permits(1);
            Some(status(2, 2, 6))
        };
        let recorder = Recorder::new(Clock::start(), Events::none());
        tokio::select! {
            () = watch(view, Duration::from_millis(10), ask, recorder.clone()) => {}
            _ = tokio::time::timeout(Duration::from_secs(30), answers.acquire_many(2)) => {}
        }
        let events = recorder
            .all()
            .into_iter()
            .map(|event| event.what.to_string());
        assert_eq!(
            events.collect::<Vec<_>>().join(", "),
            "member m1 responds, member m2 responds, m1 is the leader in term 5, m2 is the leader in term 6"
        );
    }
}
