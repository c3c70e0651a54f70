//! The budgets for the user's workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regent_model::config::{Budgets, Limit, ServiceBudgets};
use serde::{Deserialize, Serialize};

use super::findings::{Period, ServiceImpact, WorkloadImpact};
use super::line::Kind;
use super::services::Services;
use super::timeline::Timeline;
use super::{is_system, shown};
use crate::clock::millis;
use crate::summary::{length, seconds};

const SERVICE_OUTAGE: &str = "serviceOutage";
const SERVICES: &str = "services";
const LEASE_UNHELD: &str = "leaseUnheld";
const CONTAINER_RESTARTS: &str = "containerRestarts";

/// The default budget for the Services of a `pod:` target. It is enough for an application's own failover, and less than
/// Kubernetes needs to notice a lost node.
const DEFAULT_POD_TARGET_BUDGET: Limit = Limit(Duration::from_secs(15));

/// The resources that a Service's outage is derived from.
const OF_SERVICES: [Kind; 3] = [Kind::Services, Kind::EndpointSlices, Kind::Pods];

/// The events that a broken watch has missed arrive within this time of its resumption.
const CATCH_UP_MS: f64 = 1000.0;

/// The limits that `cluster.yaml` sets for workloads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkloadBudgets {
    service_outage: Option<Limit>,
    services: ServiceBudgets,
    lease_unheld: Option<Limit>,
    container_restarts: Option<u16>,
}

/// A budget for workloads, and what was measured against it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WorkloadBudgetCheck {
    /// The key under `budgets`.
    pub key: String,
    /// The named Service, or the worst object if any was affected.
    pub name: Option<String>,
    /// The limit in milliseconds, or as a count for `containerRestarts`.
    pub limit: f64,
    /// The measurement in the same unit; None if it did not end or is missing.
    pub measured: Option<f64>,
    /// Whether the measurement is within the limit.
    pub held: bool,
    /// Why nothing could be measured, which makes the run void.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmeasured: Option<String>,
    /// Whether `cluster.yaml` does not set it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_default: bool,
}

/// An object, and its measurement if that ended.
type Measured<'a> = (&'a String, Option<f64>);

