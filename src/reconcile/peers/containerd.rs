//! containerd's registry settings, read in the formats of 1.6 to 2.x and written in that of 2.x.
//!
//! containerd 2 refuses `registry.mirrors` next to `config_path` and ignores `registry.configs.*.tls`, so both become
//! `hosts.toml` files.

use std::collections::{BTreeMap, BTreeSet};

use camino::Utf8Path;
use serde_json::{Map, Value, json};
use toml::de::{DeTable, DeValue};

use super::facts::{Facts, entries, items, text};

/// The directory of registry settings on a node whose containerd regent installed.
pub(super) const CERTS: &str = "/etc/containerd/certs.d";

/// The drop-in with the peer's settings.
pub(super) const DROP_IN: &str = "/etc/containerd/conf.d/50-regent-peer.toml";

const CONFIG: &str = "/etc/containerd/config.toml";
const IMAGES: &str = "io.containerd.cri.v1.images";
const RUNTIME: &str = "io.containerd.cri.v1.runtime";

/// The sections of the CRI plugin in configuration versions 1, 2 and 3.
const SECTIONS: [&str; 4] = ["cri", "io.containerd.grpc.v1.cri", IMAGES, RUNTIME];

/// Further keys that are valid on any server, each with its section in version 3.
const PORTABLE: [(&str, &str); 8] = [
    (IMAGES, "image_pull_progress_timeout"),
    (IMAGES, "max_concurrent_downloads"),
    (RUNTIME, "device_ownership_from_security_context"),
    (RUNTIME, "disable_apparmor"),
    (RUNTIME, "enable_unprivileged_icmp"),
    (RUNTIME, "enable_unprivileged_ports"),
    (RUNTIME, "max_container_log_line_size"),
    (RUNTIME, "tolerate_missing_hugetlb_controller"),
];

/// A server's containerd settings. They may contain credentials.
#[derive(Default)]
pub(super) struct Containerd {
    /// The CRI plugin's sections, merged.
    cri: Value,
    /// The image of pod sandboxes.
    pub(super) sandbox: Option<String>,
    /// The directories with `hosts.toml` files, in the order of precedence.
    pub(super) directories: Vec<String>,
    /// The settings and files that a new node does not get.
    pub(super) left: Vec<String>,
}

impl Containerd {
    pub(super) fn of(server: &Facts) -> Self {
        let mut settings = Self::default();
        let is_v2 = server
            .get("containerd")
            .is_some_and(|it| !it.starts_with("1."));
        let mut pending = vec![CONFIG];
        let mut next = 0;
        while let Some(path) = pending.get(next).copied() {
            next += 1;
            let Some(file) = parse(server.file(path)) else {
                settings.left.push(format!("{path}, which is not TOML"));
                continue;
            };
            for section in SECTIONS {
                merge(&mut settings.cri, &file["plugins"][section]);
            }
            if file["root"]
                .as_str()
                .is_some_and(|it| it != "/var/lib/containerd")
            {
                settings.left.push("its data directory (`root`)".to_owned());
            }
            let mut imports: Vec<_> = items(&file["imports"]).iter().map(text).collect();
            if is_v2 && path == CONFIG && file["imports"].is_null() {
                imports.push("conf.d/*.toml");
            }
            for import in imports {
                let pattern = Utf8Path::new(path).with_file_name(import);
                if !pattern.starts_with("/etc/containerd") {
                    settings.left.push(format!("the imported {pattern}"));
                }
                for (found, _) in server.files("/etc/containerd/") {
                    if matches(pattern.as_str(), found) && !pending.contains(&found) {
                        pending.push(found);
                    }
                }
            }
        }
        let cri = &settings.cri;
        let configured = [&cri["pinned_images"]["sandbox"], &cri["sandbox_image"]];
        let configured = configured.into_iter().map(text).find(|it| !it.is_empty());
        settings.sandbox = configured.or(server.get("sandbox")).map(str::to_owned);
        let directories = match text(&cri["registry"]["config_path"]) {
            "" if is_v2 && entries(&cri["registry"]["mirrors"]).next().is_none() => CERTS,
            other => other,
        };
        let directories = directories.split(':').filter(|it| it.starts_with('/'));
        settings.directories = directories
            .map(|it| it.trim_end_matches('/').into())
            .collect();
        let runtimes = entries(&cri["containerd"]["runtimes"]).filter(|(name, _)| *name != "runc");
        let runtimes = runtimes.map(|(name, _)| format!("the runtime {name}"));
        let snapshotters = [&cri["snapshotter"], &cri["containerd"]["snapshotter"]].map(text);
        let snapshotters = snapshotters
            .into_iter()
            .filter(|it| !["", "overlayfs"].contains(it));
        let left: Vec<_> = runtimes
            .chain(snapshotters.map(|it| format!("the snapshotter {it}")))
            .collect();
        settings.left.extend(left);
        settings
    }

