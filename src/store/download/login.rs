//! Logins for download mirrors: from a URL, or from the user's netrc file.

use std::env;
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use percent_encoding::percent_decode_str;

use super::DownloadError;

/// `user:password`.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Login(..)")]
pub(super) struct Login(Vec<u8>);

impl Login {
    /// Returns the value of the `Authorization` header.
    pub(super) fn header(&self) -> String {
        format!("Basic {}", BASE64_STANDARD.encode(&self.0))
    }
}

/// Splits a URL into the same URL without a login, and the login.
pub(super) fn split_login(url: &str) -> (String, Option<Login>) {
    let split = || {
        let (scheme, rest) = url.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (login, host) = authority.rsplit_once('@')?;
        let colon = if login.contains(':') { "" } else { ":" };
        let login = percent_decode_str(login).chain(colon.bytes()).collect();
        Some((format!("{scheme}://{host}{path}"), Some(Login(login))))
    };
    split().unwrap_or_else(|| (url.to_owned(), None))
}

/// Returns a URL without its login, for messages.
pub(crate) fn without_login(url: &str) -> String {
    split_login(url).0
}

/// The `machine` entries of a netrc file. A `default` entry is ignored: it would send one login to every server.
#[derive(Debug, Default)]
pub(super) struct Netrc(Vec<(String, Login)>);

impl Netrc {
    /// Reads the file that `NETRC` names, or else `~/.netrc` if it is readable.
    pub(super) fn of_this_user() -> Result<Self, DownloadError> {
        let read =
            |path: &PathBuf| regent_model::file::read_document(path).map(|text| Self::parse(&text));
        match env::var_os("NETRC").filter(|path| !path.is_empty()) {
            Some(path) => read(&PathBuf::from(&path)).map_err(|error| DownloadError::Setting {
                name: format!("NETRC ({})", path.display()),
                reason: error.to_string(),
            }),
            None => {
                let home = env::home_dir().map(|home| home.join(".netrc"));
                Ok(home.and_then(|path| read(&path).ok()).unwrap_or_default())
            }
        }
    }

    pub(super) fn parse(bytes: &[u8]) -> Self {
        let text = regent_model::text::decode_lossy(bytes);
        let lines = text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let mut words = lines.flat_map(words);
        let mut entries: Vec<[String; 3]> = Vec::new();
        while let Some(word) = words.next() {
            if word == "machine" || word == "default" {
                entries.push(Default::default());
            }
            let keys = ["machine", "login", "password"];
            if let Some(field) = keys.iter().position(|key| *key == word)
                && let (Some(entry), Some(value)) = (entries.last_mut(), words.next())
            {
                entry[field] = value;
            }
        }
        let named = entries.into_iter().filter(|[host, ..]| !host.is_empty());
        let entry = |[host, user, password]: [String; 3]| {
            (host, Login(format!("{user}:{password}").into_bytes()))
        };
        Self(named.map(entry).collect())
    }

    pub(super) fn login(&self, host: &str) -> Option<&Login> {
        let mut entries = self.0.iter();
        let found = entries.find(|(name, _)| name.eq_ignore_ascii_case(host));
        found.map(|(_, login)| login)
    }
}

/// Splits a line at white space. A word in double quotes may contain spaces and backslash escapes, as for curl.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut rest) = (Vec::new(), line.chars());
    while let Some(first) = rest.find(|c| !c.is_whitespace()) {
        let mut word = String::new();
        if first == '"' {
            while let Some(c) = rest.next().filter(|c| *c != '"') {
                word.extend(if c == '\\' { rest.next() } else { Some(c) });
            }
        } else {
            word.push(first);
            word.extend(rest.by_ref().take_while(|c| !c.is_whitespace()));
        }
        words.push(word);
    }
    words
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn login(text: &str) -> Option<Login> {
        Some(Login(text.into()))
    }

    #[test]
    fn a_login_is_split_from_a_url() {
        let plain = "https://m.example:8443/a@b";
        assert_eq!(split_login(plain), (plain.to_owned(), None));
        for (written, meant) in [("ada:p%2Fw@d", "ada:p/w@d"), ("token", "token:")] {
            let url = plain.replace("://", &format!("://{written}@"));
            assert_eq!(split_login(&url), (plain.to_owned(), login(meant)));
        }
    }

    #[test]
    fn netrc_files_are_read_as_people_write_them() {
        let text = "\u{feff}# machine a.example login commented\r\n\
                    machine a.example login ada password machine\r\n\r\n\
                    machine B.example\n\tlogin bob\n\tpassword \"two \\\"words\"\n\
                    default login anonymous password guest\n";
        let netrc = Netrc::parse(text.as_bytes());
        let of = |host| netrc.login(host).cloned();
        assert_eq!(of("a.example"), login("ada:machine"));
        assert_eq!(of("b.example"), login("bob:two \"words"));
        assert_eq!(of("c.example"), None);
        assert!(!format!("{netrc:?}").contains("words"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(44) })]

        #[test]
        fn any_quoted_password_is_read_back(password in "[ -~]{0,20}") {
            let quoted = password.replace('\\', "\\\\").replace('"', "\\\"");
            let text = format!("machine m login u password \"{quoted}\"");
            let found = Netrc::parse(text.as_bytes()).login("m").cloned();
            prop_assert_eq!(found, login(&format!("u:{password}")));
        }
    }
}
