//! The Kubernetes packages of a peer, and the repository that they come from (`packages: peers`).

use std::collections::BTreeSet;

use camino::Utf8PathBuf;
use regent_infra::node::NodeFile;
use regent_model::config::KubernetesVersion;
use regent_model::name::NodeName;

use super::Gap;
use super::facts::Facts;
use crate::lookup::node_file;

/// The packages in Kubernetes' repositories. The first two must have the cluster's version.
const NAMES: [&str; 5] = [
    "kubeadm",
    "kubelet",
    "kubectl",
    "cri-tools",
    "kubernetes-cni",
];

/// How repository definitions name a key file, in lower case.
const KEY_OPTIONS: [&str; 3] = ["signed-by=", "signed-by:", "gpgkey="];

/// The packages that a new server installs.
#[derive(Debug, Default)]
pub(crate) struct Packages {
    /// Each package with its version, as the package manager takes it.
    pub(crate) versions: Vec<String>,
    /// The repository's definition. Empty if the server has one.
    pub(crate) files: Vec<NodeFile>,
    /// The paths of the repository's keys on the peer.
    pub(super) keys: BTreeSet<String>,
}

impl Packages {
    /// Returns the packages of `peer` for the server `own`, or why it cannot have them.
    pub(super) fn of(
        (name, peer): (&NodeName, &Facts),
        own: &Facts,
        version: KubernetesVersion,
    ) -> Result<Self, Gap> {
        let refused = |problem: String| {
            let fix = "remove `packages: peers` from cluster.yaml, so that the node gets its binaries from the store";
            Gap::refusal(problem, fix)
        };
        let mut versions = peer.all("package");
        versions.retain(|it| NAMES.iter().any(|name| version_of(it, name).is_some()));
        for package in &NAMES[..2] {
            let found = versions.iter().find_map(|it| version_of(it, package));
            let found = found
                .ok_or_else(|| refused(format!("{package} on {name} is not from a package")))?;
            if found.split(['-', '+', '~']).next() != Some(version.to_string().as_str()) {
                return Err(refused(format!(
                    "the package {package} on {name} has version {found}, and the cluster runs {version}"
                )));
            }
        }
        if peer.get("family") != own.get("family") {
            return Err(refused(format!(
                "this server has another package manager than {name}"
            )));
        }
        let mut packages = Self {
            versions: versions.into_iter().map(str::to_owned).collect(),
            ..Self::default()
        };
        let origins = peer.all("origin");
        if !definitions(own, &origins).is_empty() {
            return Ok(packages);
        }
        for (path, text) in definitions(peer, &origins) {
            packages.keys.extend(keys(&text));
            let path = match path {
                "/etc/apt/sources.list" => "/etc/apt/sources.list.d/kubernetes.list",
                other => other,
            };
            let mut path = Utf8PathBuf::from(path);
            // The server's file of that name defines other repositories, maybe those of its security updates.
            if !own.file(path.as_str()).is_empty() {
                path.set_file_name(format!("regent-{}", path.file_name().unwrap_or_default()));
            }
            let has_password = text.contains('@') || text.contains("password");
            let mode = if has_password { 0o600 } else { 0o644 };
            packages.files.push(node_file(path, mode, text.into()));
        }
        if packages.files.is_empty() {
            return Err(refused(format!(
                "no repository that {name} knows offers its kubelet package"
            )));
        }
        if packages.keys.is_empty() {
            packages
                .keys
                .extend(peer.all("key").into_iter().map(str::to_owned));
        }
        Ok(packages)
    }
}

/// The version in `NAME=VERSION` or `NAME-VERSION`.
fn version_of<'a>(package: &'a str, name: &str) -> Option<&'a str> {
    let version = package.strip_prefix(name)?.strip_prefix(['=', '-'])?;
    Some(version).filter(|it| it.starts_with(|c: char| c.is_ascii_digit()))
}

/// Each repository file with only those entries that define one of the `origins`: URLs for apt, and IDs for dnf. If apt
/// has no index, the origin is unknown, and a repository named after Kubernetes counts.
fn definitions<'a>(server: &'a Facts, origins: &[&str]) -> Vec<(&'a str, String)> {
    let is_wanted = |entry: &&str| {
        let mut lines = entry
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        lines.any(|line| match origins {
            [] => line.contains("k8s") || line.contains("kubernetes"),
            _ => origins.iter().any(|origin| match origin.split_once("://") {
                Some((_, place)) => line.contains(place.trim_end_matches('/')),
                None if origin.contains('/') => line.contains(origin),
                None => line.trim().trim_start_matches('[') == format!("{origin}]"),
            }),
        })
    };
    let files = server
        .files("/etc/")
        .into_iter()
        .filter_map(|(path, text)| {
            let (separator, start) = match path.rsplit('.').next() {
                Some("sources") => ("\n\n", ""),
                Some("repo") => ("\n[", "["),
                _ => ("\n", ""),
            };
            let entries = text.split(separator).filter(is_wanted);
            let entries =
                entries.map(|entry| format!("{start}{}\n", entry.trim().trim_start_matches('[')));
            let entries: Vec<_> = entries.collect();
            (!entries.is_empty()).then(|| (path, entries.join("\n")))
        });
    files.collect()
}

