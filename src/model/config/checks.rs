//! `checks`: the user's own tests of an application, which `regent verify` runs throughout a fault.

mod address;
mod from_file;
#[cfg(test)]
mod tests;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::time::Duration;

use camino::Utf8PathBuf;
use serde_json::json;

use self::values::{check_name, command, forwards, headers, some_text, statuses};
use super::budgets::FailureShare;
use super::diagnostic::ValueError;
use super::rule::{Rule, Spelling, nested, optional_word, serde_as_text};
use super::section::{Key, section};
use super::suggest::list;
use super::units::Limit;
use super::yaml::Value;
use crate::name::NodeName;

pub use address::without_credentials;
pub use address::{HostPort, HttpUrl};
pub use from_file::load_checks;

const EXAMPLE: &str = r#"[{name: shop, http: "http://shop.default/healthz", budget: 2s}]"#;

/// The keys of which every check has exactly one.
const KINDS: [&str; 4] = ["http", "tcp", "exec", "ledger"];

const MAX_CHECKS: usize = 32;

/// The maximum length of a check's name, in characters.
pub const MAX_CHECK_NAME: usize = 40;

const LONGEST_INTERVAL: Duration = Duration::from_secs(10);

const LONGEST_TIMEOUT: Duration = Duration::from_secs(60);

section! {
    /// An item of `checks`. It has exactly one of `http`, `tcp`, `exec` and `ledger`. `docs/reference/checks.md` defines
    /// the measurement.
    CheckSpec::defaults() {
        /// The check's name in reports and baselines: at most 40 characters.
        name "name": String = String::new(), check_name().required("name the check, such as `name: shop`");
        /// A URL to `GET`. Its host is resolved as in a pod of the namespace `default`. A login in it is sent as Basic
        /// authentication.
        http "http": Option<HttpUrl> = None, optional_word(), omit "Option::is_none";
        /// A `HOST:PORT` that must accept a TCP connection.
        tcp "tcp": Option<HostPort> = None, optional_word(), omit "Option::is_none";
        /// A program and its arguments, which must exit with 0. It runs on this host without a shell, in the directory
        /// of this file, with `KUBECONFIG` set.
        exec "exec": Vec<String> = Vec::new(), command("[./place-order.sh]"), omit "Vec::is_empty";
        /// Two commands that show whether the application loses acknowledged writes.
        ledger "ledger": LedgerSpec = LedgerSpec::defaults(), nested(), omit "LedgerSpec::is_empty";
        /// The longest allowed outage. Only a `ledger` check may omit it.
        budget "budget": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "required, except for `ledger`";
        /// The highest allowed share of failed attempts in any 30 s. By default there is no limit.
        failures "failures": Option<FailureShare> = None, optional_word(), omit "Option::is_none",
            absent "no limit";
        /// The interval between attempts. The default is a twentieth of the budget, within 100ms to 500ms, or for a
        /// command within 250ms to 1s.
        every "every": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "from `budget`";
        /// The time limit of one attempt. The default is 2s; for a command it is the budget, within 2s to 10s.
        timeout "timeout": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "`2s`, or from `budget`";
        /// Where connections start: `node` (the default) for a node that the fault does not hit, `host`, or a node's
        /// name. For a command it applies to `forward`.
        from "from": Option<CheckOrigin> = None, optional_word(), omit "Option::is_none",
            absent "`node`";
        /// For `http`: the expected status, or a list of them. The default is any from 200 to 299. Redirects are not
        /// followed.
        status "status": Vec<u16> = Vec::new(), statuses(), omit "Vec::is_empty",
            absent "200 to 299";
        /// For `http`: text that the response's body must contain.
        contains "contains": Option<String> = None, some_text("ok"), omit "Option::is_none";
        /// For `http`: request headers.
        headers "headers": BTreeMap<String, String> = BTreeMap::new(), headers(), omit "BTreeMap::is_empty";
        /// For an `https` URL: a PEM file of the CAs that the server's certificate must come from, relative to this
        /// file. Without it the certificate is not verified, as in a kubelet's probe.
        ca "ca": Option<Utf8PathBuf> = None, some_text("ca.crt"), omit "Option::is_none";
        /// For `exec` and `ledger`: a map from a variable's name to a `HOST:PORT` in the cluster. The command gets a
        /// local port that leads there, in `NAME_HOST` and `NAME_PORT`, and both in `NAME`.
        forward "forward": BTreeMap<String, HostPort> = BTreeMap::new(), forwards(), omit "BTreeMap::is_empty";
    }
}

section! {
    /// The commands of a `ledger` check. They run like that of `exec`.
    LedgerSpec::defaults() {
        /// Stores the number in `REGENT_RECORD`, which is also appended as an argument unless an argument names that
        /// variable. Exit status 0 acknowledges the write.
        write "write": Vec<String> = Vec::new(), command("[./write.sh]"), omit "Vec::is_empty";
        /// Prints the stored numbers, in any order and layout.
        list "list": Vec<String> = Vec::new(), command("[./list.sh]"), omit "Vec::is_empty";
    }
}

