//! The architecture of `docs/design.md`: imports between the top-level folders of `src` point one way.

use std::fs;
use std::path::{Path, PathBuf};

/// The folders, from the top. Each may use those after it.
const LAYERS: [&str; 10] = [
    "cli",
    "ops",
    "verify",
    "adopt",
    "reconcile",
    "infra",
    "clients",
    "store",
    "plan",
    "config",
];

/// Single files that every layer may use, and that use no layer.
const LEAVES: [&str; 11] = [
    "certificate",
    "event",
    "fan_out",
    "file",
    "name",
    "node_time",
    "program",
    "sha256",
    "skipped",
    "text",
    "xml",
];

/// Separate crates, and code that only tests use.
const EXEMPT: [&str; 8] = [
    "verify/load/",
    "verify/linearizable/",
    "tests",
    "test_server",
    "fake_cluster",
    "simulation",
    "fixture",
    "sabotage",
];

fn rust_files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|it| rust_files(&it.path()))
            .collect(),
        Err(_) if path.extension().is_some_and(|it| it == "rs") => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

#[test]
fn imports_point_down() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (mut checked, mut upward) = (0, Vec::new());
    for path in rust_files(&src) {
        let name = path.strip_prefix(&src).unwrap().to_str().unwrap();
        let top = name.split(['/', '.']).next().unwrap();
        if ["lib", "main", "compat"].contains(&top) || EXEMPT.iter().any(|it| name.contains(it)) {
            continue;
        }
        let below = match LAYERS.iter().position(|layer| *layer == top) {
            Some(layer) => &LAYERS[layer..],
            None if LEAVES.contains(&top) => &[],
            None => panic!("src/{name} belongs to no layer"),
        };
        let text = fs::read_to_string(&path).unwrap();
        let code = text
            .lines()
            .take_while(|line| !line.ends_with("mod tests {"));
        for line in code.filter(|line| !line.trim_start().starts_with("//")) {
            for rest in line.split("crate::").skip(1) {
                let used = rest
                    .split(|c: char| !c.is_alphanumeric() && c != '_')
                    .next()
                    .unwrap();
                checked += 1;
                if !below.contains(&used) && !LEAVES.contains(&used) {
                    upward.push(format!("src/{name}: {}", line.trim()));
                }
            }
        }
    }
    assert!(checked > 1000, "only {checked} paths were found");
    assert!(upward.is_empty(), "{}", upward.join("\n"));
}
