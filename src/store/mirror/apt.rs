//! Finds Debian's main archive in apt's sources.

use std::fs;
use std::path::Path;

use crate::download::without_login;

const KEYRING: &str = "/debian-archive-";

/// Reads a file of this host, by its path.
pub(super) type Read<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns the entries of apt's source files (name and content, in apt's order) that look like the main archive. An entry
/// may refer to a mirror list, as in Debian's cloud images.
pub(super) fn main_archives(files: &[(String, String)], read: Read<'_>) -> Vec<Entry> {
    let entries = files.iter().flat_map(|(name, text)| {
        if name.ends_with(".sources") {
            deb822(text)
        } else {
            one_line(text)
        }
    });
    let listed = |entry: Entry| {
        let uris = match entry.uri.strip_prefix("mirror+file:") {
            None => vec![entry.uri.clone()],
            Some(list) => {
                let list = format!("/{}", list.trim_start_matches('/'));
                let text = read(&list).unwrap_or_default();
                let first = text
                    .lines()
                    .filter_map(|line| line.split_whitespace().next());
                first.map(str::to_owned).collect()
            }
        };
        uris.into_iter().map(move |uri| Entry {
            uri,
            ..entry.clone()
        })
    };
    entries
        .flat_map(listed)
        .filter(Entry::is_main_archive)
        .collect()
}

/// One entry of apt's sources.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Entry {
    pub(super) uri: String,
    /// Whether only Debian's own keys may sign it.
    has_debians_keys: bool,
    suites: Vec<String>,
    components: Vec<String>,
}

impl Entry {
    /// Whether Debian has signed it. None if neither its keys nor a release file that apt has fetched tell.
    pub(super) fn is_signed_by_debian(&self, read: Read<'_>) -> Option<bool> {
        if self.has_debians_keys {
            return Some(true);
        }
        let uri = without_login(self.uri.trim_end_matches('/'));
        let name = uri
            .split_once("://")?
            .1
            .replace('_', "%5f")
            .replace('/', "_");
        let release = |suite| {
            read(&format!(
                "/var/lib/apt/lists/{name}_dists_{suite}_InRelease"
            ))
        };
        let release = self.suites.iter().find_map(release)?;
        Some(release.lines().any(|line| line == "Origin: Debian"))
    }

    /// Whether this is the archive with the pool that releases are made from: Debian's own suites, without the
    /// archives of security updates and of other vendors.
    fn is_main_archive(&self) -> bool {
        const SUITES: &[&str] = &[
            "bookworm",
            "trixie",
            "forky",
            "sid",
            "oldstable",
            "stable",
            "testing",
            "unstable",
        ];
        let http = self.uri.starts_with("http://") || self.uri.starts_with("https://");
        let suite = self
            .suites
            .iter()
            .any(|suite| SUITES.contains(&suite.as_str()));
        // A vendor may name its suites like Debian's; the path is what mirrors have in common.
        let path = self
            .uri
            .trim_end_matches('/')
            .rsplit('/')
            .any(|part| part == "debian");
        http && suite && path && self.components.iter().any(|component| component == "main")
    }
}

/// Returns the name and content of each of apt's source files.
pub(super) fn source_files() -> Vec<(String, String)> {
    let directory = Path::new("/etc/apt/sources.list.d");
    let mut files: Vec<_> = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    files.sort();
    files.insert(0, "/etc/apt/sources.list".into());
    let named = files
        .into_iter()
        .filter_map(|path| Some((path.to_str()?.to_owned(), fs::read_to_string(path).ok()?)));
    named
        .filter(|(name, _)| name.ends_with(".list") || name.ends_with(".sources"))
        .collect()
}

/// Parses `deb [option=value] URI SUITE COMPONENT…` lines.
fn one_line(text: &str) -> Vec<Entry> {
    let lines = text
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default());
    lines
        .filter_map(|line| {
            let rest = line.trim().strip_prefix("deb ")?.trim_start();
            let rest = if rest.starts_with('[') {
                rest.split_once(']')?.1
            } else {
                rest
            };
            let mut words = rest.split_whitespace().map(str::to_owned);
            Some(Entry {
                uri: words.next()?,
                has_debians_keys: line.contains(KEYRING),
                suites: vec![words.next()?],
                components: words.collect(),
            })
        })
        .collect()
}

/// Parses stanzas of `Field: value` lines, continued by lines that begin with a blank.
fn deb822(text: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    for stanza in lines.split(|line| line.trim().is_empty()) {
        let field = |name: &str| -> Vec<String> {
            let mut lines = stanza.iter().skip_while(|line| !field_is(line, name));
            let first = lines
                .next()
                .and_then(|line| line.split_once(':'))
                .map_or("", |(_, value)| value);
            let more = lines.take_while(|line| line.starts_with([' ', '\t']));
            std::iter::once(first)
                .chain(more.copied())
                .flat_map(str::split_whitespace)
                .map(str::to_owned)
                .collect()
        };
        let off = field("Enabled")
            .iter()
            .any(|value| value == "no" || value == "false");
        if off || !field("Types").iter().any(|kind| kind == "deb") {
            continue;
        }
        for uri in field("URIs") {
            entries.push(Entry {
                uri,
                has_debians_keys: field("Signed-By").concat().contains(KEYRING),
                suites: field("Suites"),
                components: field("Components"),
            });
        }
    }
    entries
}

fn field_is(line: &str, name: &str) -> bool {
    line.split_once(':')
        .is_some_and(|(field, _)| field.eq_ignore_ascii_case(name))
}
