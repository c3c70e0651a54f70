//! The URL layouts and checksum formats of upstream's releases. ADR 44 cites their sources.

use regent_model::config::{Architecture, KubernetesVersion};

use crate::Sha256;

/// A download site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Site {
    Kubernetes,
    GitHub,
}

impl Site {
    pub(super) fn host(self) -> &'static str {
        match self {
            Self::Kubernetes => "dl.k8s.io",
            Self::GitHub => "github.com",
        }
    }
}

/// A released file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Asset {
    pub(super) site: Site,
    directory: String,
    pub(super) file: String,
    /// The file in the same directory that has its hash.
    checksums: String,
    /// Its name in the store.
    pub(super) name: String,
    /// The file that earlier releases of regent took instead. Lock files pin it, and mirrors may have only that one.
    pub(super) earlier: Option<Box<Self>>,
}

impl Asset {
    pub(super) fn kubernetes(binary: &str, version: KubernetesVersion) -> Self {
        Self {
            site: Site::Kubernetes,
            directory: format!("release/v{version}/bin/linux/amd64"),
            file: binary.to_owned(),
            checksums: format!("{binary}.sha256"),
            name: format!("{binary}-{version}"),
            earlier: None,
        }
    }

    /// The static build, because the dynamic one needs glibc 2.35, and RHEL 9 has 2.34.
    pub(super) fn containerd(version: &str) -> Self {
        let build = |name: &str| {
            let file = format!("{name}-{version}-linux-amd64.tar.gz");
            let checksums = format!("{file}.sha256sum");
            Self::github("containerd/containerd", version, file, checksums)
        };
        Self {
            earlier: Some(Box::new(build("containerd"))),
            ..build("containerd-static")
        }
    }

    pub(super) fn runc(version: &str) -> Self {
        let (file, checksums) = ("runc.amd64".into(), "runc.sha256sum".into());
        Self {
            name: format!("runc-{version}"),
            ..Self::github("opencontainers/runc", version, file, checksums)
        }
    }

    pub(super) fn cni_plugins(version: &str) -> Self {
        let file = format!("cni-plugins-linux-amd64-v{version}.tgz");
        let checksums = format!("{file}.sha256");
        Self::github("containernetworking/plugins", version, file, checksums)
    }

    pub(super) fn crictl(version: &str) -> Self {
        let file = format!("crictl-v{version}-linux-amd64.tar.gz");
        let checksums = format!("{file}.sha256");
        Self::github("kubernetes-sigs/cri-tools", version, file, checksums)
    }

    pub(super) fn etcd(version: &str) -> Self {
        let file = format!("etcd-v{version}-linux-amd64.tar.gz");
        Self::github("etcd-io/etcd", version, file, "SHA256SUMS".into())
    }

    fn github(repository: &str, version: &str, file: String, checksums: String) -> Self {
        Self {
            site: Site::GitHub,
            directory: format!("{repository}/releases/download/v{version}"),
            name: file.clone(),
            file,
            checksums,
            earlier: None,
        }
    }

    /// The same file for another architecture. Every project names it like the one for amd64.
    pub(super) fn on(self, architecture: Architecture) -> Self {
        let rename = |text: String| text.replace("amd64", &architecture.to_string());
        Self {
            site: self.site,
            directory: rename(self.directory),
            file: rename(self.file),
            checksums: rename(self.checksums),
            name: rename(self.name),
            earlier: self.earlier.map(|it| Box::new(it.on(architecture))),
        }
    }

    /// Its path below the site's base URL.
    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.directory, self.file)
    }

    pub(super) fn checksums_path(&self) -> String {
        format!("{}/{}", self.directory, self.checksums)
    }

    /// Its key in the lock file, which is the same for every mirror.
    pub(super) fn key(&self) -> String {
        format!("{}/{}", self.site.host(), self.path())
    }
}

/// Returns the version of Kubernetes if `key` is that of its kubeadm.
pub(super) fn kubeadm_version(key: &str) -> Option<KubernetesVersion> {
    let version = KubernetesVersion::any(key.split('/').nth(2)?)?;
    (Asset::kubernetes("kubeadm", version).key() == key).then_some(version)
}

