//! The three-way merge that changes a file which kubeadm wrote on a node, and keeps its owner's edits. Pure.
//!
//! kubeadm renders the file twice: as it was, and as it should be. Only the difference between the two is applied to the
//! node's own version. Upgrades and changes of settings differ only in who wins a conflict.

use serde_json::{Map, Value};

/// Whose value stays where both the owner and the new rendering have changed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Winner {
    /// For an upgrade, which changes only kubeadm's defaults.
    Owner,
    /// For a setting that the user has just asked for in `cluster.yaml`.
    Rendering,
}

/// Returns `own` with what differs between `before` and `after`. Merging the result again changes nothing.
pub(super) fn merge(before: &Value, own: &Value, after: &Value, winner: Winner) -> Value {
    merge_value(Some(before), Some(own), Some(after), winner).unwrap_or_default()
}

/// None stands for an absent value.
fn merge_value(
    before: Option<&Value>,
    own: Option<&Value>,
    after: Option<&Value>,
    winner: Winner,
) -> Option<Value> {
    use Value::{Array, Object};
    let is_added_or_removed = before.is_none() || after.is_none();
    match (before, own, after) {
        _ if before == after => own.cloned(),
        _ if own == before => after.cloned(),
        _ if is_added_or_removed && winner == Winner::Owner => own.cloned(),
        (None | Some(Object(_)), Some(Object(own)), None | Some(Object(_))) => {
            let fields = merge_fields(before, own, after, winner);
            (after.is_some() || !fields.is_empty()).then(|| fields.into())
        }
        (None | Some(Array(_)), Some(Array(own)), None | Some(Array(_))) => {
            let items = merge_items(items(before), own, items(after), winner);
            (after.is_some() || !items.is_empty()).then(|| items.into())
        }
        _ => match winner {
            Winner::Owner => own.cloned(),
            Winner::Rendering => after.cloned(),
        },
    }
}

fn merge_fields(
    before: Option<&Value>,
    own: &Map<String, Value>,
    after: Option<&Value>,
    winner: Winner,
) -> Map<String, Value> {
    let rendered = after.and_then(Value::as_object).into_iter();
    let added = rendered.flat_map(Map::keys);
    let added = added.filter(|key| !own.contains_key(*key));
    let fields = own.keys().chain(added).filter_map(|key| {
        let [before, after] = [before, after].map(|mapping| mapping?.get(key));
        let value = merge_value(before, own.get(key), after, winner)?;
        Some((key.clone(), value))
    });
    fields.collect()
}

fn merge_items(before: &[Value], own: &[Value], after: &[Value], winner: Winner) -> Vec<Value> {
    let kept = own
        .iter()
        .filter_map(|item| match (named(before, item), named(after, item)) {
            // The owner's fields of a volume or a container mean nothing without it.
            (Some(_), None) if winner == Winner::Rendering => None,
            (before, after) => merge_value(before, Some(item), after, winner),
        });
    let missing = after.iter().filter(|item| named(own, item).is_none());
    let added =
        missing.filter_map(|item| merge_value(named(before, item), None, Some(item), winner));
    kept.chain(added).collect()
}

fn items(list: Option<&Value>) -> &[Value] {
    list.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Finds the list item that corresponds to `item`: flags match up to `=`, and containers, volumes and ports by `name`.
fn named<'a>(list: &'a [Value], item: &Value) -> Option<&'a Value> {
    fn name(item: &Value) -> Option<&str> {
        match item {
            Value::String(flag) => flag.split('=').next(),
            _ => item["name"].as_str(),
        }
    }
    let has_same_name = |other: &&Value| name(item).is_some() && name(other) == name(item);
    let same = list.iter().find(|other| *other == item);
    same.or_else(|| list.iter().find(has_same_name))
}
