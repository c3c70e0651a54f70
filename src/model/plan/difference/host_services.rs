//! Compares what a lab runs on the host: its image cache, its kubeconfig context and its ports.

use std::collections::BTreeSet;

use super::{Changes, HostService, Reach};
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
        self.compare(HostService.at("imageCache"), &old, &new, Reach::Up);
        if let (Some(now), Some(wanted)) = (now, wanted) {
            for image in BTreeSet::from_iter(now.pins.keys().chain(wanted.pins.keys())) {
                let [old, new] = [now, wanted].map(|it| it.pins.get(image).map_or("none", |it| it));
                let setting = HostService.at(format!("regent.lock, {image}"));
                self.compare(setting, &old, &new, Reach::Up);
            }
        }
    }

    /// The order of the ports does not matter.
    pub(super) fn access(&mut self, now: &AccessPlan, wanted: &AccessPlan) {
        let mut compare = |key: &str, value: &dyn Fn(&AccessPlan) -> Option<String>| {
            let [old, new] = [now, wanted].map(|it| value(it).unwrap_or("none".to_owned()));
            self.compare(HostService.at(key), &old, &new, Reach::Up);
        };
        compare("kubeconfig.context", &|plan| {
            Some(plan.kubeconfig.context.to_string())
        });
        compare("kubeconfig.port", &|plan| {
            Some(plan.kubeconfig.port?.to_string())
        });
        let all = now.ports.iter().chain(&wanted.ports);
        for listen in all.map(PortMapping::listen).collect::<BTreeSet<_>>() {
            compare(&format!("ports, {listen}"), &|plan| {
                let mapping = plan.ports.iter().find(|port| port.listen() == listen)?;
                Some(mapping.target.to_string())
            });
        }
    }
}
