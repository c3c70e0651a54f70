//! Distributes images: one server receives an image and the others fetch it from there, so it crosses a slow link only
//! once.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use regent_model::name::NodeName;
use regent_model::sha256::Sha256;

/// How long an offer waits for an expected server, which may be installing packages. A later one gets its own upload.
const LATEST: Duration = Duration::from_secs(120);

/// A compressed image that a server serves to any client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Offer {
    /// The offering server's node.
    pub(super) by: NodeName,
    /// The address that it listens on.
    pub(super) address: Ipv4Addr,
    /// The image's size. Receivers read no more than this.
    pub(super) bytes: u64,
    /// The image's hash. Receivers unpack nothing that differs.
    pub(super) sha256: Sha256,
}

/// The current offers, by image name.
#[derive(Debug, Default)]
pub(super) struct Offers {
    states: Mutex<BTreeMap<String, State>>,
    changed: Condvar,
    /// The number of servers that will still ask for each image, by a name that all its formats share.
    expected: Mutex<BTreeMap<String, usize>>,
    arrived: Condvar,
}

/// A server's notice that it will ask for an image. An offer of that image stays open until the notice is dropped. All
/// servers must ask for their images in the same order.
#[derive(Debug)]
pub(super) struct Expectation<'a> {
    offers: &'a Offers,
    name: String,
}

impl Drop for Expectation<'_> {
    fn drop(&mut self) {
        if let Some(count) = self.offers.expected().get_mut(&self.name) {
            *count -= 1;
        }
        self.offers.arrived.notify_all();
    }
}

#[derive(Debug)]
enum State {
    /// The image is being sent to the server that will offer it.
    Coming,
    /// The offer, and the number of servers that are fetching it.
    Open(Offer, usize),
}

/// A server that can receive an image, from regent or from another server.
pub(super) trait ImageReceiver {
    /// Why a transfer failed.
    type Error;

    /// Receives the image from regent, and offers it.
    fn offer(&self) -> Result<Offer, Self::Error>;

    /// Unpacks the offered image.
    fn unpack(&self) -> Result<(), Self::Error>;

    /// Ends the offer, and removes the compressed file.
    fn withdraw(&self) -> Result<(), Self::Error>;

    /// Fetches the image from another server, and unpacks it.
    fn fetch(&self, offer: &Offer) -> Result<(), Self::Error>;
}

impl Offers {
    /// Gets an image onto a server. The first server offers it until it has unpacked it and all fetches are done. Later
    /// ones wait for that offer, and take over if it fails. Blocks.
    pub(super) fn take<T: ImageReceiver>(
        &self,
        image: &str,
        receiver: &T,
        expectation: Option<Expectation<'_>>,
    ) -> Result<(), T::Error> {
        let mut states = self.wait_while(image, |state| matches!(state, State::Coming));
        if let Some(State::Open(offer, fetching)) = states.get_mut(image) {
            *fetching += 1;
            let offer = offer.clone();
            drop(states);
            drop(expectation);
            let fetched = receiver.fetch(&offer);
            if let Some(State::Open(_, fetching)) = self.states().get_mut(image) {
                *fetching -= 1;
            }
            self.changed.notify_all();
            return fetched;
        }
        states.insert(image.to_owned(), State::Coming);
        drop(states);
        let name = expectation.map(|own| own.name.clone());
        let unpacked = receiver.offer().and_then(|offer| {
            let open = State::Open(offer, 0);
            self.states().insert(image.to_owned(), open);
            self.changed.notify_all();
            receiver.unpack()?;
            let is_expected = |all: &mut BTreeMap<String, usize>| {
                let count = name.as_ref().and_then(|name| all.get(name));
                count.is_some_and(|count| *count > 0)
            };
            drop(
                self.arrived
                    .wait_timeout_while(self.expected(), LATEST, is_expected),
            );
            Ok(())
        });
        let is_fetched = |state: &State| matches!(state, State::Open(_, 1..));
        self.wait_while(image, is_fetched).remove(image);
        self.changed.notify_all();
        unpacked.and(receiver.withdraw())
    }

    /// Gives notice that a server will ask for the image `name`.
    pub(super) fn expect(&self, name: String) -> Expectation<'_> {
        *self.expected().entry(name.clone()).or_default() += 1;
        Expectation { offers: self, name }
    }

    fn expected(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn states(&self) -> MutexGuard<'_, BTreeMap<String, State>> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits while an image's state matches, and then returns all states.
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

    /// Records its calls, and waits at a barrier in the chosen one.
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
        let fake = |node, what| FakeReceiver {
            node,
            all: &all,
            meets: (what, &both),
            fails: false,
        };
        thread::scope(|scope| {
            scope.spawn(|| offers.take("root", &fake("m1", "unpacks"), None).unwrap());
            while all.lock().unwrap().is_empty() {
                thread::yield_now();
            }
            offers.take("root", &fake("m2", "fetches"), None).unwrap();
        });
        let mut all = all.into_inner().unwrap();
        all.retain(|one| one != "m1 unpacks");
        assert_eq!(all, ["m1 offers", "m2 fetches from m1", "m1 withdraws"]);
    }

    /// Otherwise an image would cross the link to the servers again for each server that is a moment late.
    #[test]
    fn an_offer_waits_for_an_expected_server() {
        let (offers, all, alone) = (Offers::default(), Mutex::default(), Barrier::new(1));
        let fake = |node| FakeReceiver {
            node,
            all: &all,
            meets: ("", &alone),
            fails: false,
        };
        let [first, late, without] = [(); 3].map(|()| offers.expect("part".to_owned()));
        thread::scope(|scope| {
            scope.spawn(|| offers.take("part.zst", &fake("m1"), Some(first)).unwrap());
            while all.lock().unwrap().len() < 2 {
                thread::yield_now();
            }
            thread::sleep(Duration::from_millis(50));
            drop(without);
            offers.take("part.zst", &fake("m2"), Some(late)).unwrap();
        });
        let all = all.into_inner().unwrap().join(", ");
        assert_eq!(
            all,
            "m1 offers, m1 unpacks, m2 fetches from m1, m1 withdraws"
        );
    }

    #[test]
    fn a_failed_offer_does_not_block_other_servers() {
        let (offers, all, alone) = (Offers::default(), Mutex::default(), Barrier::new(1));
        for (node, fails) in [("m1", true), ("m2", false)] {
            let fake = FakeReceiver {
                node,
                all: &all,
                meets: ("", &alone),
                fails,
            };
            assert_eq!(offers.take("root", &fake, None).is_err(), fails);
        }
        let all = all.into_inner().unwrap().join(", ");
        assert_eq!(
            all,
            "m1 offers, m1 withdraws, m2 offers, m2 unpacks, m2 withdraws"
        );
    }
}