/// The keys of a check, as a section.
pub(super) static CHECK: Key = Key::of::<CheckSpec>();

/// The keys of a check's `ledger`, as a section.
pub(super) static LEDGER: Key = Key::of::<LedgerSpec>();

/// Where a check's connections start.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum CheckOrigin {
    /// Any node that runs pods, except those that the fault hits.
    #[display("node")]
    Node,
    /// The machine that runs regent.
    #[display("host")]
    Host,
    /// This node.
    Named(NodeName),
}

impl FromStr for CheckOrigin {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            "node" => Ok(Self::Node),
            "host" => Ok(Self::Host),
            name => name.parse().map(Self::Named).map_err(|_| {
                ValueError::new(format!("`{name}` is not a node's name"))
                    .hint("write `node`, `host`, or a name such as `w1`")
            }),
        }
    }
}

impl Spelling for CheckOrigin {
    fn schema() -> serde_json::Value {
        json!({"type": "string", "examples": ["node", "host", "w1"]})
    }
}

serde_as_text!(CheckOrigin, "`node`, `host` or a node's name");

impl LedgerSpec {
    pub fn is_empty(&self) -> bool {
        self.write.is_empty() && self.list.is_empty()
    }
}

impl CheckSpec {
    /// The keys among `http`, `tcp`, `exec` and `ledger` that the check has.
    fn kinds(&self) -> impl Iterator<Item = &'static str> {
        let given = [
            self.http.is_some(),
            self.tcp.is_some(),
            !self.exec.is_empty(),
            !self.ledger.is_empty(),
        ];
        let kinds = KINDS.into_iter().zip(given);
        kinds.filter_map(|(kind, is_given)| is_given.then_some(kind))
    }

    /// `http`, `tcp`, `exec` or `ledger`.
    pub fn kind(&self) -> &'static str {
        self.kinds().next().unwrap_or_default()
    }

    /// Whether each attempt starts a process.
    pub fn is_command(&self) -> bool {
        self.http.is_none() && self.tcp.is_none()
    }

    /// Whether the check's connections start on a node.
    pub fn needs_node(&self) -> bool {
        self.from != Some(CheckOrigin::Host) && !(self.is_command() && self.forward.is_empty())
    }

    /// The time between the starts of two attempts.
    pub fn interval(&self) -> Duration {
        self.every.map_or(self.default_interval(), |every| every.0)
    }

    /// With twenty attempts in a budget, a Service that loses half of its requests does not exceed it by chance.
    fn default_interval(&self) -> Duration {
        let (least, most) = if self.is_command() {
            (250, 1000)
        } else {
            (100, 500)
        };
        let budget = self.budget.unwrap_or(Limit::seconds(10)).0;
        let millis = u64::try_from(budget.as_millis() / 20).unwrap_or(most);
        Duration::from_millis(millis.clamp(least, most))
    }

    /// The time limit of one attempt.
    pub fn time_limit(&self) -> Duration {
        let (least, most) = (Duration::from_secs(2), Duration::from_secs(10));
        let default = match self.is_command() {
            true => self.budget.map_or(most, |it| it.0.clamp(least, most)),
            false => least,
        };
        let default = default.min(self.interval() * self.max_overlap());
        self.timeout.map_or(default, |timeout| timeout.0)
    }

    /// How many intervals an attempt may last, which bounds the attempts that run at once.
    pub fn max_overlap(&self) -> u32 {
        if self.is_command() { 30 } else { 100 }
    }

    fn validate(&self) -> Result<(), ValueError> {
        let wrong = |message: String, hint: &str| Err(ValueError::new(message).hint(hint));
        let kinds: Vec<_> = self.kinds().collect();
        if kinds.is_empty() {
            let message = format!("needs one of {}", list(KINDS.into_iter(), "or"));
            return wrong(message, &format!("such as `{EXAMPLE}`"));
        }
        if kinds.len() > 1 {
            let message = format!("has {}", list(kinds.into_iter(), "and"));
            return wrong(message, "give each its own item, which starts with `- `");
        }
        let is_ledger = !self.ledger.is_empty();
        if is_ledger && (self.ledger.write.is_empty() || self.ledger.list.is_empty()) {
            let hint = "such as `ledger: {write: [./write.sh], list: [./list.sh]}`";
            return wrong("`ledger` needs `write` and `list`".to_owned(), hint);
        }
        if !is_ledger && self.budget.is_none() {
            let hint = "set the longest acceptable outage, such as `budget: 2s`";
            return wrong("`budget` is missing".to_owned(), hint);
        }
        let (is_http, is_command) = (self.http.is_some(), self.is_command());
        let is_https = self.http.as_ref().is_some_and(HttpUrl::is_https);
        let connects = !is_command || !self.forward.is_empty();
        for (key, is_given, applies, to) in [
            ("status", !self.status.is_empty(), is_http, "`http`"),
            ("contains", self.contains.is_some(), is_http, "`http`"),
            ("headers", !self.headers.is_empty(), is_http, "`http`"),
            ("ca", self.ca.is_some(), is_https, "an `https` URL"),
            ("forward", !self.forward.is_empty(), is_command, "a command"),
        ] {
            if is_given && !applies {
                return wrong(format!("`{key}` applies only to {to}"), "remove it");
            }
        }
        if !connects && !matches!(self.from, None | Some(CheckOrigin::Host)) {
            return wrong(
                "a command always runs on the host".to_owned(),
                "to connect from a node, add `forward: {DB: \"db.default:5432\"}`",
            );
        }
        self.validate_variables()?;
        self.validate_timing()
    }

    /// Refuses a `$(NAME)` that resembles one of the check's variables but would reach the command as it is.
    fn validate_variables(&self) -> Result<(), ValueError> {
        let forwarded = self.forward.keys();
        let forwarded =
            forwarded.flat_map(|name| ["", "_HOST", "_PORT"].map(|end| format!("{name}{end}")));
        let forwarded: Vec<_> = forwarded.collect();
        for (words, own) in [
            (&self.exec, None),
            (&self.ledger.write, Some("REGENT_RECORD")),
            (&self.ledger.list, None),
        ] {
            let known: Vec<_> = forwarded.iter().map(String::as_str).chain(own).collect();
            let starts = words.iter().flat_map(|word| word.split("$(").skip(1));
            let mut names = starts.filter_map(|rest| Some(rest.split_once(')')?.0));
            if let Some(name) = names.find(|name| !known.contains(name) && self.is_variable(name)) {
                let hint = match known.is_empty() {
                    true => "remove it: no variable is replaced in this command".to_owned(),
                    false => format!("use {}", list(known.into_iter(), "or")),
                };
                let message = format!("`$({name})` is not a variable of this command");
                return Err(ValueError::new(message).hint(hint));
            }
        }
        Ok(())
    }

    /// Whether the text in `$(…)` is meant as a variable of regent's, and not as a shell's command such as `dbtool`.
    fn is_variable(&self, name: &str) -> bool {
        let mut rests = self
            .forward
            .keys()
            .filter_map(|it| name.strip_prefix(it.as_str()));
        name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            && (name.starts_with("REGENT_")
                || rests.any(|rest| !rest.starts_with(char::is_lowercase)))
    }

    fn validate_timing(&self) -> Result<(), ValueError> {
        let wrong = |message: String, hint: String| Err(ValueError::new(message).hint(hint));
        let (every, timeout) = (Limit(self.interval()), Limit(self.time_limit()));
        let least = Duration::from_millis(if self.is_command() { 100 } else { 20 });
        if !(least..=LONGEST_INTERVAL).contains(&every.0) {
            let hint = format!("write `{}` to `{}`", Limit(least), Limit(LONGEST_INTERVAL));
            return wrong(format!("`every: {every}` is out of range"), hint);
        }
        let longest = self.budget.map(|it| it.0.max(self.default_interval()));
        if let Some(longest) = longest.filter(|longest| every.0 > *longest) {
            return wrong(
                format!("`every: {every}` could miss an outage that exceeds the budget"),
                format!("write at most `{}`", Limit(longest)),
            );
        }
        if timeout.0.is_zero() || timeout.0 > LONGEST_TIMEOUT {
            let hint = format!("write `1ms` to `{}`", Limit(LONGEST_TIMEOUT));
            return wrong(format!("`timeout: {timeout}` is out of range"), hint);
        }
        let overlap = self.max_overlap();
        if timeout.0 > every.0 * overlap {
            return wrong(
                format!(
                    "with `timeout: {timeout}` and `every: {every}`, more than {overlap} attempts could run at once"
                ),
                format!(
                    "write a `timeout` of at most `{}`, or a longer `every`",
                    Limit(every.0 * overlap)
                ),
            );
        }
        Ok(())
    }
}

