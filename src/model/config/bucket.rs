//! The place of backups in S3-compatible storage.

use std::fmt;
use std::str::FromStr;

use serde_json::{Value, json};

use super::diagnostic::ValueError;
use super::rule::{Spelling, serde_as_text};
use crate::url::Url;

const EXAMPLE: &str = "https://s3.eu-central-1.amazonaws.com/my-bucket/backups";

/// A bucket and a directory in it: `http[s]://HOST[:PORT]/BUCKET[/DIRECTORY]`. No part needs quoting in a shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    /// The bucket's URL, without a final slash.
    pub url: String,
    /// What precedes the names of objects: nothing, or a path with a final slash.
    pub prefix: String,
}

fn is_plain(word: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    !word.is_empty() && word.chars().all(is_allowed)
}

impl Bucket {
    /// The region in an address of AWS. Most other servers accept the default.
    pub fn region(&self) -> &str {
        let host = self.url.split_once(".amazonaws.com");
        let region = host.and_then(|(host, _)| Some(host.rsplit_once('.')?.1));
        region.unwrap_or("us-east-1")
    }
}

impl FromStr for Bucket {
    type Err = ValueError;
    /// An error does not repeat the text, which may hold a key.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let wrong = |why: &str| {
            ValueError::new(why).hint(format!(
                "write the server, the bucket and optionally a directory, such as `{EXAMPLE}`"
            ))
        };
        let url = Url::parse(text).ok();
        let url = url.filter(|url| ["http", "https"].contains(&url.scheme()));
        let url = url.ok_or_else(|| wrong("this is not an `https` or `http` URL"))?;
        if !url.username().is_empty() || url.password().is_some() || url.query().is_some() {
            let hint = "`regent up` reads them from REGENT_S3_ACCESS_KEY_ID and REGENT_S3_SECRET_ACCESS_KEY";
            return Err(ValueError::new("credentials cannot be part of this URL").hint(hint));
        }
        let host = url.host_str().unwrap_or_default();
        if host.ends_with(".amazonaws.com") && !host.starts_with("s3") {
            return Err(wrong(
                "the bucket belongs in the path, not in the host name",
            ));
        }
        let words = Vec::from_iter(url.path().split('/').filter(|word| !word.is_empty()));
        let [bucket, directories @ ..] = &*words else {
            return Err(wrong("this URL names no bucket"));
        };
        if !is_plain(host) || !words.iter().all(|word| is_plain(word)) || url.fragment().is_some() {
            return Err(wrong(
                "names in this URL can have only letters, digits, `.`, `_` and `-`",
            ));
        }
        Ok(Self {
            url: format!("{}/{bucket}", url.origin().ascii_serialization()),
            prefix: directories.iter().map(|it| format!("{it}/")).collect(),
        })
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("{}/{}", self.url, self.prefix).trim_end_matches('/'))
    }
}

impl Spelling for Bucket {
    fn schema() -> Value {
        json!({"type": "string", "pattern": "^https?://[^/]+/.+$", "examples": [EXAMPLE]})
    }
}

serde_as_text!(Bucket, "the URL of a bucket");

pub(super) fn parse_region(text: &str) -> Result<String, ValueError> {
    let error =
        || ValueError::new(format!("`{text}` is not a region")).hint("write it as `eu-central-1`");
    is_plain(text).then(|| text.to_owned()).ok_or_else(error)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_url_names_the_bucket_the_directory_and_the_region() {
        for (text, url, prefix, region) in [
            (
                "https://s3.eu-west-1.amazonaws.com/b/x//y/",
                "https://s3.eu-west-1.amazonaws.com/b",
                "x/y/",
                "eu-west-1",
            ),
            (
                "https://s3.amazonaws.com/b",
                "https://s3.amazonaws.com/b",
                "",
                "us-east-1",
            ),
            (
                "http://NAS.example:9000/b/",
                "http://nas.example:9000/b",
                "",
                "us-east-1",
            ),
        ] {
            let bucket: Bucket = text.parse().unwrap();
            assert_eq!(
                (&*bucket.url, &*bucket.prefix, bucket.region()),
                (url, prefix, region)
            );
        }
    }

    #[test]
    fn a_refusal_repeats_no_key() {
        for text in [
            "s3://hunter2",
            "https://id:hunter2@nas/b",
            "https://nas/b?key=hunter2",
            "https://hunter2",
            "https://hunter2.s3.amazonaws.com/x",
            "https://nas/$(hunter2)",
        ] {
            let error = text.parse::<Bucket>().unwrap_err();
            assert!(!error.in_full().contains("hunter2"), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 256, ..regent_testing::seeded(99) })]

        #[test]
        fn a_bucket_reads_back_and_needs_no_quotes(text in "https?://[a-c.:9$]{1,6}/[a-b/.' $%;]{0,8}") {
            if let Ok(bucket) = text.parse::<Bucket>() {
                let written = bucket.to_string();
                prop_assert!(is_plain(&written.replace([':', '/'], "")));
                prop_assert_eq!(written.parse::<Bucket>().unwrap(), bucket);
            }
        }
    }
}