/// The key files that a repository's definition names.
fn keys(definition: &str) -> Vec<String> {
    let values = definition.lines().filter_map(|line| {
        let lower = line.to_ascii_lowercase();
        let end = KEY_OPTIONS
            .iter()
            .find_map(|it| Some(lower.find(it)? + it.len()))?;
        line[end..].split(']').next()
    });
    let words = values.flat_map(|value| value.split([' ', ',']));
    let paths = words.map(|word| word.trim_start_matches("file://"));
    paths
        .filter(|it| it.starts_with('/'))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "https://pkgs.k8s.io/core:/stable:/v1.33/deb";
    const DEBS: [&str; 4] = [
        "family debian",
        "package kubeadm=1.33.4-1.1",
        "package kubelet=1.33.4-1.1",
        "package containernetworking-plugins=1.1.1",
    ];

    fn of(peer: &Facts, own: &Facts) -> Result<Packages, String> {
        let (name, version) = ("server1".parse().unwrap(), "1.33.4".parse().unwrap());
        Packages::of((&name, peer), own, version).map_err(|gap| gap.problem)
    }

    fn written(packages: &Packages) -> String {
        let files = packages.files.iter();
        files
            .map(|it| format!("{}: {}", it.path, String::from_utf8_lossy(&it.content)))
            .collect()
    }

    #[test]
    fn only_the_repository_of_the_packages_is_copied() {
        let line = format!("deb [signed-by=/etc/apt/keyrings/k.gpg] {URL}/ /\n");
        let list = format!("deb http://deb.example/debian trixie main\n# deb {URL}/ /\n{line}");
        let (origin, bare) = (format!("origin {URL}"), Facts::of(&["family debian"], &[]));
        for (origin, path, expected) in [
            (
                &*origin,
                "/etc/apt/sources.list",
                "/etc/apt/sources.list.d/kubernetes.list",
            ),
            (
                "",
                "/etc/apt/sources.list.d/k8s.list",
                "/etc/apt/sources.list.d/k8s.list",
            ),
        ] {
            let peer = Facts::of(&[&DEBS[..], &[origin]].concat(), &[(path, &list)]);
            let packages = of(&peer, &bare).unwrap();
            assert_eq!(written(&packages), format!("{expected}: {line}"));
            assert_eq!(
                packages.versions,
                ["kubeadm=1.33.4-1.1", "kubelet=1.33.4-1.1"]
            );
            assert_eq!(Vec::from_iter(packages.keys), ["/etc/apt/keyrings/k.gpg"]);
            assert!(of(&peer, &peer).unwrap().files.is_empty());
        }
    }

    #[test]
    fn the_server_s_repositories_stay_and_a_password_is_private() {
        let path = "/etc/apt/sources.list.d/company.list";
        let line = "deb https://user:secret@deb.example/kubernetes /\n";
        let other = "deb https://deb.example/debian trixie main\n";
        let own = Facts::of(&["family debian"], &[(path, other)]);
        let packages = of(&Facts::of(&DEBS, &[(path, line)]), &own).unwrap();
        assert_eq!(
            written(&packages),
            format!("/etc/apt/sources.list.d/regent-company.list: {line}")
        );
        assert_eq!(packages.files[0].mode, 0o600);
    }

    #[test]
    fn a_dnf_repository_is_found_by_its_id() {
        let values = [
            "family rhel",
            "package kubeadm-1.33.4-150500.1.1",
            "package kubelet-1.33.4-150500.1.1",
            "origin kubernetes",
        ];
        let own = "[kubernetes]\nbaseurl=https://rpm.example/\ngpgkey=file:///etc/pki/k.key\nexclude=kubelet\n";
        let file = format!("[other]\nname=kubernetes\n{own}");
        let peer = Facts::of(&values, &[("/etc/yum.repos.d/all.repo", &file)]);
        let packages = of(&peer, &Facts::of(&["family rhel"], &[])).unwrap();
        assert_eq!(
            written(&packages),
            format!("/etc/yum.repos.d/all.repo: {own}")
        );
        assert_eq!(Vec::from_iter(packages.keys), ["/etc/pki/k.key"]);
    }

    #[test]
    fn packages_that_would_not_give_the_clusters_version_are_refused() {
        let debian = Facts::of(&["family debian"], &[]);
        for (peer, own, expected) in [
            (
                &DEBS[..2],
                &debian,
                "kubelet on server1 is not from a package",
            ),
            (
                &["package kubeadm=1.33.40-1.1"][..],
                &debian,
                "has version 1.33.40-1.1",
            ),
            (
                &DEBS[..],
                &Facts::of(&["family rhel"], &[]),
                "another package manager",
            ),
            (&DEBS[..], &debian, "no repository"),
        ] {
            let problem = of(&Facts::of(peer, &[]), own).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
