//! Removes secrets from text that regent stores or passes on: evidence, support archives and a command's output
//! (ADR 66).
//!
//! A secret is found by the [`patterns`] around it, or because this process has [`known`] it: from its environment, or
//! from a text that was given to [`remember`].

mod known;
mod patterns;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::sync::{LazyLock, PoisonError, RwLock};

use self::known::Known;

/// What stands in place of a secret. The value of an environment variable is replaced by `$NAME` instead.
pub const MASK: &str = "[secret]";

/// A private key whose last line is missing hides this many lines. An RSA key of 8192 bits has 100.
const LONGEST_KEY: usize = 110;

static KNOWN: LazyLock<RwLock<Known>> = LazyLock::new(|| {
    let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    RwLock::new(Known::new(environment.collect()))
});

/// Remembers the secrets of a user's command, URL or header, and the values of the variables that it names. From then
/// on they are removed wherever they appear.
pub fn remember(text: &str) {
    let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
    known.remember(text);
}

/// Returns `text` without its secrets.
pub fn redact(text: &str) -> String {
    let mut redactor = Redactor::default();
    let lines = text.split('\n').filter_map(|line| redactor.line(line));
    Vec::from_iter(lines).join("\n")
}

/// Redacts the last `limit` bytes of a log. A first line that was cut is dropped, because it may begin inside a secret.
pub fn redact_tail(log: &[u8], limit: usize) -> String {
    let mut tail = &log[log.len().saturating_sub(limit)..];
    if log.len() >= limit {
        let mut parts = tail.splitn(2, |byte| *byte == b'\n');
        tail = parts.nth(1).unwrap_or_default();
    }
    redact(&String::from_utf8_lossy(tail))
}

/// Redacts a stream of lines.
#[derive(Debug, Default)]
pub struct Redactor {
    /// How many more lines may belong to a private key.
    key_lines: usize,
}

impl Redactor {
    /// Returns the next line without its secrets, or `None` if it continues a private key.
    pub fn line(&mut self, line: &str) -> Option<String> {
        let key = line
            .find("-----BEGIN")
            .filter(|at| line[*at..].contains("PRIVATE KEY"));
        if key.is_some() {
            self.key_lines = LONGEST_KEY;
        }
        let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
        if self.key_lines == 0 {
            return Some(redact_line(line, &known));
        }
        self.key_lines = match line.contains("-----END") {
            true => 0,
            false => self.key_lines - 1,
        };
        key.map(|at| redact_line(&line[..at], &known) + "[private key]")
    }
}

fn redact_line(line: &str, known: &Known) -> String {
    let by_pattern = patterns::find(line).into_iter().map(|span| (span, MASK));
    let mut secrets = Vec::from_iter(known.find(line).chain(by_pattern));
    secrets.sort_by_key(|(span, _)| (span.start, Reverse(span.end)));
    let (mut clean, mut done) = (String::with_capacity(line.len()), 0);
    for (span, mask) in secrets {
        // Secrets that overlap share one mask.
        if span.start >= done {
            clean.extend([&line[done..span.start], mask]);
        }
        done = done.max(span.end);
    }
    clean + &line[done..]
}
