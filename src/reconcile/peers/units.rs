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

/// The path of the drop-in. It sorts after regent's drop-in with the server's own proxy.
pub(super) fn path(unit: &str) -> String {
    format!("/etc/systemd/system/{unit}.service.d/60-regent-peer.conf")
}

/// The drop-in's text, if the peer has anything to copy. It may contain a proxy's password.
pub(super) fn drop_in(pair: &Pair<'_>, unit: &str, gaps: &mut Vec<Gap>) -> Option<String> {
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
                    variables.retain(|it| {
                        !it.starts_with("KUBELET_") && !it.to_lowercase().contains("_proxy=")
                    });
                    section.extend(variables.iter().map(|it| environment(pair, it)));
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
    for variable in pair.peers.file(&format!("{unit}-proxy")).lines() {
        of_service += &environment(pair, &variable.replace('%', "%%"));
    }
    if !left.is_empty() {
        gaps.push(Gap::warning(
            format!(
                "these directives in {directory} on {} depend on that server, and are not copied: {}",
                pair.peer.name,
                Vec::from_iter(left).join(", ")
            ),
            "if the node needs them, add a drop-in on its server".to_owned(),
        ));
    }
    let is_empty = of_unit.is_empty() && of_service.is_empty();
    (!is_empty).then(|| format!("[Unit]\n{of_unit}\n[Service]\n{of_service}"))
}

fn environment(pair: &Pair<'_>, variable: &str) -> String {
    let (name, value) = variable.split_once('=').unwrap_or((variable, ""));
    let variable = format!("{name}={}", pair.substitution.setting(name, value));
    let escaped = variable.replace('\\', r"\\").replace('"', r#"\""#);
    format!("Environment=\"{escaped}\"\n")
}
