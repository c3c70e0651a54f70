//! The default state directory and store: below `/var/lib` for root, and in the XDG base directories for other users.

use std::ffi::OsString;

use camino::{Utf8Path, Utf8PathBuf};

use super::user::User;

/// Root's state directory.
pub const ROOT_STATE: &str = "/var/lib/regent";

const ROOT_STORE: &str = "/var/lib/regent/store";

impl User {
    /// The user's default state directory. A user without a home directory gets root's.
    pub fn state(self) -> Utf8PathBuf {
        let base = self.base("XDG_STATE_HOME", ".local/state");
        base.map_or_else(|| ROOT_STATE.into(), |base| base.join("regent"))
    }

    /// The user's default store.
    pub fn store(self) -> Utf8PathBuf {
        let base = self.base("XDG_DATA_HOME", ".local/share");
        base.map_or_else(|| ROOT_STORE.into(), |base| base.join("regent/store"))
    }

    fn base(self, variable: &str, below_home: &str) -> Option<Utf8PathBuf> {
        if self.is_root() {
            return None;
        }
        absolute(self.variable(variable)).or_else(|| Some(self.home().ok()?.join(below_home)))
    }
}

/// Resolves the symbolic links in the path of a directory that need not exist yet.
///
/// A lab's processes, mounts and registration are found by this path, so it must be unique.
pub fn canonical(path: &Utf8Path) -> Utf8PathBuf {
    let known = path.ancestors().find_map(|above| {
        let rest = path.strip_prefix(above).ok()?;
        // Collecting the components drops the slash that joining an empty path adds.
        let joined = above.canonicalize_utf8().ok()?.join(rest);
        Some(joined.components().collect())
    });
    known.unwrap_or_else(|| path.to_owned())
}

/// The XDG specification says to ignore a variable that is empty or relative.
fn absolute(value: Option<OsString>) -> Option<Utf8PathBuf> {
    let path = value?.into_string().ok()?;
    Utf8Path::new(&path).is_absolute().then(|| path.into())
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn symbolic_links_resolve_to_one_path() {
        let root = &TempDir::new();
        let root = root.canonicalize_utf8().unwrap();
        std::fs::create_dir(root.join("state")).unwrap();
        std::os::unix::fs::symlink("state", root.join("link")).unwrap();
        for (path, name) in [
            ("link", "state"),
            ("link/labs/demo", "state/labs/demo"),
            ("state", "state"),
            ("nowhere/labs", "nowhere/labs"),
        ] {
            assert_eq!(
                canonical(&root.join(path)).as_str(),
                root.join(name).as_str()
            );
        }
    }

    #[test]
    fn root_keeps_its_directories_and_relative_variables_are_ignored() {
        assert_eq!(User(0).state(), "/var/lib/regent");
        assert_eq!(User(0).store(), "/var/lib/regent/store");
        for (value, expected) in [("", None), ("~/state", None), ("/srv/x", Some("/srv/x"))] {
            assert_eq!(absolute(Some(value.into())), expected.map(Into::into));
        }
    }
}
