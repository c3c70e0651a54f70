//! Adds the client-go probe to the fixture's good run, in which m2 loses power after 10 s and starts again 30 s later.

use super::{Event, Record, What};
use crate::clock::Moment;
use crate::evidence::Evidence;
use crate::fixture::{FAULT, evidence};
use crate::history::Fate;

pub(crate) const S: u64 = 1_000_000;

/// The informer on m2 reconnects to m1.
pub(crate) const RECONNECTED: Moment = Moment(43 * S);

/// The standby on m3 takes over from the leader on m2.
pub(crate) const ELECTED: Moment = Moment(26 * S);

/// The good run with three controllers, whose informers get each write 2 ms after its response.
pub(crate) fn with_client_go() -> Evidence {
    let mut evidence = evidence();
    let until = Moment(evidence.run.phases.end.0 + S);
    let mut events = Vec::new();
    for (own, next) in [("m1", "m2"), ("m2", "m3"), ("m3", "m1")] {
        let mut add = |at, what| {
            let controller = own.parse().unwrap();
            events.push(Event {
                at,
                controller,
                what,
            });
        };
        let connect = |replica, server: &str| What::Connect {
            replica,
            server: server.parse().ok(),
        };
        add(Moment(0), connect(0, own));
        add(Moment(0), connect(1, next));
        let is_lost = |at: Moment, back: Moment| own == "m2" && (FAULT..back).contains(&at);
        if own == "m2" {
            add(RECONNECTED, connect(0, "m1"));
        }
        for write in &evidence.history.writes {
            let at = Moment(write.end.0 + 2_000);
            let at = if is_lost(at, RECONNECTED) {
                RECONNECTED
            } else {
                at
            };
            if let Fate::Acknowledged(version) = write.fate {
                add(at, What::Seen { version });
            }
        }
        for at in (0..until.0).step_by(2_000_000).map(Moment) {
            let replica = u32::from(own == "m2" && at >= ELECTED);
            if !is_lost(at, ELECTED) {
                add(at, What::Renew { replica });
            }
        }
    }
    events.sort_by_key(|event| event.at);
    let probe = Record::Probe {
        node: "w1".parse().unwrap(),
        controllers: ["m1", "m2", "m3"].map(|it| it.parse().unwrap()).to_vec(),
        until,
        clock_error_us: 3_000,
    };
    let events = events.into_iter().map(Record::Event);
    evidence.optional.client_go = std::iter::once(probe).chain(events).collect();
    evidence
}

/// Changes the events of one controller, and removes those for which `change` returns false.
pub(crate) fn edit(evidence: &mut Evidence, controller: &str, change: impl Fn(&mut Event) -> bool) {
    let records = &mut evidence.optional.client_go;
    records.retain_mut(|record| match record {
        Record::Event(event) if event.controller.as_str() == controller => change(event),
        _ => true,
    });
    records.sort_by_key(|record| record.event().map(|event| event.at));
}

/// Delays the deliveries of one informer from `from` until `to`.
pub(crate) fn stall(evidence: &mut Evidence, controller: &str, from: u64, to: u64) {
    edit(evidence, controller, |event| {
        if matches!(event.what, What::Seen { .. }) && (from..to).contains(&event.at.0) {
            event.at = Moment(to);
        }
        true
    });
}
