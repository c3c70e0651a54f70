//! Compares what a lab runs on the host: its image cache, its kubeconfig context and its ports.

use std::collections::BTreeSet;

use super::{Changes, IMAGE_CACHE, IMAGE_PINS, KUBECONFIG, PORTS, Reach};
use crate::config::PortMapping;
use crate::plan::{AccessPlan, ImageCachePlan};

impl Changes {
    /// Compares the cache and its pins.
    pub(super) fn image_cache(
        &mut self,
        now: Option<&ImageCachePlan>,
        wanted: Option<&ImageCachePlan>,
    ) {
        let [old, new] = [now, wanted].map(|cache| match cache {
            None => "off",
            Some(ImageCachePlan { sealed: true, .. }) => "sealed",
            Some(_) => "pull-through",
        });
        self.compare(IMAGE_CACHE, &old, &new, Reach::Up);
        if let (Some(now), Some(wanted)) = (now, wanted) {
            for image in BTreeSet::from_iter(now.pins.keys().chain(wanted.pins.keys())) {
                let [old, new] = [now, wanted].map(|it| it.pins.get(image).map_or("none", |it| it));
                self.compare(format!("{IMAGE_PINS}, {image}"), &old, &new, Reach::Up);
            }
        }
    }

    /// The order of the ports does not matter.
    pub(super) fn access(&mut self, now: &AccessPlan, wanted: &AccessPlan) {
        let mut compare = |key: String, value: &dyn Fn(&AccessPlan) -> Option<String>| {
            let [old, new] = [now, wanted].map(|it| value(it).unwrap_or("none".to_owned()));
            self.compare(key, &old, &new, Reach::Up);
        };
        compare(format!("{KUBECONFIG}.context"), &|it| {
            Some(it.kubeconfig.context.to_string())
        });
        compare(format!("{KUBECONFIG}.port"), &|it| {
            Some(it.kubeconfig.port?.to_string())
        });
        let all = now.ports.iter().chain(&wanted.ports);
        for listen in all.map(PortMapping::listen).collect::<BTreeSet<_>>() {
            compare(format!("{PORTS}, {listen}"), &|it| {
                let mapping = it.ports.iter().find(|port| port.listen() == listen)?;
                Some(mapping.target.to_string())
            });
        }
    }
}
