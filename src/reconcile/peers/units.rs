//! The systemd settings of a peer's kubelet and containerd, as one drop-in for the new node.

use std::collections::BTreeSet;

use super::{Gap, Pair};

/// How the directives start that are valid on any server.
const PORTABLE: [&str; 20] = [
    "After",
    "Before",
    "BlockIO",
    "CPU",
    "Delegate",
    "IO",
    "KillMode",
    "Limit",
    "Log",
    "Memory",
    "Nice",
    "OOM",
    "Restart",
    "Slice",
    "Standard",
    "StartLimit",
    "Tasks",
    "Timeout",
    "UMask",
    "Wants",
];

/// The path and text of the new node's drop-in, and of its proxy variables, if the peer has any. The drop-in sorts after
/// regent's with the server's own proxy.
pub(super) fn files(pair: &Pair<'_>, unit: &str, gaps: &mut Vec<Gap>) -> Vec<(String, String)> {
    let (mut of_unit, mut of_service) = (String::new(), String::new());
    let mut left = BTreeSet::new();
    let directory = format!("/etc/systemd/system/{unit}.service.d/");
    let files = pair.peers.files(&directory).into_iter();
    // An installation writes these for its own server.
    for (_, text) in files.filter(|(path, _)| !path.contains("/50-regent")) {
        let mut in_service = true;
        for line in text.replace("\\\n", " ").lines().map(str::trim) {
            if line.starts_with('[') {
                in_service = line == "[Service]";
            }
            let directive = line
                .split_once('=')
                .filter(|_| !line.starts_with(['#', ';']));
            let Some((key, value)) = directive else {
                continue;
            };
            let section = match in_service {
                true => &mut of_service,
                false => &mut of_unit,
            };
            match key.trim() {
                "Environment" => {
                    let mut variables = shlex::split(value).unwrap_or_default();
                    // kubelet's flags and the proxy are read from the running process.
                    variables.retain(|variable| {
                        !variable.starts_with("KUBELET_")
                            && !variable.to_lowercase().contains("_proxy=")
                    });
                    for (name, value) in variables.iter().map(|it| adapted(pair, it)) {
                        section.push_str(&format!("Environment=\"{name}={value}\"\n"));
                    }
                }
                "Description" | "Documentation" | "EnvironmentFile" => {}
                "ExecStart" if unit == "kubelet" => {}
                key if PORTABLE.iter().any(|start| key.starts_with(start)) => {
                    section.push_str(&format!("{line}\n"));
                }
                key => drop(left.insert(key.to_owned())),
            }
        }
    }
    // A proxy's URL may contain a password, and `systemctl show` prints `Environment` to every user.
    let proxy = pair.peers.file(&format!("{unit}-proxy")).lines();
    let proxy = proxy.map(|variable| adapted(pair, variable));
    let proxy: String = proxy
        .map(|(name, value)| format!("{name}=\"{value}\"\n"))
        .collect();
    let mut written = Vec::new();
    if !proxy.is_empty() {
        let path = format!("{directory}regent-peer.env");
        of_service += &format!("EnvironmentFile={path}\n");
        written.push((path, proxy));
    }
    if !left.is_empty() {
        gaps.push(Gap::warning(
            format!(
                "these directives in {directory} on {} depend on that server, and are not copied: {}",
                pair.peer.name,
                Vec::from_iter(left).join(", ")
            ),
            "if the node needs them, add a drop-in on its server",
        ));
    }
    if !of_unit.is_empty() || !of_service.is_empty() {
        let text = format!("[Unit]\n{of_unit}\n[Service]\n{of_service}");
        written.push((format!("{directory}60-regent-peer.conf"), text));
    }
    written
}

/// A variable's name, and its value on the new node, escaped for double quotes.
fn adapted<'a>(pair: &Pair<'_>, variable: &'a str) -> (&'a str, String) {
    let (name, value) = variable.split_once('=').unwrap_or((variable, ""));
    let value = pair.substitution.setting(name, value);
    (name, value.replace('\\', r"\\").replace('"', r#"\""#))
}