impl WorkloadBudgets {
    pub(crate) fn of(budgets: &Budgets) -> Self {
        Self {
            service_outage: budgets.service_outage,
            services: budgets.services,
            lease_unheld: budgets.lease_unheld,
            container_restarts: budgets.container_restarts,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn named_services(&self) -> impl Iterator<Item = &'static String> + use<> {
        self.services.limits().keys()
    }

    /// The longest of the limits on time.
    pub(crate) fn longest(&self) -> Option<Duration> {
        let named = self.services.limits().values().copied();
        let all = named.chain(self.service_outage).chain(self.lease_unheld);
        all.max().map(|limit| limit.0)
    }

    pub(super) fn check(
        &self,
        impact: &WorkloadImpact,
        services: &Services<'_>,
        of_target: &BTreeSet<String>,
        timeline: &Timeline<'_>,
    ) -> Vec<WorkloadBudgetCheck> {
        let incomplete = |kinds: &[Kind]| kinds.iter().find_map(|it| timeline.incomplete(*it));
        let none = |count: usize, what: &str| {
            (count == 0).then(|| format!("no {what} outside the system namespaces"))
        };
        let named = self.services.limits();
        let outages = impact.services.iter();
        let outages = outages.map(|it| (it, it.recovered.then_some(it.outage_ms)));
        let by_name: BTreeMap<_, _> = outages.clone().map(|(it, ms)| (&it.name, ms)).collect();
        let gaps = timeline.gaps(Kind::EndpointSlices).within(timeline.window);
        let (gaps, mut checks) = (timeline.periods(&gaps), Vec::new());
        if let Some(limit) = self.service_outage {
            // A Service that was deleted on purpose need not recover, unless it is named.
            let own = outages.filter(|(it, _)| !it.system && !named.contains_key(&it.name));
            let limited = own.clone().map(|(it, _)| it);
            let own = own.map(|(it, ms)| (&it.name, ms.or(it.deleted.then_some(it.outage_ms))));
            let nothing = || none(impact.watched.services, "Service has a reachable endpoint");
            let why = incomplete(&OF_SERVICES).or_else(nothing);
            let check = worst(SERVICE_OUTAGE, millis(limit.0), own.collect(), why);
            checks.push(check.unless_unseen(limited, &gaps));
        }
        let has_budget = |name: &String| {
            named.contains_key(name) || (self.service_outage.is_some() && !is_system(name))
        };
        let by_default = of_target.iter().filter(|name| !has_budget(name));
        for (name, limit) in named
            .iter()
            .chain(by_default.map(|it| (it, &DEFAULT_POD_TARGET_BUDGET)))
        {
            let why = incomplete(&OF_SERVICES).or_else(|| match name.as_str() {
                name if services.measured.contains(name) => None,
                name if services.never_reachable.contains(name) => {
                    Some("it never had a reachable endpoint".to_owned())
                }
                _ => Some(WorkloadBudgetCheck::NO_SUCH_SERVICE.to_owned()),
            });
            let ms = by_name.get(name).copied().unwrap_or(Some(0.0));
            let mut check = worst(SERVICES, millis(limit.0), vec![(name, ms)], why);
            check.by_default = !named.contains_key(name);
            let limited = impact.services.iter().filter(|it| it.name == *name);
            checks.push(check.unless_unseen(limited, &gaps));
        }
        if let Some(limit) = self.lease_unheld {
            let own = impact.leases.iter().filter(|it| !it.system);
            let own = own.map(|it| (&it.name, it.held_at_end.then_some(it.unheld_ms)));
            let nothing = || none(impact.watched.leases, "Lease is held");
            let why = incomplete(&[Kind::Leases]).or_else(nothing);
            checks.push(worst(LEASE_UNHELD, millis(limit.0), own.collect(), why));
        }
        if let Some(limit) = self.container_restarts {
            let own = impact.restarts.iter().filter(|it| !it.system);
            let mut own = own.filter(|it| it.count > it.with_node);
            let total: f64 = own
                .clone()
                .map(|it| f64::from(it.count - it.with_node))
                .sum();
            let most = own.next().map(|it| (&it.pod, Some(total)));
            let nothing = || none(impact.watched.pods, "pod exists");
            let why = incomplete(&[Kind::Pods]).or_else(nothing);
            let most = Vec::from_iter(most);
            checks.push(worst(CONTAINER_RESTARTS, limit.into(), most, why));
        }
        checks
    }
}

/// Compares the worst measurement with the limit. Without an affected object, the measurement is zero.
fn worst(
    key: &str,
    limit: f64,
    measured: Vec<Measured<'_>>,
    unmeasured: Option<String>,
) -> WorkloadBudgetCheck {
    let size = |it: &Measured<'_>| it.1.unwrap_or(f64::INFINITY);
    let affected = measured.into_iter();
    let affected = affected.filter(|it| key == SERVICES || size(it) > 0.0);
    let worst = affected.min_by(|a, b| size(b).total_cmp(&size(a)));
    let measured = worst.map_or(Some(0.0), |it| it.1);
    let measured = measured.filter(|_| unmeasured.is_none());
    WorkloadBudgetCheck {
        key: key.to_owned(),
        name: worst.map(|(name, _)| shown(name)),
        limit,
        measured,
        held: measured.is_some_and(|measured| measured <= limit),
        unmeasured,
        by_default: false,
    }
}

/// How much longer a Service's outages may have been. A start that falls into one of the `gaps` is dated at its end.
fn unseen_ms(service: &ServiceImpact, gaps: &[Period]) -> f64 {
    let unseen = gaps.iter().filter_map(|gap| {
        let mut starts = service.outages.iter().map(|outage| outage.from_ms);
        let start = starts.rfind(|at| (gap.from_ms..=gap.to_ms + CATCH_UP_MS).contains(at))?;
        Some(start - gap.from_ms)
    });
    unseen.sum()
}

impl WorkloadBudgetCheck {
    pub(crate) const NO_SUCH_SERVICE: &str = "no such Service exists, or it is of type ExternalName; list them with `regent kubectl get services -A`";

