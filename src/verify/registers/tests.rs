use super::*;
use crate::history::{Covered, Delivery, Fate, How, Interruption, Listing, Stored, Write};

/// Builds calls to one register from their start, end, request and response.
fn calls(table: &[(u64, u64, Ask, Answer)]) -> Vec<Call> {
    let call = |(start, end, ask, answer): &(u64, u64, Ask, Answer)| Call {
        register: "r-0".to_owned(),
        client: 0,
        start: Moment(*start),
        end: Moment(*end),
        ask: *ask,
        answer: answer.clone(),
    };
    table.iter().map(call).collect()
}

fn judged(table: &[(u64, u64, Ask, Answer)]) -> RegistersReport {
    registers(&History {
        calls: calls(table),
        ..History::default()
    })
}

#[track_caller]
fn assert_sound(table: &[(u64, u64, Ask, Answer)]) {
    let report = judged(table);
    assert!(report.is_sound(), "{report:?}");
}

#[track_caller]
fn assert_unsound(table: &[(u64, u64, Ask, Answer)]) {
    assert!(!judged(table).is_sound());
}

fn open() -> Answer {
    Answer::Indeterminate("timeout".to_owned())
}

/// Minutes without a quorum leave many indeterminate calls, and each may have taken effect at any later time.
#[test]
fn many_indeterminate_calls_stay_decidable() {
    let mut history = vec![(0, 1, Ask::Create(1), Answer::Done)];
    for turn in 0..60 {
        history.push((10 + turn, 11 + turn, Ask::Write(100 + turn), open()));
    }
    for turn in 0..200 {
        let at = 100 + 10 * turn;
        history.push((at, at + 1, Ask::Write(1000 + turn), Answer::Done));
        history.push((at + 2, at + 3, Ask::Read, Answer::Holds(1000 + turn)));
    }
    assert_sound(&history);
}

/// Indeterminate deletions have no value by which to rule them out. Rounds of three concurrent calls leave the order
/// open.
#[test]
fn many_indeterminate_deletions_stay_decidable() {
    let mut history = vec![(0, 1, Ask::Create(1), Answer::Done)];
    history.extend((0..100).map(|turn| (10 + turn, 11 + turn, Ask::Delete, open())));
    for turn in 0..20 {
        let (at, value) = (200 + 10 * turn, 100 + 10 * turn);
        history.extend([
            (at, at + 5, Ask::Write(value), Answer::Done),
            (at, at + 5, Ask::Write(value + 1), Answer::Done),
            (at, at + 5, Ask::Create(value + 2), Answer::Conflict),
            (at + 6, at + 7, Ask::Read, Answer::Holds(value)),
        ]);
    }
    assert_sound(&history);
}

#[test]
fn answers_that_have_an_order() {
    // A read during a write may see either value.
    assert_sound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 9, Ask::Write(2), Answer::Done),
        (3, 4, Ask::Read, Answer::Holds(1)),
        (5, 6, Ask::Read, Answer::Holds(2)),
    ]);
    // What was never answered may come true late, or never.
    assert_sound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Write(2), open()),
        (4, 5, Ask::Write(3), open()),
        (6, 7, Ask::Read, Answer::Holds(1)),
        (8, 9, Ask::Read, Answer::Holds(3)),
    ]);
    // So may what was deleted, which a client saw.
    assert_sound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Delete, open()),
        (4, 5, Ask::Read, Answer::Holds(1)),
        (6, 7, Ask::Read, Answer::Absent),
    ]);
    // A repeated request conflicts with itself.
    assert_sound(&[
        (0, 1, Ask::Create(1), Answer::Conflict),
        (2, 3, Ask::Swap { from: 1, to: 2 }, Answer::Conflict),
        (4, 5, Ask::Read, Answer::Holds(2)),
        (6, 7, Ask::Delete, Answer::Absent),
        (8, 9, Ask::Read, Answer::Absent),
    ]);
    // A call that was refused did nothing.
    assert_sound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Write(2), Answer::Rejected("http429".to_owned())),
        (4, 5, Ask::Read, Answer::Holds(1)),
    ]);
}

