//! The secrets that a process knows by value, so that it finds them without any words around them.

use std::collections::BTreeMap;
use std::ops::Range;

use aho_corasick::AhoCorasick;

use super::{MASK, patterns};

pub(super) struct Known {
    environment: BTreeMap<String, String>,
    /// Each secret, with what replaces it.
    masks: BTreeMap<String, String>,
    /// Searches for the keys of `masks`.
    searcher: Option<AhoCorasick>,
}

impl Known {
    /// The secrets among these environment variables.
    pub(super) fn new(environment: BTreeMap<String, String>) -> Self {
        let mut known = Self {
            environment: environment.clone(),
            masks: BTreeMap::new(),
            searcher: None,
        };
        for (name, value) in &environment {
            if patterns::is_secret_variable(name, value) {
                known.add(value, &format!("${name}"));
            }
            known.add_secrets_of(value);
        }
        known.index();
        known
    }

    pub(super) fn remember(&mut self, text: &str) {
        for name in patterns::variables(text) {
            let value = self.environment.get(name).cloned().unwrap_or_default();
            if !patterns::is_path(&value) {
                self.add(&value, &format!("${name}"));
            }
        }
        self.add_secrets_of(text);
        self.index();
    }

    /// Returns where a line has known secrets, and what replaces each. The spans may overlap.
    pub(super) fn find<'a>(
        &'a self,
        line: &'a str,
    ) -> impl Iterator<Item = (Range<usize>, &'a str)> {
        let searchers = self.searcher.iter();
        let found = searchers.flat_map(move |it| it.find_overlapping_iter(line));
        found.map(move |it| (it.range(), self.masks[&line[it.range()]].as_str()))
    }

    fn add_secrets_of(&mut self, text: &str) {
        for line in text.lines() {
            for span in patterns::find(line) {
                let secret = &line[span];
                self.add(secret, MASK);
                // A program may print only the password of `user:password`, or the token of `Bearer token`.
                if let Some((_, rest)) = secret.split_once([':', ' ']) {
                    self.add(rest.trim_matches(['"', '\'']), MASK);
                }
                let parameters = secret.split('&').filter_map(|it| it.split_once('='));
                for (name, value) in parameters {
                    if patterns::is_secret_variable(name, value) {
                        self.add(value, MASK);
                    }
                }
            }
        }
    }

    /// Adds each line of a secret, unless it would match all over a log.
    fn add(&mut self, secret: &str, mask: &str) {
        for line in secret.lines().map(str::trim) {
            let shortest = match line.contains(char::is_alphabetic) {
                true => 4,
                false => 6,
            };
            let is_common = matches!(line, "true" | "false" | "none") || MASK.contains(line);
            if line.len() >= shortest && !is_common {
                let entry = self.masks.entry(line.to_owned());
                entry.or_insert_with(|| mask.to_owned());
            }
        }
    }

    fn index(&mut self) {
        // This fails only for gigabytes of secrets.
        self.searcher = AhoCorasick::new(self.masks.keys()).ok();
    }
}
