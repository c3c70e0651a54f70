//! Combines shell text, such as calls of the files in `scripts/`, into one script.

/// Puts shell text that defines functions or variables before a script. The script's first line stays first, because it
/// names the script in logs and errors.
pub(crate) fn with_prelude(prelude: &[&str], script: &str) -> String {
    let (title, body) = script.split_once('\n').unwrap_or(("", script));
    format!("{title}\n{}\n{body}", prelude.join("\n"))
}

/// Runs the steps in order until one fails. As in any `&&` list, `set -e` has no effect inside a step.
pub(super) fn all_of<S: AsRef<str>>(steps: impl IntoIterator<Item = S>) -> String {
    let steps = steps.into_iter();
    steps.fold("true".to_owned(), |list, step| {
        format!("{list} && {{\n{}\n}}", step.as_ref())
    })
}

/// Defines a shell function, for a script file to call.
pub(super) fn function(name: &str, body: &str) -> String {
    format!("{name}() {{\n{body}\n}}\n")
}
