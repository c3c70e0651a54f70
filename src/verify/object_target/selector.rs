//! The syntax of label selectors, as in `kubectl --selector`. The API server evaluates them.

use regent_model::config::check_label;

/// Checks a selector, and returns it without optional spaces and with `=` for `==`. Baselines store that text.
pub(super) fn canonical(selector: &str) -> Result<String, String> {
    let mut in_set = false;
    let requirements = selector.split(|character| {
        in_set = (in_set || character == '(') && character != ')';
        character == ',' && !in_set
    });
    let requirements: Result<Vec<_>, _> = requirements.map(str::trim).map(requirement).collect();
    Ok(requirements?.join(","))
}

fn requirement(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("the selector has an empty requirement: remove the extra comma".to_owned());
    }
    let malformed = || {
        format!(
            "`{text}` is not a requirement: use KEY=VALUE, KEY!=VALUE, KEY in (A,B), KEY notin (A,B), KEY or !KEY"
        )
    };
    let check = |key: &str, value: &str| check_label(key, value).map_err(|error| error.in_full());
    if let Some(key) = text.strip_prefix('!') {
        return check(key.trim(), "").map(|()| format!("!{}", key.trim()));
    }
    let end = text.find(|c: char| c.is_whitespace() || "=!<>(".contains(c));
    let (key, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = rest.trim_start();
    if rest.is_empty() {
        return check(key, "").map(|()| key.to_owned());
    }
    let mut operators = ["==", "!=", "=", ">", "<", "in", "notin"].into_iter();
    let found =
        operators.find_map(|operator| Some((operator, rest.strip_prefix(operator)?.trim())));
    let (operator, value) = found.ok_or_else(malformed)?;
    match operator {
        "in" | "notin" => {
            let set = value.strip_prefix('(').and_then(|it| it.strip_suffix(')'));
            let set = set.ok_or_else(malformed)?;
            let values: Vec<_> = set.split(',').map(str::trim).collect();
            values.iter().try_for_each(|value| check(key, value))?;
            Ok(format!("{key} {operator} ({})", values.join(",")))
        }
        ">" | "<" if value.parse::<i64>().is_err() => Err(malformed()),
        "==" => check(key, value).map(|()| format!("{key}={value}")),
        _ => check(key, value).map(|()| format!("{key}{operator}{value}")),
    }
}
