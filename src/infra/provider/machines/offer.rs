//! An image that several machines lack goes to one of them, and the others fetch it there: a slow way to them carries it once.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use crate::name::NodeName;
use crate::sha256::Sha256;

/// A packed image that a machine hands out to whoever connects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Offer {
    /// The node that the machine is for.
    pub(super) by: NodeName,
    /// Where it listens.
    pub(super) address: Ipv4Addr,
    /// How long the image is. Nobody takes more.
    pub(super) bytes: u64,
    /// Nobody unpacks what has another one.
    pub(super) sha256: Sha256,
}

/// What is offered now, by the name of the image.
#[derive(Debug, Default)]
pub(super) struct Offers {
    states: Mutex<BTreeMap<String, State>>,
    changed: Condvar,
}

#[derive(Debug)]
enum State {
    /// It is on its way to who will offer it.
    Coming,
    /// So many fetch it.
    Open(Offer, usize),
}

/// The two ways by which a machine comes by an image.
pub(super) trait ImageReceiver {
    /// Why it has not.
    type Error;

    /// Has it sent, and offers it.
    fn offer(&self) -> Result<Offer, Self::Error>;

    /// Unpacks what it offers.
    fn unpack(&self) -> Result<(), Self::Error>;

    /// Offers nothing any more, and keeps nothing that is packed.
    fn withdraw(&self) -> Result<(), Self::Error>;

    /// Fetches it from another one, and unpacks it.
    fn fetch(&self, offer: &Offer) -> Result<(), Self::Error>;
}

impl Offers {
    /// Has a machine come by an image. The first offers it until it has unpacked it and nobody fetches any more; whoever comes meanwhile waits for
    /// that offer, and takes the first one's place if it comes to nothing. Blocks.
    pub(super) fn take<T: ImageReceiver>(&self, image: &str, receiver: &T) -> Result<(), T::Error> {
        let mut states = self.wait_while(image, |state| matches!(state, State::Coming));
        if let Some(State::Open(offer, fetching)) = states.get_mut(image) {
            *fetching += 1;
            let offer = offer.clone();
            drop(states);
            let fetched = receiver.fetch(&offer);
            if let Some(State::Open(_, fetching)) = self.states().get_mut(image) {
                *fetching -= 1;
            }
            self.changed.notify_all();
            return fetched;
        }
        states.insert(image.to_owned(), State::Coming);
        drop(states);
        let unpacked = receiver.offer().and_then(|offer| {
            let open = State::Open(offer, 0);
            self.states().insert(image.to_owned(), open);
            self.changed.notify_all();
            receiver.unpack()
        });
        let is_fetched = |state: &State| matches!(state, State::Open(_, 1..));
        self.wait_while(image, is_fetched).remove(image);
        self.changed.notify_all();
        unpacked.and(receiver.withdraw())
    }

    fn states(&self) -> MutexGuard<'_, BTreeMap<String, State>> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All states, as soon as that of an image is not so.
    fn wait_while(
        &self,
        image: &str,
        is_so: fn(&State) -> bool,
    ) -> MutexGuard<'_, BTreeMap<String, State>> {
        let states = self
            .changed
            .wait_while(self.states(), |states| states.get(image).is_some_and(is_so));
        states.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    /// Tells what it does, and meets another one where that is planned.
    struct FakeReceiver<'a> {
        node: &'static str,
        all: &'a Mutex<Vec<String>>,
        meets: (&'static str, &'a Barrier),
        fails: bool,
    }

    impl FakeReceiver<'_> {
        fn does(&self, what: &str) -> Result<(), ()> {
            if what.starts_with(self.meets.0) {
                self.meets.1.wait();
            }
            self.all
                .lock()
                .unwrap()
                .push(format!("{} {what}", self.node));
            if self.fails { Err(()) } else { Ok(()) }
        }
    }

    impl ImageReceiver for FakeReceiver<'_> {
        type Error = ();

        fn offer(&self) -> Result<Offer, ()> {
            self.does("offers").map(|()| Offer {
                by: self.node.parse().unwrap(),
                address: Ipv4Addr::LOCALHOST,
                bytes: 0,
                sha256: Sha256::of(b""),
            })
        }

        fn unpack(&self) -> Result<(), ()> {
            self.does("unpacks")
        }

        fn withdraw(&self) -> Result<(), ()> {
            self.does("withdraws")
        }

        fn fetch(&self, offer: &Offer) -> Result<(), ()> {
            self.does(&format!("fetches from {}", offer.by))
        }
    }

    #[test]
    fn an_offer_lasts_until_all_have_fetched() {
        let (offers, all, both) = (Offers::default(), Mutex::default(), Barrier::new(2));
        let told = |node, what| FakeReceiver {
            node,
            all: &all,
            meets: (what, &both),
            fails: false,
        };
        thread::scope(|scope| {
            scope.spawn(|| offers.take("root", &told("m1", "unpacks")).unwrap());
            while all.lock().unwrap().is_empty() {
                thread::yield_now();
            }
            offers.take("root", &told("m2", "fetches")).unwrap();
        });
        let mut all = all.into_inner().unwrap();
        all.retain(|one| one != "m1 unpacks");
        assert_eq!(all, ["m1 offers", "m2 fetches from m1", "m1 withdraws"]);
    }

    #[test]
    fn who_cannot_offer_keeps_nobody_waiting() {
        let (offers, all, alone) = (Offers::default(), Mutex::default(), Barrier::new(1));
        for (node, fails) in [("m1", true), ("m2", false)] {
            let told = FakeReceiver {
                node,
                all: &all,
                meets: ("", &alone),
                fails,
            };
            assert_eq!(offers.take("root", &told).is_err(), fails);
        }
        let all = all.into_inner().unwrap().join(", ");
        assert_eq!(
            all,
            "m1 offers, m1 withdraws, m2 offers, m2 unpacks, m2 withdraws"
        );
    }
}