#[test]
fn answers_without_an_order() {
    // A write is gone again.
    assert_unsound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Write(2), Answer::Done),
        (4, 5, Ask::Read, Answer::Holds(1)),
    ]);
    // Two swaps of the same value.
    assert_unsound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 5, Ask::Swap { from: 1, to: 2 }, Answer::Done),
        (2, 5, Ask::Swap { from: 1, to: 3 }, Answer::Done),
    ]);
    // A deleted object is there.
    assert_unsound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Delete, Answer::Done),
        (4, 5, Ask::Read, Answer::Holds(1)),
    ]);
    // What was refused is there.
    assert_unsound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Write(2), Answer::Rejected("http403".to_owned())),
        (4, 5, Ask::Read, Answer::Holds(2)),
    ]);
    // A value that was never written.
    assert_unsound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Read, Answer::Holds(u64::MAX)),
    ]);
    // Made twice.
    assert_unsound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Create(2), Answer::Done),
    ]);
    // Written, and yet not there.
    assert_unsound(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (2, 3, Ask::Write(2), Answer::Absent),
    ]);
}

/// One read in a long history is stale. Two calls are enough to show the contradiction.
#[test]
fn a_contradiction_is_told_in_few_calls() {
    let turns = 1..=200_u64;
    let sound = turns.flat_map(|turn| {
        let at = turn * 10;
        let change = if turn == 1 {
            Ask::Create(1)
        } else {
            Ask::Write(turn)
        };
        [
            (at, at + 2, change, Answer::Done),
            (at + 3, at + 5, Ask::Read, Answer::Holds(turn)),
            (at + 3, at + 4, Ask::Create(1000 + turn), Answer::Conflict),
        ]
    });
    let mut history: Vec<_> = sound.collect();
    history.insert(60, (150, 151, Ask::Delete, open()));
    history.insert(60, (150, 151, Ask::Read, open()));
    history.push((1503, 1504, Ask::Read, Answer::Holds(150)));
    history.push((1503, 1504, Ask::Read, Answer::Holds(150)));
    let report = judged(&history);
    assert!(report.is_sound());
    assert_eq!((report.calls, report.indeterminate), (604, 2));
    let read = history.iter_mut().find(|call| call.3 == Answer::Holds(150));
    read.unwrap().3 = Answer::Holds(149);
    let report = judged(&history);
    let listed: Vec<_> = report.contradictions["r-0"]
        .iter()
        .map(|call| (call.ask, call.answer.clone()))
        .collect();
    assert_eq!(
        listed,
        [
            (Ask::Read, Answer::Holds(149)),
            (Ask::Read, Answer::Holds(150)),
        ]
    );
}

/// Of three concurrent calls, only the one that a later response contradicts remains.
#[test]
fn unobserved_calls_are_left_out() {
    let report = judged(&[
        (0, 1, Ask::Create(1), Answer::Done),
        (10, 19, Ask::Write(2), Answer::Done),
        (11, 19, Ask::Swap { from: 2, to: 3 }, Answer::Done),
        (12, 19, Ask::Read, Answer::Holds(3)),
        (20, 21, Ask::Read, Answer::Holds(1)),
    ]);
    let listed = report.contradictions["r-0"].iter().map(|call| call.ask);
    assert_eq!(listed.collect::<Vec<_>>(), [Ask::Write(2), Ask::Read]);
}

/// A history may be cut only where no completed call is in flight. Otherwise the removed part could have happened after
/// the rest.
#[test]
fn a_history_is_quiet_between_its_calls() {
    let calls = calls(&[
        (1, 5, Ask::Read, Answer::Absent),
        (3, 9, Ask::Read, Answer::Absent),
        (4, 90, Ask::Delete, open()),
    ]);
    let moments = (0..12).filter(|moment| quiet(&calls, Moment(*moment)));
    assert_eq!(moments.collect::<Vec<_>>(), [0, 1, 10, 11]);
}

