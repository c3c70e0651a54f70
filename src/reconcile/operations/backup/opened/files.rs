//! Selects the files of a backup that a restored node needs and that cannot be regenerated.

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::node::NodeFile;
use regent_model::certificate;
use regent_model::config::layout::CONTROL_PLANE_PROGRAMS;
use regent_model::config::{KubernetesVersion, SECRETS_FLAG};
use regent_model::plan::render::backup::{FILES_OF_KUBEADM, REGISTRIES};
use regent_model::plan::{Layout, Plan, has_only_normal_components};

use crate::actions::control_plane::key_or_certificate;
use crate::actions::control_plane_files::custom_pki_files;
use crate::actions::renew::CERTIFICATE;
use crate::actions::renew::cross::CROSS;
use crate::lookup::node_file;
use crate::observe::state::kubeadm::{KEYS, SECRETS_KEY, made_on};

/// A backup's files from `/etc`, with paths relative to it. The certificate directory is always `kubernetes/pki`.
pub(super) struct Files(pub(super) Vec<(String, Vec<u8>)>);

/// The keys from which kubeadm derives the other files of a control-plane node.
pub(super) fn required_keys(plan: &Plan) -> Vec<&'static str> {
    let node = plan.control_plane().next();
    node.map(|node| made_on(node, &KEYS)).unwrap_or_default()
}

/// Where a backup has the file that a node with this layout has at `path`.
fn archived(layout: &Layout, path: &str) -> String {
    let name = layout.pki_name(path.as_ref());
    name.map_or_else(
        || path.to_owned(),
        |name| Layout::default().kubeadm_file(&name),
    )
}

impl Files {
    /// The non-empty files, with their absolute paths.
    fn all(&self) -> impl Iterator<Item = (Utf8PathBuf, &Vec<u8>)> {
        let all = self.0.iter();
        all.filter(|(name, content)| {
            has_only_normal_components(name.as_ref()) && !content.is_empty()
        })
        .map(|(name, content)| (Utf8Path::new("/etc").join(name), content))
    }

    fn get(&self, path: &str) -> Option<&Vec<u8>> {
        let mut all = self.all();
        all.find_map(|(known, content)| (known == path).then_some(content))
    }

    /// The cluster's version, by the image tags in the control plane's static pod manifests.
    pub(super) fn kubernetes(&self) -> Option<KubernetesVersion> {
        CONTROL_PLANE_PROGRAMS.into_iter().find_map(|component| {
            let manifest = self.get(&format!("/etc/kubernetes/manifests/{component}.yaml"))?;
            let manifest = String::from_utf8_lossy(manifest);
            manifest
                .lines()
                .find_map(|line| image_version(line, component))
        })
    }

    /// A file of the certificate directory.
    fn pki(&self, file: &str) -> Option<&Vec<u8>> {
        self.get(&Layout::default().pki(file))
    }

    /// Whether IPv6 is the primary family of the cluster's Services.
    pub(super) fn has_ipv6_services(&self) -> bool {
        let ranges = self.api_server_flag("service-cluster-ip-range");
        ranges.is_some_and(|ranges| {
            ranges
                .split(',')
                .next()
                .is_some_and(|first| first.contains(':'))
        })
    }

    /// The node's path of the Secret encryption configuration, if Secrets are encrypted.
    fn secrets_key(&self, layout: &Layout) -> Option<String> {
        let regents = layout.secrets_key();
        match self.get(&archived(layout, &regents)) {
            Some(_) => Some(regents),
            None => self.api_server_flag(SECRETS_FLAG),
        }
    }

    fn api_server_flag(&self, name: &str) -> Option<String> {
        let server = self.get("/etc/kubernetes/manifests/kube-apiserver.yaml")?;
        let flag = format!("--{name}=");
        String::from_utf8_lossy(server).lines().find_map(|line| {
            let word = line.trim().strip_prefix("- ")?.trim_matches(['"', '\'']);
            Some(word.strip_prefix(&flag)?.to_owned())
        })
    }

    /// Explains why a cluster with this plan could not decrypt the backup's Secrets.
    pub(super) fn encryption_mismatch(&self, plan: &Plan) -> Option<String> {
        let key = self.secrets_key(&plan.layout)?;
        let lacks = if self.get(&archived(&plan.layout, &key)).is_none() {
            format!("the backup lacks their key, {key}")
        } else if !plan.secrets().is_none() || plan.extra_args.own_key() == Some(&key) {
            return None;
        } else if key == plan.layout.secrets_key() {
            "cluster.yaml has no `encryption` section".to_owned()
        } else {
            format!("cluster.yaml does not set `{SECRETS_FLAG}: {key}` for the API server")
        };
        Some(format!(
            "a cluster whose Secrets are encrypted, but {lacks}"
        ))
    }