    /// Withdraws a pass if one of the `services` may have exceeded the limit while the watch had these `gaps`.
    fn unless_unseen<'a>(
        self,
        services: impl Iterator<Item = &'a ServiceImpact>,
        gaps: &[Period],
    ) -> Self {
        let mut longest = services.map(|it| (&it.name, it.outage_ms + unseen_ms(it, gaps)));
        let Some((name, ms)) = longest.find(|(_, ms)| self.held && *ms > self.limit) else {
            return self;
        };
        let why = format!(
            "an outage of {name} began while the API could not be watched, and may have lasted {}",
            seconds(ms)
        );
        Self {
            measured: None,
            held: false,
            unmeasured: Some(why),
            ..self
        }
    }

    /// The measurement's name. It is also that of its JUnit test case, so it never changes.
    pub(crate) fn title(&self) -> String {
        match (self.key.as_str(), &self.name) {
            (SERVICES, Some(name)) => format!("outage of Service {name}"),
            (LEASE_UNHELD, _) => "time of any Lease without a holder".to_owned(),
            (CONTAINER_RESTARTS, _) => "container restarts".to_owned(),
            _ => "outage of any Service".to_owned(),
        }
    }

    /// The measured time in milliseconds; None for a count, or if there is none.
    pub(crate) fn measured_ms(&self) -> Option<f64> {
        self.measured.filter(|_| self.key != CONTAINER_RESTARTS)
    }

    /// The measurement in words, with the worst object.
    pub(crate) fn result(&self) -> String {
        let amount = match (&self.unmeasured, self.measured) {
            (Some(why), _) => return format!("not measured: {why}"),
            (None, Some(count)) if self.key == CONTAINER_RESTARTS => count.to_string(),
            (None, ms) => length(ms),
        };
        match self.name.as_ref().filter(|_| self.key != SERVICES) {
            Some(name) => format!("{amount} (worst: {name})"),
            None => amount,
        }
    }

    pub(crate) fn limit_text(&self) -> String {
        match self.key.as_str() {
            CONTAINER_RESTARTS => self.limit.to_string(),
            _ => format!("{} s", self.limit / 1e3),
        }
    }

    /// Why the budget was not met; None if it was.
    pub(crate) fn failure(&self) -> Option<String> {
        let (title, result) = (self.title(), self.result());
        (!self.held).then(|| match self.unmeasured {
            Some(_) => format!("{title} (budgets.{}) was {result}", self.key),
            None if self.by_default => format!(
                "{title}: {result}, the budget is {} unless budgets.{SERVICES} sets another",
                self.limit_text()
            ),
            None => format!("{title}: {result}, the budget is {}", self.limit_text()),
        })
    }
}

impl WorkloadImpact {
    /// The budgets that were measured and exceeded.
    pub(crate) fn exceeded(&self) -> impl Iterator<Item = &WorkloadBudgetCheck> {
        let checks = self.budgets.iter();
        checks.filter(|check| !check.held && check.unmeasured.is_none())
    }

    /// What did not recover, if the recording is complete enough to show that.
    pub(crate) fn failures(&self) -> impl Iterator<Item = &String> {
        let unrecovered = self.unrecovered.iter();
        unrecovered.filter(|_| self.unreadable.is_empty())
    }

    /// Says which budgets could not be measured, and whether a recovery may have been missed.
    pub(crate) fn unmeasured(&self) -> impl Iterator<Item = String> {
        let budgets = self.budgets.iter().filter(|it| it.unmeasured.is_some());
        let unknown = self.unrecovered.first().zip(self.unreadable.first());
        let unknown = unknown.map(|(what, why)| format!("{what}, as far as is known: {why}"));
        budgets
            .filter_map(WorkloadBudgetCheck::failure)
            .chain(unknown)
    }

    /// The end of the last period that counts against a budget on time.
    pub(crate) fn cleared_ms(&self, check: &WorkloadBudgetCheck) -> Option<f64> {
        let name = check.name.as_ref()?;
        let periods: &[Period] = match check.key.as_str() {
            LEASE_UNHELD => &self.leases.iter().find(|it| it.name == *name)?.unheld,
            _ => &self.services.iter().find(|it| it.name == *name)?.outages,
        };
        Some(periods.last()?.to_ms)
    }

    /// Whether something that must recover has not done so yet.
    pub(crate) fn is_recovering(&self) -> bool {
        !self.unrecovered.is_empty() || self.exceeded().any(|it| it.measured.is_none())
    }
}
