//! The differences between two plans' add-ons.

use super::{Changes, Reach};
use crate::plan::AddonsPlan;

impl Changes {
    pub(super) fn addons(&mut self, now: &AddonsPlan, wanted: &AddonsPlan) {
        let word = |on| if on { "on" } else { "off" };
        match (now.storage, wanted.storage) {
            (true, false) => self.add(
                "addons.storage",
                &"on",
                &"off (its volumes stay)",
                Reach::Up,
            ),
            (old, new) => self.compare("addons.storage", &word(old), &word(new), Reach::Up),
        }
        let pools = [now, wanted].map(|addons| addons.load_balancer);
        let [old, new] = pools.map(|pool| pool.map_or("off".to_owned(), |pool| pool.to_string()));
        self.compare("addons.loadBalancer", &old, &new, Reach::Up);
        let [old, new] = [now, wanted].map(|addons| word(addons.metrics_server));
        self.compare("addons.metricsServer", &old, &new, Reach::Up);
    }
}