    /// The files for the plan's first node. A twin gets the original cluster's Secret encryption key at regent's path.
    pub(super) fn keys(&self, plan: &Plan) -> Result<Vec<NodeFile>, String> {
        let layout = &plan.layout;
        let key = |name: &str| {
            let path = layout.kubeadm_file(name);
            let was = self.secrets_key(layout).filter(|_| name == SECRETS_KEY);
            let content = self.get(&archived(layout, was.as_ref().unwrap_or(&path)));
            let content = content.ok_or_else(|| format!("{FILES_OF_KUBEADM} has no {name}"))?;
            Ok(key_or_certificate(path.into(), content.clone()))
        };
        let keys = required_keys(plan).into_iter().map(key);
        let others = self
            .cross_certificate(layout)
            .into_iter()
            .chain(self.owners(plan));
        keys.chain(others.map(Ok)).collect()
    }

    /// The cross certificate of a rotated CA. Older backups have it only behind the API server's certificate, from
    /// which the repair extracts it.
    fn cross_certificate(&self, layout: &Layout) -> Option<NodeFile> {
        self.pki("ca.crt")
            .filter(|ca| certificate::is_rotated(ca))?;
        let content = self.pki(CROSS).or_else(|| self.pki(CERTIFICATE))?;
        Some(key_or_certificate(
            layout.pki(CROSS).into(),
            content.clone(),
        ))
    }

    /// The files that the plan's flags name and, on servers, containerd's registry configuration.
    fn owners(&self, plan: &Plan) -> Vec<NodeFile> {
        let (args, layout) = (&plan.extra_args, &plan.layout);
        let read = [&args.api_server, &args.controller_manager, &args.scheduler];
        let read = read.into_iter().flat_map(|flags| layout.read_by(flags));
        let mut places: Vec<_> = read.map(|read| read.path).collect();
        if plan.may_be_adopted() {
            places.push(Utf8Path::new("/etc").join(REGISTRIES));
        }
        let is_needed = |path: &Utf8Path| {
            places.iter().any(|place| path.starts_with(place))
                && !layout.is_kubeadm_credential(path)
        };
        let custom = custom_pki_files(layout, args).into_iter();
        let custom = custom.flat_map(|path| {
            let place = archived(layout, &path);
            let below = self.all().filter_map(move |(file, content)| {
                let rest = file.strip_prefix(&place).ok()?;
                let file: Utf8PathBuf = Utf8Path::new(&path).iter().chain(rest).collect();
                Some((file, content))
            });
            below.collect::<Vec<_>>()
        });
        let files = self.all().filter(|(path, _)| is_needed(path)).chain(custom);
        let files = files.map(|(path, content)| node_file(path, 0o600, content.clone()));
        files.collect()
    }
}

/// The version in a manifest line such as `image: registry.k8s.io/kube-apiserver:v1.36.3`. The tag may have a vendor's
/// suffix or a digest.
fn image_version(line: &str, component: &str) -> Option<KubernetesVersion> {
    let image = line.trim_start_matches([' ', '-']).strip_prefix("image:")?;
    let image = image.split_whitespace().next()?.trim_matches(['"', '\'']);
    let name = image.split('@').next()?.rsplit('/').next()?;
    let (_, tag) = name.strip_prefix(component)?.split_once(':')?;
    let tag = tag.strip_prefix('v').unwrap_or(tag);
    let mut parts = tag.split(|c: char| !c.is_ascii_digit() && c != '.');
    let version = KubernetesVersion::any(parts.next()?)?;
    // A custom image may have a version of its own, such as `v1.0.0`.
    (version.major == 1 && version.minor >= 10).then_some(version)
}

#[cfg(test)]
mod tests {
    use regent_model::config::PodNetwork;
    use regent_model::fixture::planned;
    use regent_model::plan::derive::twin;

    use super::*;

    const KEY: &str = "/etc/kubernetes/enc/enc.yaml";

    /// The files of a cluster with a user's Secret encryption key. Each file contains its own name.
    fn files(without: &str) -> Files {
        let kubeadms = KEYS.iter().filter(|key| **key != SECRETS_KEY);
        let owners = [
            "admin.conf",
            "audit.yaml",
            "enc/enc.yaml",
            "enc/beside",
            "enc/../../shadow",
        ];
        let names = kubeadms
            .chain(&owners)
            .map(|name| format!("kubernetes/{name}"));
        let names = names.chain([format!("{REGISTRIES}/_default/hosts.toml")]);
        let mut files: Vec<_> = names
            .map(|name| (name.clone(), name.into_bytes()))
            .collect();
        let server = format!("    # - --{SECRETS_FLAG}=/old\n    - --{SECRETS_FLAG}={KEY}\n");
        files.push((
            "kubernetes/manifests/kube-apiserver.yaml".to_owned(),
            server.into(),
        ));
        files.retain(|(name, _)| name != without);
        Files(files)
    }