/// The path of the file that names the newest release of a minor version, or of all.
pub(super) fn marker(minor: Option<u16>) -> String {
    match minor {
        Some(minor) => format!("release/stable-1.{minor}.txt"),
        None => "release/stable.txt".to_owned(),
    }
}

/// Finds the hash of `file` in a checksum file: a bare hash, or `sha256sum`'s lines, also within a PGP signature.
pub(super) fn checksum(text: &str, file: &str) -> Option<Sha256> {
    let text = text.trim();
    let hash = |word: &str| word.to_ascii_lowercase().parse().ok();
    let listed = |line: &str| {
        let (word, path) = line.trim().split_once(char::is_whitespace)?;
        let name = path.trim().trim_start_matches('*').rsplit('/').next()?;
        hash(word).filter(|_| name == file)
    };
    hash(text).or_else(|| text.lines().find_map(listed))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_published_checksum_format_is_read() {
        let (own, other) = (Sha256::of(b"own"), Sha256::of(b"other"));
        let signed = format!(
            "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA512\n\n{other}  runc.amd64.asc\n{own}  runc.amd64\n\
             {other}  runc.arm64\n-----BEGIN PGP SIGNATURE-----\n\niQJEBAEBCgAuFiEE\n-----END PGP SIGNATURE-----\n"
        );
        for text in [
            own.to_string(),
            format!("{}\r\n", own.to_string().to_uppercase()),
            format!("{own}  runc.amd64\n"),
            format!("{own} *release/runc.amd64\r\n"),
            signed,
        ] {
            assert_eq!(checksum(&text, "runc.amd64"), Some(own), "{text}");
        }
        for text in ["", "<html>Sign in</html>", &format!("{own}  runc.arm64")] {
            assert_eq!(checksum(text, "runc.amd64"), None, "{text}");
        }
    }

    #[test]
    fn urls_are_upstream_s() {
        let version = KubernetesVersion::any("1.33.4").unwrap();
        let assets = [
            Asset::kubernetes("kubeadm", version),
            Asset::containerd("2.4.2"),
            Asset::runc("1.5.3"),
            Asset::cni_plugins("1.10.0"),
            Asset::crictl("1.33.0"),
            Asset::etcd("3.5.21"),
        ];
        let lines = assets
            .each_ref()
            .map(|it| format!("{} {}", it.key(), it.checksums));
        insta::assert_snapshot!(lines.join("\n"), @r"
        dl.k8s.io/release/v1.33.4/bin/linux/amd64/kubeadm kubeadm.sha256
        github.com/containerd/containerd/releases/download/v2.4.2/containerd-static-2.4.2-linux-amd64.tar.gz containerd-static-2.4.2-linux-amd64.tar.gz.sha256sum
        github.com/opencontainers/runc/releases/download/v1.5.3/runc.amd64 runc.sha256sum
        github.com/containernetworking/plugins/releases/download/v1.10.0/cni-plugins-linux-amd64-v1.10.0.tgz cni-plugins-linux-amd64-v1.10.0.tgz.sha256
        github.com/kubernetes-sigs/cri-tools/releases/download/v1.33.0/crictl-v1.33.0-linux-amd64.tar.gz crictl-v1.33.0-linux-amd64.tar.gz.sha256
        github.com/etcd-io/etcd/releases/download/v3.5.21/etcd-v3.5.21-linux-amd64.tar.gz SHA256SUMS
        ");
        let versions = assets.iter().filter_map(|it| kubeadm_version(&it.key()));
        assert_eq!(Vec::from_iter(versions), [version]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(44) })]

        #[test]
        fn other_lines_never_hide_a_checksum(before in "[^f]{0,80}", after in "(?s).{0,80}") {
            let own = Sha256::of(b"own");
            let text = format!("{before}\n{own}  file\n{after}");
            prop_assert_eq!(checksum(&text, "file"), Some(own));
        }
    }
}