/// The list of checks.
pub(super) fn checks() -> Rule<Vec<CheckSpec>> {
    let mut item = CHECK.schema(None);
    item["type"] = json!("object");
    let schema =
        json!({"type": "array", "items": item, "maxItems": MAX_CHECKS, "examples": [EXAMPLE]});
    Rule::items(schema, |reader, path, node| {
        let at_list = |error: ValueError| vec![(error, node.span.clone())];
        let Value::Sequence(items) = &node.value else {
            let hint = format!("start each check with `- `, or write `{EXAMPLE}`");
            return Err(at_list(ValueError::new("must be a list").hint(hint)));
        };
        if items.len() > MAX_CHECKS {
            let error = ValueError::new(format!("has more than {MAX_CHECKS} items"));
            return Err(at_list(error.hint("combine some in one `exec` check")));
        }
        let (mut checks, mut names) = (Vec::new(), BTreeSet::new());
        for (index, item) in items.iter().enumerate() {
            let (path, errors) = (format!("{path}[{index}]"), reader.marks.len());
            let check = reader.item(&path, item, CheckSpec::defaults());
            if reader.marks.len() == errors {
                let valid = match names.insert(check.name.clone()) {
                    true => check.validate(),
                    false => Err(
                        ValueError::new(format!("two checks are named `{}`", check.name))
                            .hint("rename one of them"),
                    ),
                };
                reader.or_mark(&path, item, valid);
            }
            checks.push(check);
        }
        Ok(checks)
    })
}
