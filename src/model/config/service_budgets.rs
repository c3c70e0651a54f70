//! `budgets.services`, and the rules of the other budgets for the user's workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;

use super::diagnostic::ValueError;
use super::lists::{read_map, text};
use super::rule::{Rule, Spelling as _};
use super::units::Limit;
use crate::name::{is_host_name, is_label};

type Limits = BTreeMap<String, Limit>;

/// The longest allowed outage of each named Service, by `namespace/name`.
///
/// [`Budgets`](super::Budgets) is `Copy`, so each distinct map is interned for the life of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceBudgets(&'static Limits);

impl ServiceBudgets {
    /// Returns the limit of each Service.
    pub fn limits(self) -> &'static BTreeMap<String, Limit> {
        self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Limits> for ServiceBudgets {
    fn from(limits: Limits) -> Self {
        static INTERNED: Mutex<BTreeSet<&'static Limits>> = Mutex::new(BTreeSet::new());
        let mut interned = INTERNED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = interned.get(&limits).copied() {
            return Self(known);
        }
        let limits: &'static Limits = Box::leak(Box::new(limits));
        interned.insert(limits);
        Self(limits)
    }
}

impl Default for ServiceBudgets {
    fn default() -> Self {
        Limits::new().into()
    }
}

impl Serialize for ServiceBudgets {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ServiceBudgets {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Limits::deserialize(deserializer).map(Self::from)
    }
}

/// A map from `namespace/name` to a duration.
pub(super) fn service_budgets() -> Rule<ServiceBudgets> {
    let schema = json!({
        "type": "object",
        "propertyNames": {"pattern": "^[a-z0-9-]+/[a-z0-9-]+$"},
        "additionalProperties": Limit::schema(),
        "examples": ["{default/shop: 2s}"],
    });
    Rule::new(schema, |node| {
        let limits: Limits = read_map(node, |name, limit| {
            let limit = text(limit)?;
            check_name(name)?;
            limit.parse()
        })?;
        Ok(limits.into())
    })
}

fn check_name(name: &str) -> Result<(), ValueError> {
    let meant = match name.split_once('/') {
        Some((namespace, name)) if is_label(namespace) && is_label(name) => return Ok(()),
        None if is_host_name(name) => {
            // A DNS name has the Service first: `shop.default.svc`.
            let mut labels = name.split('.');
            let service = labels.next().unwrap_or(name);
            format!("{}/{service}", labels.next().unwrap_or("default"))
        }
        _ => "default/shop".to_owned(),
    };
    Err(ValueError::new(format!("`{name}` is not a Service's name"))
        .hint(format!("write `NAMESPACE/NAME`, such as `{meant}`")))
}

/// A count without a default.
pub(super) fn optional_count() -> Rule<Option<u16>> {
    let schema = json!({"type": ["integer", "string"], "pattern": "^[0-9]+$", "minimum": 0, "maximum": u16::MAX});
    Rule::scalar(schema, |scalar| {
        scalar.text.parse().map(Some).map_err(|_| {
            ValueError::new(format!("`{}` is not a count", scalar.text))
                .hint("write a whole number from 0 to 65535")
        })
    })
}
