//! "Did you mean …?" suggestions for unknown keys and values.

/// Other tools' names for keys of `cluster.yaml`.
const SYNONYMS: &[(&str, &str)] = &[
    ("cp", "controlPlane"),
    ("masters", "controlPlane"),
    ("master", "controlPlane"),
    ("controllers", "controlPlane"),
    ("agents", "workers"),
    ("nodes", "workers"),
    ("nodes", "count"),
    ("lb", "loadBalancer"),
    ("haproxy", "loadBalancer"),
    ("version", "kubernetes"),
    ("kubernetesversion", "kubernetes"),
    ("k8s", "kubernetes"),
    ("networking", "network"),
    ("replicas", "count"),
    ("ram", "memory"),
    ("vcpus", "cpus"),
    ("cores", "cpus"),
    ("nodesubnet", "cidr"),
    ("subnet", "cidr"),
    ("podcidr", "podSubnet"),
    ("servicecidr", "serviceSubnet"),
    ("uri", "connect"),
    ("containerpath", "nodePath"),
    ("mountpath", "nodePath"),
    ("extramounts", "mounts"),
    ("cafile", "ca"),
    ("ca", "caFile"),
    ("insecure", "tls"),
    ("password", "passwordFile"),
    ("metallb", "loadBalancer"),
    ("certs", "certificates"),
];

/// The maximum edit distance of a suggestion. Typos differ by one or two edits.
const MAX_DISTANCE: usize = 2;

/// The shortest prefix that matches a candidate.
const MIN_PREFIX: usize = 3;

/// Whether `word` is a synonym of `candidate`, or differs from it by at most one edit.
pub(super) fn is_near(word: &str, candidate: &str) -> bool {
    SYNONYMS.contains(&(&word.to_lowercase(), candidate))
        || strsim::levenshtein(word, candidate) <= 1
}

/// Returns the candidate that `word` probably means. It may differ in case, `-` and `_`, be a synonym, start with
/// `word`, or differ by up to two edits that affect less than half of its letters.
pub(super) fn closest<'c>(
    word: &str,
    candidates: impl Iterator<Item = &'c str>,
) -> Option<&'c str> {
    let plain = |word: &str| word.replace(['-', '_'], "").to_lowercase();
    let wanted = plain(word);
    candidates
        .filter_map(|candidate| {
            let own = plain(candidate);
            let distance = if SYNONYMS.contains(&(&wanted, candidate)) {
                0
            } else if wanted.len() >= MIN_PREFIX && own.starts_with(&wanted) {
                1
            } else {
                strsim::damerau_levenshtein(&wanted, &own)
            };
            (distance <= MAX_DISTANCE && distance * 2 < candidate.len())
                .then_some((distance, candidate))
        })
        .min()
        .map(|(_, candidate)| candidate)
}

/// Lists words: `a`, `b` and `c`.
pub(super) fn list<'w>(words: impl Iterator<Item = &'w str>, conjunction: &str) -> String {
    let quoted: Vec<_> = words.map(|word| format!("`{word}`")).collect();
    match quoted.as_slice() {
        [] => String::new(),
        [only] => only.clone(),
        [first @ .., last] => format!("{} {conjunction} {last}", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_errors_and_other_words_are_recognised() {
        let keys = [
            "controlPlane",
            "workers",
            "loadBalancer",
            "count",
            "memory",
            "cpus",
        ];
        for (word, meant) in [
            ("controlplane", "controlPlane"),
            ("control-plane", "controlPlane"),
            ("controlPlanes", "controlPlane"),
            ("masters", "controlPlane"),
            ("worker", "workers"),
            ("wrokers", "workers"),
            ("memmory", "memory"),
            ("cpu", "cpus"),
            ("load", "loadBalancer"),
        ] {
            assert_eq!(closest(word, keys.into_iter()), Some(meant), "{word}");
        }
        for word in ["kind", "metadata", "spec", "x", "", "contents"] {
            assert_eq!(closest(word, keys.into_iter()), None, "{word}");
        }
    }
}
