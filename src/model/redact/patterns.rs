//! Finds secrets in a line by their shape, or by the words before them.

use std::ops::Range;
use std::sync::LazyLock;

use regex::{Regex, RegexSet};

/// The end of a name whose value is a secret, such as `PGPASSWORD`, `db.password` or `client-key-data`.
const NAME: &str = r"(?i:(?:pass(?:word|wd|phrase)|secret|token|credentials?|(?:api|access|private|secret|[a-z0-9][_.-])key|(?:\b|_)(?:pass|pwd|auth))(?:[_-]?(?:data|value|hash|id|[0-9]+))?)";

/// A value in double quotes, in single quotes, in escaped quotes, or without any.
const VALUE: &str =
    r#"(?:"(?:[^"\\]|\\.)*|'[^']*|\\+"(?:[^"\\]|\\[^"\\])*|(?:[^\s"'\\]|\\[^\s"'\\])+)"#;

/// In each, the group `secret` is what must go. If there is a group `variable`, [`is_secret_variable`] decides.
const PATTERNS: [&str; 19] = [
    // password=x, "token": "x", --api-key x
    r#"{NAME}\\*["']?\s*(?:=>?|:)\s*(?<secret>{VALUE})"#,
    r"(?:^|\s)--?[[:alnum:]-]*{NAME}\s+(?<secret>{VALUE})",
    r#"(?:^|[\s;&|("'])(?<variable>[A-Z][A-Z0-9_]*)=(?<secret>{VALUE})"#,
    // Headers.
    r#"(?i:authorization|cookie)\\*["']?\s*[:=]\s*(?:\[?\\*["'])?(?<secret>[^"'\\]+)"#,
    r"\b(?i:bearer)\s+(?<secret>[[:word:].~+/=-]{8,})",
    r#"(?:^|\s)(?:-H|--header|--proxy-header)[\s=]*\\?["']?[[:word:]-]+:\s*(?<secret>[^\s/"'\\][^"'\\]*)"#,
    // Flags whose names do not tell.
    r#"(?:^|\s)(?:-[uU]|--(?:[a-z]+-)?(?:user|creds))[\s=]*(?<secret>"[^":]*:[^"]*|'[^':]*:[^']*|[^\s"':]*:{VALUE})"#,
    r"\b(?:mysql|mariadb|mongo|sshpass|login)[a-z-]*\s(?:[^;|&]*?\s)??-p\s*(?<secret>{VALUE})",
    r"\b(?:redis|valkey)-cli\s(?:[^;|&]*?\s)??-a\s*(?<secret>{VALUE})",
    r#"--from-literal[\s=]+["']?[^\s=]+=(?<secret>{VALUE})"#,
    // The login of a URL, whose password may have a slash; a login without a scheme, unless it is an image's tag before
    // its digest; and the query.
    r#"://(?<secret>[^\s/:@"]*:[0-9]*[^\s"0-9/@][^\s"]*|[^\s/"]+)@"#,
    r#"(?:^|[\s"'=])(?<secret>[[:word:].-]+:[^\s"'@/]+)@(?:[^s]|s[^h]|sh[^a]|sha[^0-9])"#,
    r#"://[^\s"?]*\?(?<secret>[^\s"'\\]+)"#,
    // A container's variables and a probe's headers, as the kubelet logs them and as JSON.
    r"\{Name:[^,]*,Value:(?<secret>.*?),(?:ValueFrom:|\})",
    r#"name\\*":\s*\\*"[^"]*",\s*\\*"value\\*":\s*(?<secret>{VALUE})"#,
    // kubeadm's bootstrap tokens and certificate keys. A digest has a prefix.
    r"(?:^|[^[:word:].-])(?<secret>[a-z0-9]{6}\.[a-z0-9]{16})\b",
    r"(?:^|[^:[:word:].-])(?<secret>[[:xdigit:]]{64})\b",
    // JSON Web Tokens, PEM in Base64, and the tokens of age, GitHub, GitLab, AWS, Slack and Vault.
    r"\b(?<secret>(?:eyJ|LS0tLS1CRUdJTi|AGE-SECRET-KEY-|gh[pousr]_|github_pat_|glpat-|AKIA|xox[a-z]-|hooks\.slack\.com/|hvs\.)[[:word:].+/=-]{16,})",
    // A line of a key whose first line is missing.
    r"(?:^|\s)(?<secret>[[:alnum:]+/]{64,}=*)\s*$",
];

