//! Targets that name a node by what runs on it: `pod:NAMESPACE/SELECTOR` and `lease:NAMESPACE/NAME`.

mod locate;
mod selector;

use std::fmt;

pub use self::locate::{LocateError, START_TIMEOUT, locate};
use regent_model::name::NameError;
use regent_model::text::printable;

/// The longest target, in characters.
const MAX_LENGTH: usize = 1000;

/// The longest part of a file name that a target gets.
const MAX_SLUG: usize = 60;

const FORMS: &str = "write `pod:NAMESPACE/SELECTOR`, `pod:NAMESPACE/NAME` or `lease:NAMESPACE/NAME`, such as `pod:default/app=web`";

/// Pods or a Lease, whose node a fault hits. Parse a [`Target`](super::Target) to get one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectTarget {
    kind: Kind,
    namespace: String,
    /// A name, or a label selector in its canonical form.
    selector: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Pod,
    Lease,
}

impl ObjectTarget {
    /// Whether text has a character that only such a target can have.
    pub(super) fn looks_like_object_target(text: &str) -> bool {
        text.contains([':', '/', '='])
    }

    pub(super) fn parse(text: &str) -> Result<Self, NameError> {
        Self::checked(text).map_err(|why| NameError::Target {
            target: printable(text, 100),
            why: printable(&why, 400),
        })
    }

    fn checked(text: &str) -> Result<Self, String> {
        if text.len() > MAX_LENGTH {
            return Err(format!("it is longer than {MAX_LENGTH} characters"));
        }
        let (kind, rest) = text.split_once(':').unwrap_or_default();
        let kind = match kind.trim().to_ascii_lowercase().as_str() {
            "pod" | "pods" => Kind::Pod,
            "lease" | "leases" => Kind::Lease,
            "" if !text.contains('/') => {
                return Err(format!(
                    "{FORMS}; in a YAML list, quote a selector that has a comma"
                ));
            }
            _ => return Err(FORMS.to_owned()),
        };
        let parts = rest.split_once('/');
        let parts = parts.map(|(namespace, rest)| (namespace.trim(), rest.trim()));
        let Some((namespace, rest)) = parts.filter(|(namespace, _)| is_namespace(namespace)) else {
            return Err(format!("it must begin with a namespace: {FORMS}"));
        };
        let selector = match kind {
            _ if is_object_name(rest) => rest.to_owned(),
            _ if rest.is_empty() => return Err(format!("it ends with the namespace: {FORMS}")),
            Kind::Pod => selector::canonical(rest)?,
            Kind::Lease => return Err(format!("`{rest}` is not the name of a Lease")),
        };
        Ok(Self {
            kind,
            namespace: namespace.to_owned(),
            selector,
        })
    }

    /// A short name for files, such as `pod-default-app-web`.
    pub(super) fn slug(&self) -> String {
        let text = self.to_string();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric());
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        let slug: String = words.join("-").chars().take(MAX_SLUG).collect();
        slug.trim_end_matches('-').to_owned()
    }

    /// Whether a new cluster may have such objects without any manifest.
    pub fn is_system(&self) -> bool {
        super::workload_impact::is_system_namespace(&self.namespace)
    }

    /// The command that lists the objects to choose from.
    pub fn listing(&self) -> String {
        let namespace = &self.namespace;
        match self.kind {
            Kind::Pod => format!("regent kubectl get pods -n {namespace} -o wide --show-labels"),
            Kind::Lease => format!("regent kubectl get leases -n {namespace}"),
        }
    }
}

impl fmt::Display for ObjectTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Pod => "pod",
            Kind::Lease => "lease",
        };
        write!(f, "{kind}:{}/{}", self.namespace, self.selector)
    }
}

fn is_namespace(text: &str) -> bool {
    text.len() <= 63 && !text.contains('.') && is_object_name(text)
}

/// Whether text is a DNS subdomain (RFC 1123), as the names of pods and Leases are.
fn is_object_name(text: &str) -> bool {
    let is_part = |part: &str| {
        let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        !part.is_empty() && part.bytes().all(is_allowed) && part.trim_matches('-') == part
    };
    text.len() <= 253 && text.split('.').all(is_part)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::{Scenario, Target};

    #[test]
    fn every_selector_has_one_spelling() {
        for (typed, canonical) in [
            ("pod:shop/app=web", "pod:shop/app=web"),
            (
                "Pods: shop/ app == web , !canary ",
                "pod:shop/app=web,!canary",
            ),
            (
                "pod:shop/app.kubernetes.io/name=web,example.com/tier!=",
                "pod:shop/app.kubernetes.io/name=web,example.com/tier!=",
            ),
            (
                "pod:shop/tier in(a, b),zone  notin ( c ),rank > 3,Owner",
                "pod:shop/tier in (a,b),zone notin (c),rank>3,Owner",
            ),
            ("pod:shop/db-0", "pod:shop/db-0"),
            ("lease:shop/1a2b.example.com", "lease:shop/1a2b.example.com"),
        ] {
            assert_eq!(typed.parse::<Target>().unwrap().to_string(), canonical);
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (typed, named) in [
            ("pod:app=web", "must begin with a namespace"),
            (
                "pod:app.kubernetes.io/name=web",
                "must begin with a namespace",
            ),
            ("pod:shop/", "ends with the namespace"),
            ("pod/web", "write `pod:NAMESPACE/SELECTOR`"),
            ("service:shop/web", "write `pod:NAMESPACE/SELECTOR`"),
            ("tier=db", "quote a selector that has a comma"),
            ("lease:shop/app=web", "not the name of a Lease"),
            ("pod:shop/app=web,", "empty requirement"),
            ("pod:shop/app=a b", "`a b` is not a valid label"),
            ("pod:shop/app: web", "is not a requirement"),
            ("pod:shop/app in (a", "is not a requirement"),
            ("pod:shop/rank>x", "is not a requirement"),
            ("pod:shop/a=\u{1b}[2J", "\\u{1b}"),
        ] {
            let error = typed.parse::<Target>().unwrap_err().to_string();
            assert!(error.contains(named), "{typed}: {error}");
        }
    }

    #[test]
    fn a_run_s_directory_is_short_and_plain() {
        let slug = |target: &str| Scenario::power_cut(target.parse().unwrap()).slug();
        assert_eq!(
            slug("pod:shop/example.com/app in (a,b)"),
            "power-cut-pod-shop-example-com-app-in-a-b"
        );
        assert_eq!(slug(&format!("lease:a/{}", "b".repeat(253))).len(), 70);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, ..regent_testing::seeded(1) })]

        #[test]
        fn an_accepted_target_reads_back(rest in "(a|b1|/|=|!|,| in | notin |\\(|\\)|>| |é|\\|){0,7}") {
            if let Ok(target) = format!("pod:shop/{rest}").parse::<Target>() {
                let text = target.to_string();
                prop_assert!(text.is_ascii() && !text.contains('|'));
                prop_assert_eq!(text.parse::<Target>().unwrap(), target);
            }
        }
    }
}