    fn plan(flags: &[(&str, &str)]) -> Plan {
        planned(|spec| {
            spec.network.cidr = "192.0.2.0/24".parse().unwrap();
            (spec.network.cni, spec.workers.count) = (PodNetwork::None, 0);
            spec.control_plane.count = 1;
            spec.control_plane.machines = vec!["192.0.2.11".parse().unwrap()];
            spec.load_balancer.external = Some("192.0.2.9".parse().unwrap());
            let flags = flags
                .iter()
                .map(|(flag, value)| (flag.to_string(), value.to_string()));
            spec.kubeadm.extra_args.api_server = flags.collect();
        })
    }

    /// An API server that is restored on another server does not start without its audit policy.
    #[test]
    fn files_named_by_flags_are_restored() {
        let audit = ("audit-policy-file", "/etc/kubernetes/audit.yaml");
        let plan = plan(&[audit, (SECRETS_FLAG, KEY)]);
        assert_eq!(files("").encryption_mismatch(&plan), None);
        let keys = files("").keys(&plan).unwrap();
        let owners = keys.iter().skip(required_keys(&plan).len());
        let owners: Vec<_> = owners.map(|file| file.path.as_str()).collect();
        let registries = "/etc/containerd/certs.d/_default/hosts.toml";
        assert_eq!(
            owners,
            [audit.1, KEY, "/etc/kubernetes/enc/beside", registries]
        );

        let twin = twin(&plan).unwrap();
        assert_eq!(files("").encryption_mismatch(&twin), None);
        let key = files("").keys(&twin).unwrap().pop().unwrap();
        assert!(key.path.ends_with(SECRETS_KEY));
        assert_eq!(key.content, b"kubernetes/enc/enc.yaml");
    }

    #[test]
    fn the_cross_certificate_of_a_rotated_ca_comes_back() {
        let mut ca = rcgen::CertificateParams::new(Vec::new()).unwrap();
        let serial_number = rcgen::DnType::CustomDnType(vec![2, 5, 4, 5]);
        ca.distinguished_name.push(serial_number, "a".repeat(64));
        let ca = ca
            .self_signed(&rcgen::KeyPair::generate().unwrap())
            .unwrap();
        let mut files = files("kubernetes/pki/ca.crt");
        for (name, content, expected) in [
            ("ca.crt", ca.pem(), None),
            ("apiserver.crt", "chain".to_owned(), Some("chain")),
            ("ca.cross", "cross".to_owned(), Some("cross")),
        ] {
            files
                .0
                .push((format!("kubernetes/pki/{name}"), content.into()));
            let mut keys = files.keys(&plan(&[])).unwrap().into_iter();
            let cross = keys.find(|file| file.path.ends_with(CROSS));
            assert_eq!(cross.map(|file| file.content), expected.map(Vec::from));
        }
    }

    #[test]
    fn the_version_is_read_from_any_form_of_image_reference() {
        for (image, expected) in [
            ("registry.k8s.io/kube-apiserver:v1.35.4", true),
            ("'r.test:5000/kube-apiserver:v1.35.4@sha256:00'", true),
            ("r.test/kube-apiserver-amd64:1.35.4_vendor.1 # a/b", true),
            ("r.test/kube-apiserver@sha256:00", false),
            ("r.test/kube-apiserver:v1.0.0", false),
            ("r.test/sidecar:v1.35.4", false),
            ("", false),
        ] {
            let version = image_version(&format!("  - image: {image}"), "kube-apiserver");
            let expected = expected.then(|| "1.35.4".parse().unwrap());
            assert_eq!(version, expected, "{image}");
        }
    }

    #[test]
    fn backup_with_undecryptable_secrets_is_refused() {
        let unnamed = files("").encryption_mismatch(&plan(&[])).unwrap();
        assert!(
            unnamed.contains(&format!("`{SECRETS_FLAG}: {KEY}`")),
            "{unnamed}"
        );
        let lacking =
            files("kubernetes/enc/enc.yaml").encryption_mismatch(&plan(&[(SECRETS_FLAG, KEY)]));
        assert!(lacking.unwrap().contains("lacks their key"));
    }
}