/// Two registers as a watch saw them up to revision 40: `r-0` created at 10, written at 20 and deleted at 30; `r-1`
/// created at 15.
fn watched() -> History {
    let delivery = |at, how, name: &str, version, content: &str| Delivery {
        watch: "m1".to_owned(),
        at: Moment(at),
        how,
        name: name.to_owned(),
        version,
        content: content.to_owned(),
    };
    History {
        covered: vec![Covered {
            server: "m1".to_owned(),
            kept: 6,
            watched: true,
        }],
        deliveries: vec![
            delivery(100, How::Added, "r-0", 10, "a"),
            delivery(150, How::Added, "r-1", 15, "x"),
            delivery(200, How::Modified, "r-0", 20, "b"),
            delivery(300, How::Deleted, "r-0", 30, "b"),
            delivery(400, How::Added, "w-000001", 40, "w"),
        ],
        ..History::default()
    }
}

fn listing(revision: u64, shown: &[(&str, u64, &str)]) -> Listing {
    let shown = shown.iter().map(|(name, version, content)| Stored {
        name: (*name).to_owned(),
        version: *version,
        content: (*content).to_owned(),
    });
    Listing {
        client: 1,
        start: Moment(250),
        end: Moment(260),
        newest: true,
        revision,
        shown: shown.collect(),
    }
}

#[test]
fn a_list_shows_one_moment() {
    let (a, b, x) = (("r-0", 10, "a"), ("r-0", 20, "b"), ("r-1", 15, "x"));
    for (revision, shown, right) in [
        (12, vec![a], true),
        (25, vec![b, x], true),
        (30, vec![x], true),
        // A register is too old, too new, or deleted too early or too late.
        (25, vec![a, x], false),
        (12, vec![a, x], false),
        (25, vec![x], false),
        (30, vec![b, x], false),
        // No client wrote this value.
        (25, vec![("r-0", 20, "c"), x], false),
        (25, vec![("r-0", 22, "c"), x], false),
        // Changes after the watch's last event are allowed, but contradictions are not.
        (50, vec![("r-0", 45, "c")], true),
        (50, vec![("r-0", 55, "c"), x], false),
        (50, vec![b, x], false),
    ] {
        let mut history = watched();
        history.lists = vec![listing(revision, &shown)];
        let found = lists::inconsistent_lists(&history, &BTreeSet::from(["r-0", "r-1"]));
        assert_eq!(found.is_empty(), right, "{found:?}");
    }
    // A watch that reconnected may have missed a deletion.
    let mut history = watched();
    history.interruptions = vec![Interruption {
        watch: "m1".to_owned(),
        at: Moment(160),
        resumed: Some(Moment(170)),
        from: 15,
        why: "closed".to_owned(),
    }];
    history.lists = vec![listing(25, &[x])];
    let found = lists::inconsistent_lists(&history, &BTreeSet::from(["r-0", "r-1"]));
    assert_eq!(found, [""; 0]);
}

/// The list starts after a watch delivered revision 20.
#[test]
fn a_list_of_the_newest_state_is_no_older_than_what_was_known() {
    for (revision, newest, right) in [(20, true, true), (19, true, false), (19, false, true)] {
        let mut history = watched();
        history.lists = vec![Listing {
            newest,
            ..listing(revision, &[])
        }];
        let found = lists::stale_lists(&history);
        assert_eq!(found.is_empty(), right, "{found:?}");
    }
    // An earlier list and an acknowledged write also count as known revisions.
    let mut history = watched();
    let earlier = Listing {
        start: Moment(210),
        end: Moment(220),
        ..listing(24, &[])
    };
    history.lists = vec![earlier, listing(23, &[])];
    assert_eq!(
        lists::stale_lists(&history),
        ["client 1 at 0.000 s: revision 23"]
    );
    history.lists.remove(0);
    assert_eq!(lists::stale_lists(&history), [""; 0]);
    history.writes = vec![Write {
        name: "w-000000".to_owned(),
        content: "w".to_owned(),
        start: Moment(230),
        end: Moment(240),
        fate: Fate::Acknowledged(24),
    }];
    assert_eq!(lists::stale_lists(&history).len(), 1);
}