struct Compiled {
    /// Tells in one pass which patterns a line has. Most lines have none.
    any: RegexSet,
    each: Vec<Regex>,
    secret_name: Regex,
    reference: Regex,
}

#[expect(clippy::expect_used, reason = "the patterns are literals")]
static COMPILED: LazyLock<Compiled> = LazyLock::new(|| {
    // With Unicode's word boundaries, any other letter in a line would select a much slower engine.
    let expand = |pattern: &str| {
        let pattern = pattern.replace("{NAME}", NAME).replace("{VALUE}", VALUE);
        pattern.replace(r"\b", r"(?-u:\b)")
    };
    let compile = |pattern| Regex::new(&expand(pattern)).expect("a pattern");
    Compiled {
        any: RegexSet::new(PATTERNS.map(expand)).expect("patterns"),
        each: PATTERNS.map(compile).into(),
        secret_name: compile("{NAME}(?i:s?)(?:_|$)"),
        reference: compile(r"\$\{?(?<name>[[:alpha:]_][[:word:]]*)\}?"),
    }
});

/// Returns where a line has secrets. The spans may overlap.
pub(super) fn find(line: &str) -> Vec<Range<usize>> {
    let patterns = COMPILED.any.matches(line).into_iter();
    let found = patterns.flat_map(|index| COMPILED.each[index].captures_iter(line));
    let spans = found.filter_map(|groups| {
        let quoted = groups.name("secret")?;
        let unquoted = quoted.as_str().trim_start_matches(['\\', '"', '\'']);
        let secret = unquoted.trim_end_matches([';', ',', '`']);
        let start = quoted.end() - unquoted.len();
        let variable = groups.name("variable");
        let is_secret = variable.is_none_or(|name| is_secret_variable(name.as_str(), secret));
        (is_secret && !is_harmless(secret)).then(|| start..start + secret.len())
    });
    spans.collect()
}

/// Whether a value cannot be a secret: nothing, asterisks, a switch, the query of every Kubernetes client, or a variable such as `$TOKEN` or `Bearer $TOKEN`.
fn is_harmless(value: &str) -> bool {
    let value = value.strip_prefix("Bearer ").unwrap_or(value);
    let reference = COMPILED.reference.find(value);
    matches!(value.trim_matches('*'), "" | "true" | "false")
        || value
            .strip_prefix("timeout=")
            .is_some_and(|it| it.trim_end_matches('s').parse::<u16>().is_ok())
        || reference
            .is_some_and(|it| it.len() == value.len() && !value.contains(char::is_lowercase))
}

/// The names of the shell variables that a text uses.
pub(super) fn variables(text: &str) -> impl Iterator<Item = &str> {
    let references = COMPILED.reference.captures_iter(text);
    references.filter_map(|groups| Some(groups.name("name")?.as_str()))
}

/// Whether a variable's name says that it is a secret, or its value could be one.
pub(super) fn is_secret_variable(name: &str, value: &str) -> bool {
    let names_a_path = ["_FILE", "_PATH", "_DIR", "_SOCK"].map(|end| name.ends_with(end));
    if COMPILED.secret_name.is_match(name) && name != "PWD" && !names_a_path.contains(&true) {
        return true;
    }
    let shortest = match value.contains(|it: char| it.is_ascii_digit()) {
        true => 8,
        false => 12,
    };
    value.len() >= shortest
        && value.contains(char::is_alphabetic)
        && !is_path(value)
        && !name.starts_with("REGENT_")
}

pub(super) fn is_path(value: &str) -> bool {
    ["/", "./", "../", "~/"]
        .iter()
        .any(|start| value.starts_with(start))
}