    /// The registries that have mirrors, TLS settings or credentials in the configuration files.
    pub(super) fn registries(&self) -> BTreeSet<String> {
        let hosts = self.hosts_files().into_keys();
        hosts.chain(self.credentials().into_keys()).collect()
    }

    fn credentials(&self) -> BTreeMap<String, &Value> {
        let registry = &self.cri["registry"];
        let by_url = entries(&registry["auths"]).map(|(url, auth)| (authority(url), auth));
        let by_host = entries(&registry["configs"]).map(|(host, it)| (host, &it["auth"]));
        let all = by_host.chain(by_url).filter(|(_, auth)| auth.is_object());
        all.map(|(host, auth)| (host.to_owned(), auth)).collect()
    }

    /// The text of [`DROP_IN`].
    pub(super) fn drop_in(&self) -> String {
        let mut lines = vec!["version = 3".to_owned()];
        let mut set = |keys: &[&str], value: &Value| {
            let keys: Vec<_> = keys.iter().map(|key| json!(key).to_string()).collect();
            if let Some(value) = inline(value) {
                lines.push(format!("plugins.{} = {value}", keys.join(".")));
            }
        };
        set(&[IMAGES, "pinned_images", "sandbox"], &json!(self.sandbox));
        for (host, auth) in self.credentials() {
            set(&[IMAGES, "registry", "configs", &host, "auth"], auth);
        }
        for (name, value) in entries(&self.cri["registry"]["headers"]) {
            set(&[IMAGES, "registry", "headers", name], value);
        }
        for (section, key) in PORTABLE {
            set(&[section, key], &self.cri[key]);
        }
        lines.join("\n") + "\n"
    }

    /// The `hosts.toml` of each registry that has mirrors or TLS settings in the old format.
    pub(super) fn hosts_files(&self) -> BTreeMap<String, String> {
        let [mirrors, configs] = ["mirrors", "configs"].map(|key| &self.cri["registry"][key]);
        let tls = |host: &str| tls_lines(&configs[host]["tls"]);
        let with_tls = entries(configs).filter(|(host, _)| !tls(host).is_empty());
        let files = entries(mirrors).chain(with_tls).map(|(name, _)| {
            let mut file = tls(name);
            let mirror = mirrors.get(name).unwrap_or(&mirrors["*"]);
            for endpoint in items(&mirror["endpoint"]).iter().map(text) {
                let (endpoint, host) = (endpoint.trim_end_matches('/'), authority(endpoint));
                file += &format!(
                    "[host.{}]\ncapabilities = [\"pull\", \"resolve\"]\n",
                    json!(endpoint)
                );
                // In the old format, a path replaces `/v2`.
                if !endpoint.ends_with(host) {
                    file += "override_path = true\n";
                }
                file += &tls(host);
            }
            (if name == "*" { "_default" } else { name }.to_owned(), file)
        });
        let is_usable = |(name, file): &(String, String)| {
            !file.is_empty() && !name.contains('/') && !name.starts_with('.')
        };
        files.filter(is_usable).collect()
    }
}

fn tls_lines(tls: &Value) -> String {
    let [ca, certificate, key] = ["ca_file", "cert_file", "key_file"].map(|key| text(&tls[key]));
    let lines = [
        (!ca.is_empty()).then(|| format!("ca = {}\n", json!(ca))),
        (!certificate.is_empty()).then(|| format!("client = {}\n", json!([[certificate, key]]))),
        (tls["insecure_skip_verify"] == true).then(|| "skip_verify = true\n".to_owned()),
    ];
    lines.into_iter().flatten().collect()
}

/// `HOST[:PORT]` of a URL, which may lack its scheme.
pub(super) fn authority(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split('/').next().unwrap_or(rest)
}

/// Matches a path against a pattern with at most one `*`.
fn matches(pattern: &str, path: &str) -> bool {
    let pattern = pattern.replace("/./", "/");
    let Some((start, end)) = pattern.split_once('*') else {
        return pattern == path;
    };
    let middle = path.strip_prefix(start).and_then(|it| it.strip_suffix(end));
    middle.is_some_and(|middle| !middle.contains('/'))
}

fn merge(to: &mut Value, from: &Value) {
    match (to, from) {
        (_, Value::Null) => {}
        (Value::Object(to), Value::Object(from)) => {
            for (key, value) in from {
                merge(to.entry(key).or_insert(Value::Null), value);
            }
        }
        (to, from) => to.clone_from(from),
    }
}

