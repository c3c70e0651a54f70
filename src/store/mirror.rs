//! The ordered list of Debian mirrors.

mod apt;

use std::fs;

use jiff::Timestamp;
use regent_model::program;

use super::download::without_login;
use super::error::FetchError;
use super::snapshot::SnapshotArchive;

/// The variable that lists mirrors: base URLs in order of preference, separated by spaces.
const VARIABLE: &str = "REGENT_DEBIAN_MIRRORS";

/// Base URLs of Debian mirrors, in the order in which to ask them; never empty. A file's URL is the base, `/`,
/// and its path (`pool/main/…`); so a dated base of a snapshot service is a mirror like any other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirrors(Vec<String>);

impl Mirrors {
    /// Reads `REGENT_DEBIAN_MIRRORS`, or else the main archive in the host's apt sources. A host without one, such as
    /// Ubuntu, gets `mmdebstrap`'s default mirror, and then today's state of the snapshot archive.
    ///
    /// # Errors
    /// When nothing names a mirror, and the snapshot archive is switched off.
    pub fn of_this_machine() -> Result<Self, FetchError> {
        let named = std::env::var(VARIABLE).unwrap_or_default();
        let named: Vec<&str> = named.split_whitespace().collect();
        if !named.is_empty() {
            return Self::new(named);
        }
        let snapshot =
            SnapshotArchive::from_environment().map(|it| snapshot_mirror(&it, Timestamp::now()));
        let public = Vec::from_iter(default_mirror().into_iter().chain(snapshot));
        Self::from_sources(
            &apt::source_files(),
            &|path| fs::read_to_string(path).ok(),
            &public,
        )
    }

    /// Mirrors by base URL.
    ///
    /// # Errors
    /// When there is none.
    pub fn new<'a>(bases: impl IntoIterator<Item = &'a str>) -> Result<Self, FetchError> {
        let mut mirrors: Vec<String> = Vec::new();
        for base in bases {
            let base = base.trim_end_matches('/').to_owned();
            if !mirrors.contains(&base) {
                mirrors.push(base);
            }
        }
        if mirrors.is_empty() {
            Err(FetchError::NoMirror)
        } else {
            Ok(Self(mirrors))
        }
    }

    /// The base URLs, in order.
    pub fn bases(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// Removes the user name and password from a mirror URL, for messages.
    pub fn url_without_login(url: &str) -> String {
        without_login(url)
    }

    /// Chooses among apt's sources. Unless one is known to be Debian's, the `public` mirrors come too. A source that only
    /// looks like the archive stays before them, because it may be all that the host can reach.
    fn from_sources(
        files: &[(String, String)],
        read: apt::Read<'_>,
        public: &[String],
    ) -> Result<Self, FetchError> {
        let mut entries = apt::main_archives(files, read);
        entries.retain(|entry| entry.is_signed_by_debian(read) != Some(false));
        let is_known = entries
            .iter()
            .any(|entry| entry.is_signed_by_debian(read).is_some());
        let own = entries.iter().map(|entry| &entry.uri);
        Self::new(
            own.chain(public.iter().filter(|_| !is_known))
                .map(String::as_str),
        )
    }
}

/// Returns the mirror that the installed `mmdebstrap` uses by default. It has no option that prints it.
fn default_mirror() -> Option<String> {
    let script = fs::read_to_string(program::find("mmdebstrap")?).ok()?;
    let assignments = script.lines().filter(|line| line.contains("$mirror"));
    let mut quoted = assignments.flat_map(|line| line.split(['\'', '"']));
    let url = quoted.find(|text| text.starts_with("http") && text.ends_with("/debian"));
    url.map(str::to_owned)
}

/// The archive as it was at the start of the day of `now`. That path of a snapshot archive is a complete mirror.
fn snapshot_mirror(archive: &SnapshotArchive, now: Timestamp) -> String {
    let day = now.strftime("%Y%m%dT000000Z");
    format!("{}/archive/debian/{day}", archive.base())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirrors(name: &str, text: &str) -> Vec<String> {
        mirrors_beside(name, text, &[])
    }

    fn mirrors_beside(name: &str, text: &str, public: &[String]) -> Vec<String> {
        let read = |path: &str| {
            let text = match path.trim_start_matches("/var/lib/apt/lists/") {
                "/etc/apt/mirrors/debian.list" => {
                    "# a comment\nhttps://listed.example/debian priority:1\n"
                }
                "own.example_debian_dists_stable_InRelease" => "Hash: SHA256\n\nOrigin: Debian\n",
                "vendor.example_linux_debian_amd64_dists_stable_InRelease" => "Origin: Vendor\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        Mirrors::from_sources(&[(name.to_owned(), text.to_owned())], &read, public)
            .map(|mirrors| mirrors.0)
            .unwrap_or_default()
    }

    #[test]
    fn a_host_without_a_known_debian_source_gets_the_public_mirrors() {
        for (line, expected) in [
            ("deb http://own.example/ubuntu noble main", "public"),
            (
                "deb https://vendor.example/linux/debian/amd64 stable main",
                "public",
            ),
            (
                "deb http://unfetched.example/debian stable main",
                "http://unfetched.example/debian public",
            ),
            (
                "deb http://ada:x@own.example/debian/ stable main",
                "http://ada:x@own.example/debian",
            ),
            (
                "deb [signed-by=/keys/debian-archive-keyring.gpg] http://a.example/debian sid main",
                "http://a.example/debian",
            ),
        ] {
            assert_eq!(
                mirrors_beside("x.list", line, &["public".into()]).join(" "),
                expected
            );
        }
    }

    #[test]
    fn mmdebstrap_names_a_default_mirror() {
        if program::find("mmdebstrap").is_none() {
            return regent_testing::skipped::because("mmdebstrap is not installed");
        }
        assert!(default_mirror().is_some_and(|url| url.parse::<reqwest::Url>().is_ok()));
    }

    #[test]
    fn a_day_of_the_snapshot_archive_is_a_mirror() {
        let now = "2026-03-04T15:16:17Z".parse().unwrap();
        let archive = SnapshotArchive::parse("http://snapshots.example/").unwrap();
        let expected = "http://snapshots.example/archive/debian/20260304T000000Z";
        assert_eq!(snapshot_mirror(&archive, now), expected);
    }

    #[test]
    fn deb822_sources_give_the_main_archive() {
        let text = include_str!("fixtures/debian.sources");
        assert_eq!(
            mirrors("debian.sources", text),
            ["http://one.example/debian", "http://two.example/debian"]
        );
    }

    #[test]
    fn a_list_of_mirrors_is_read() {
        let text = "Types: deb\nURIs: mirror+file:///etc/apt/mirrors/debian.list\nSuites: trixie\nComponents: main\n";
        assert_eq!(
            mirrors("debian.sources", text),
            ["https://listed.example/debian"]
        );
    }

    #[test]
    fn one_line_sources_give_the_main_archive() {
        let text = include_str!("fixtures/sources.list");
        let expected = [
            "https://one.example/debian",
            "http://snapshot.example/archive/debian/20260101T000000Z",
        ];
        assert_eq!(mirrors("/etc/apt/sources.list", text), expected);
    }

    #[test]
    fn no_mirror_is_an_error() {
        assert!(matches!(Mirrors::new([]), Err(FetchError::NoMirror)));
        assert_eq!(
            mirrors("x.list", "deb http://vendor.example/apt stable main"),
            Vec::<String>::new()
        );
    }
}
