//! Sabotage of the guarantees about data.

use super::*;
use crate::history::{Answer, Ask, How};

#[test]
fn data_that_is_not_as_etcd_promised() {
    // Acknowledged write deleted from etcd.
    fails_with("acknowledged writes lost: 1", |evidence| {
        let name = settled(&mut evidence.history, 40);
        let stored = evidence.history.stored.as_mut().unwrap();
        stored.retain(|stored| stored.name != name);
    });
    // etcd rolled back under living API servers.
    fails_with("acknowledged writes lost", |evidence| {
        let stored = evidence.history.stored.as_mut().unwrap();
        stored.retain(|stored| stored.version < 1400);
    });
    // etcd rolled back, and written to again.
    let reason = "writes whose resource version contradicts real-time order";
    fails_with(reason, |evidence| {
        for write in &mut evidence.history.writes {
            if let Fate::Acknowledged(version) = &mut write.fate
                && write.start > HEAL
            {
                *version -= 500;
            }
        }
    });
    // Acknowledged write altered in etcd.
    fails_with("acknowledged writes altered: 1", |evidence| {
        evidence.history.stored.as_mut().unwrap()[40].version += 5000;
    });
    // Rejected write stored.
    fails_with("rejected writes stored: 1", |evidence| {
        let name = settled(&mut evidence.history, 40);
        let mut writes = evidence.history.writes.iter_mut();
        let write = writes.find(|write| write.name == name).unwrap();
        write.fate = Fate::Rejected("http403".to_owned());
    });
    // Stale read.
    let reason = "linearizable reads that missed an acknowledged write: 1";
    fails_with(reason, |evidence| {
        for sample in requests(evidence, Probe::Read, after(HEAL, 0..40)) {
            sample.outcome = Outcome::Status(404);
        }
    });
    // One read answered by a member that is behind.
    fails_with("calls are not linearizable on register r-", |evidence| {
        let calls = evidence.history.calls.iter_mut();
        let mut late = calls.filter(|call| call.start > HEAL);
        let read = late.find(|call| call.ask == Ask::Read).unwrap();
        if let Answer::Holds(value) = &mut read.answer {
            *value -= 12;
        }
    });
    // The second page of a list is of a second before the first.
    let reason =
        "register lists that are not a consistent snapshot: 1 (client 0 at 43.100 s: revision 1861";
    fails_with(reason, |evidence| {
        let lists = &mut evidence.history.lists;
        lists[41].shown[1] = lists[40].shown[1].clone();
    });
    // A list of the newest state answered from a cache that is two seconds behind.
    let reason = "register lists that returned stale data: 1 (client 0 at 44.100 s: revision 1841";
    fails_with(reason, |evidence| {
        let lists = &mut evidence.history.lists;
        (lists[42].revision, lists[42].shown) = (lists[40].revision, lists[40].shown.clone());
    });
}

/// ROLLBACK
#[test]
fn a_rollback_is_found_behind_the_caches() {
    // etcd restored from an older snapshot, and the API servers' caches know everything.
    let reason = "keys in etcd that contradict the API's responses";
    fails_with(reason, |evidence| {
        for kept in &mut evidence.history.kept {
            kept.keys.retain(|_, version| *version < 1400);
        }
    });
    // One member behind.
    let reason = "keys on etcd member m3 that contradict the API's responses or the quorum";
    fails_with(reason, |evidence| {
        evidence.history.kept[3]
            .keys
            .retain(|_, version| *version < 2200);
    });
    // One member has another revision of one write.
    let reason =
        "keys on etcd member m2 that contradict the API's responses or the quorum: 1 (w-000500)";
    fails_with(reason, |evidence| {
        *evidence.history.kept[2].keys.get_mut("w-000500").unwrap() += 1;
    });
    // One member has what the others have not.
    let reason =
        "keys on etcd member m1 that contradict the API's responses or the quorum: 1 (w-999999)";
    fails_with(reason, |evidence| {
        let keys = &mut evidence.history.kept[1].keys;
        keys.insert("w-999999".to_owned(), 8000);
    });
    // A member could not be read.
    fails_with("m3's etcd member could not be read", |evidence| {
        let why = "m3's etcd member could not be read".to_owned();
        evidence.run.trouble.push(why);
    });
    // etcd was not read.
    fails_with("etcd was not read directly", |evidence| {
        evidence.history.kept.clear();
    });
}

fn stored_unacknowledged(history: &crate::History) -> String {
    let stored = history.stored.as_ref().unwrap();
    let open = history.writes.iter().find(|write| {
        matches!(write.fate, Fate::Indeterminate(_))
            && stored.iter().any(|stored| stored.name == write.name)
    });
    open.unwrap().name.clone()
}

/// WATCH
#[test]
fn a_watch_must_deliver_each_write_once_and_in_order() {
    // Event dropped.
    let reason = "stored writes that the watch never delivered: 1";
    fails_with(reason, |evidence| {
        drop(evidence.history.deliveries.remove(200));
    });
    // Event of an unacknowledged write dropped.
    fails_with(reason, |evidence| {
        let history = &mut evidence.history;
        let name = stored_unacknowledged(history);
        history.deliveries.retain(|delivery| delivery.name != name);
    });
    // An unacknowledged write was delivered, and is gone from etcd.
    let reason = "writes that the watch delivered but that were then lost: 1";
    fails_with(reason, |evidence| {
        let history = &mut evidence.history;
        let name = stored_unacknowledged(history);
        let stored = history.stored.as_mut().unwrap();
        stored.retain(|stored| stored.name != name);
        for kept in &mut history.kept {
            kept.keys.remove(&name);
        }
    });
    // Event doubled.
    let reason = "writes that the watch delivered more than once: 1";
    fails_with(reason, |evidence| {
        let again = evidence.history.deliveries[200].clone();
        evidence.history.deliveries.insert(201, again);
    });
    // Events reordered.
    let reason = "writes that the watch delivered out of order: 1";
    fails_with(reason, |evidence| {
        evidence.history.deliveries.swap(200, 203);
    });
    // Event of another content.
    let reason = "writes that the watch delivered with the wrong content or version: 1";
    fails_with(reason, |evidence| {
        let delivery: &mut Delivery = &mut evidence.history.deliveries[200];
        delivery.content.push('!');
    });
    // The watch lost its place.
    let reason = "the watch expired (410 Gone); writes that arrived only through a new list: 1";
    fails_with(reason, |evidence| {
        evidence.history.deliveries[200].how = How::Relisted;
    });
}