/// A value in TOML's inline syntax. JSON's strings, numbers and booleans are valid there.
fn inline(value: &Value) -> Option<String> {
    Some(match value {
        Value::Null => return None,
        Value::Array(all) => {
            let all: Vec<_> = all.iter().filter_map(inline).collect();
            format!("[{}]", all.join(", "))
        }
        Value::Object(_) => {
            let field =
                |(key, value): (&str, &Value)| Some(format!("{} = {}", json!(key), inline(value)?));
            let fields: Vec<_> = entries(value).filter_map(field).collect();
            format!("{{ {} }}", fields.join(", "))
        }
        scalar => scalar.to_string().replace('\u{7f}', "\\u007f"),
    })
}

/// Parses TOML. Dates and fractions, which no setting here has, become null.
pub(super) fn parse(text: &str) -> Option<Value> {
    fn table(fields: &DeTable<'_>) -> Value {
        let fields = fields.iter();
        let fields = fields.map(|(key, field)| (key.get_ref().to_string(), value(field.get_ref())));
        fields.collect::<Map<_, _>>().into()
    }
    fn value(parsed: &DeValue<'_>) -> Value {
        match parsed {
            DeValue::String(text) => text.to_string().into(),
            DeValue::Boolean(flag) => (*flag).into(),
            DeValue::Integer(number) => {
                json!(i64::from_str_radix(number.as_str(), number.radix()).ok())
            }
            DeValue::Array(all) => all.iter().map(|item| value(item.get_ref())).collect(),
            DeValue::Table(fields) => table(fields),
            DeValue::Float(_) | DeValue::Datetime(_) => Value::Null,
        }
    }
    Some(table(DeTable::parse(text).ok()?.get_ref()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const V2: &str = r#"version = 2
imports = ["conf.d/*.toml"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "registry.example/pause:3.9"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.nvidia]
  [plugins."io.containerd.grpc.v1.cri".registry.mirrors."docker.io"]
    endpoint = ["https://mirror.example/v2/hub", "http://192.0.2.1:5000"]
  [plugins."io.containerd.grpc.v1.cri".registry.configs."mirror.example".tls]
    ca_file = "/etc/mirror/ca.crt"
"#;

    const LOGIN: &str = r#"[plugins."io.containerd.grpc.v1.cri".registry.configs."mirror.example".auth]
username = "ada"
password = 'a"b\c'
"#;

    #[test]
    fn the_format_of_1_7_becomes_that_of_2() {
        let files = [
            (CONFIG, V2),
            ("/etc/containerd/conf.d/login.toml", LOGIN),
            ("/etc/containerd/old.toml", "["),
        ];
        let old = Containerd::of(&Facts::of(&["containerd 1.7.24"], &files));
        assert_eq!(old.left, ["the runtime nvidia"]);
        assert!(old.directories.is_empty());
        insta::assert_snapshot!(old.drop_in() + &old.hosts_files()["docker.io"], @r#"
        version = 3
        plugins."io.containerd.cri.v1.images"."pinned_images"."sandbox" = "registry.example/pause:3.9"
        plugins."io.containerd.cri.v1.images"."registry"."configs"."mirror.example"."auth" = { "password" = "a\"b\\c", "username" = "ada" }
        [host."https://mirror.example/v2/hub"]
        capabilities = ["pull", "resolve"]
        override_path = true
        ca = "/etc/mirror/ca.crt"
        [host."http://192.0.2.1:5000"]
        capabilities = ["pull", "resolve"]
        "#);
        // The new node is a peer for the next one.
        let new = Containerd::of(&Facts::of(
            &["containerd 2.1.0"],
            &[(DROP_IN, &old.drop_in())],
        ));
        assert_eq!(new.drop_in(), old.drop_in());
        assert_eq!(new.directories, [CERTS]);
    }

    #[test]
    fn without_a_file_the_sandbox_image_is_the_peers_default() {
        let peer = Facts::of(
            &["containerd 1.6.20", "sandbox registry.k8s.io/pause:3.6"],
            &[],
        );
        assert_eq!(
            Containerd::of(&peer).sandbox.unwrap(),
            "registry.k8s.io/pause:3.6"
        );
    }

    proptest! {
        #[test]
        fn any_credential_survives_the_drop_in(host in "[a-z.:\" ]{1,8}", password in any::<String>()) {
            let auth = json!({ "password": password });
            let cri = json!({ "registry": { "configs": { &host: { "auth": auth } } } });
            let file = parse(&Containerd { cri, ..Containerd::default() }.drop_in()).unwrap();
            prop_assert_eq!(&file["plugins"][IMAGES]["registry"]["configs"][&host]["auth"], &auth);
        }
    }
}
