//! Gives a new file a name that no cluster on this machine has, and a lab's file its `id`.

use std::fs::File;
use std::io;

use regent_infra::host::directories::ROOT_STATE;
use regent_infra::host::user::User;
use regent_infra::lab::{LabPaths, Snapshot, root_registration};
use regent_model::config::{self, Machine};
use regent_model::name::{ClusterName, LabId};

use crate::Session;

/// Returns the text of a new file with a free name, and with an `id` unless its servers identify it.
pub(super) fn make_unique(session: &Session, text: &str) -> io::Result<String> {
    let Ok(loaded) = config::load(text, "", &Machine::default()) else {
        return Ok(text.to_owned());
    };
    let wanted = &loaded.spec.name;
    let name = free_name(wanted, |name| is_taken(session, name));
    if name != *wanted {
        let note = format!("`{wanted}` exists on this machine, so this cluster is named `{name}`");
        session.events.note(note);
    }
    let id = match loaded.spec.connect() {
        config::Connect::Machines => String::new(),
        _ => format!("id: {}\n", LabId::draw(&mut File::open("/dev/urandom")?)?),
    };
    let has_place_for_id = text.contains("\n# id: ");
    let lines = text.split_inclusive('\n').map(|line| {
        if line.starts_with("# id: ") {
            return id.clone();
        }
        if !line.starts_with("name: ") {
            return line.to_owned();
        }
        let line = line.replace(&format!(" {wanted}\n"), &format!(" {name}\n"));
        let line = line.replace(&format!("\"{wanted}\""), &format!("\"{name}\""));
        line + if has_place_for_id { "" } else { &id }
    });
    Ok(lines.collect())
}

/// Returns `wanted`, or else the first of `wanted-2`, `wanted-3` and so on that is free.
fn free_name(wanted: &ClusterName, is_taken: impl Fn(&ClusterName) -> bool) -> ClusterName {
    let numbered = (2..=u16::MAX).filter_map(|number| {
        let suffix = format!("-{number}");
        let stem = wanted.as_str().chars();
        let stem: String = stem.take(ClusterName::MAX_LENGTH - suffix.len()).collect();
        (stem + &suffix).parse().ok()
    });
    let mut names = std::iter::once(wanted.clone()).chain(numbered);
    let free = names.find(|name| !is_taken(name));
    free.unwrap_or_else(|| wanted.clone())
}

/// Whether a lab or its snapshots have this name. `up` may run with or without sudo, so both users' labs count.
fn is_taken(session: &Session, name: &ClusterName) -> bool {
    let states = [
        session.state.clone(),
        User::caller().state(),
        ROOT_STATE.into(),
    ];
    let has_lab = |state: &camino::Utf8PathBuf| {
        let paths = LabPaths::new(state, name);
        paths.root().exists() || !Snapshot::all(&paths).0.is_empty()
    };
    root_registration(name).exists() || states.iter().any(has_lab)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_is_shortened_for_its_number() {
        let wanted = "a23456789-123456789x".parse().unwrap();
        let name = free_name(&wanted, |name| *name == wanted);
        assert_eq!(name.as_str(), "a23456789-12345678-2");
    }
}
