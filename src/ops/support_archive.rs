//! `regent doctor --archive`: the diagnostics that show why a lab fails on this host.
//!
//! It takes only logs and listings, and redacts them. `cluster.yaml` and the lab's record stay out, because users put
//! secrets into flags and files.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::lchown;

use camino::{Utf8Path, Utf8PathBuf};
use flate2::Compression;
use flate2::write::GzEncoder;
use regent_infra::host::user::User;
use regent_infra::lab::LabPaths;
use regent_model::file::write_whole;
use regent_model::redact::{redact, redact_tail};
use regent_verify::node_diagnostics;
use serde_json::json;

use super::{CommandError, LockMode, NOTHING_CHANGED, Session, doctor};

/// The files that describe this host.
const HOST_FILES: [&str; 7] = [
    "/etc/os-release",
    "/proc/meminfo",
    "/proc/modules",
    "/proc/pressure/cpu",
    "/proc/self/cgroup",
    "/proc/version",
    "/sys/kernel/security/lsm",
];

/// The directories with logs, below the lab's.
const LOG_DIRECTORIES: [&str; 5] = [
    "",
    "libvirt",
    "libvirt/var/log/libvirt/lxc",
    "libvirt/var/log/libvirt/qemu",
    "services",
];

/// Of a longer log, only this many bytes at its end are kept.
const LONGEST_LOG: u64 = 4 << 20;

/// A file's path in the archive, and its text.
type Entry = (String, String);

/// Writes the archive, for the user who has called `sudo`. A lab that cannot be opened is only a warning.
pub fn write_archive(session: &Session, out: &Utf8Path) -> Result<(), CommandError> {
    // Reading the checks makes their secrets known. An invalid file must not prevent the archive.
    let _ = session.checks();
    let findings = doctor::host(session)?.findings;
    let summary = json!({"regent": env!("CARGO_PKG_VERSION"), "findings": findings});
    let summary = redact(&format!("{summary:#}\n"));
    let mut entries = vec![("host/doctor.json".to_owned(), summary)];
    entries.extend(HOST_FILES.map(|path| entry(format!("host{path}"), path.into())));
    if let Ok(paths) = session.own_paths(LockMode::Look) {
        entries.extend(logs(&paths));
    }
    match session.on_site(NOTHING_CHANGED, LockMode::Look, async |site| {
        Ok::<_, CommandError>(node_diagnostics(&site).await)
    }) {
        Ok(files) => entries.extend(
            files
                .into_iter()
                .map(|(path, text)| (format!("nodes/{path}"), text)),
        ),
        Err(error) if error.is_interrupted() => return Err(error),
        Err(error) => session.events.warn(format!(
            "the archive has nothing from the nodes: {}",
            error.summary()
        )),
    }
    pack(&entries)
        .and_then(|archive| write_whole(out, &archive, 0o600))
        .and_then(|()| lchown(out, Some(User::caller().0), None))
        .map_err(CommandError::cannot_write(out))
}

/// The logs in a lab's directory.
fn logs(paths: &LabPaths) -> Vec<Entry> {
    let root = paths.root();
    let listed = LOG_DIRECTORIES.map(|directory| root.join(directory).read_dir_utf8());
    let files = listed
        .into_iter()
        .flatten()
        .flatten()
        .flatten()
        .map(|file| file.into_path());
    let logs = files.filter(|path| path.extension() == Some("log") || *path == paths.events());
    let named = |path: Utf8PathBuf| {
        Some(entry(
            format!("lab/{}", path.strip_prefix(root).ok()?),
            &path,
        ))
    };
    logs.filter_map(named).collect()
}

/// The redacted end of a file, or why it cannot be read.
fn entry(name: String, path: &Utf8Path) -> Entry {
    let read = || -> io::Result<String> {
        let (mut file, mut end) = (File::open(path)?, Vec::new());
        file.seek(SeekFrom::Start(
            file.metadata()?.len().saturating_sub(LONGEST_LOG),
        ))?;
        file.take(LONGEST_LOG).read_to_end(&mut end)?;
        Ok(redact_tail(&end, LONGEST_LOG as usize))
    };
    (name, read().unwrap_or_else(|error| format!("{error}\n")))
}

fn pack(entries: &[Entry]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (path, text) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
        archive.append_data(
            &mut header,
            format!("regent-support/{path}"),
            text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_labs_logs_are_taken_and_they_are_redacted() {
        let (_directory, paths) = regent_infra::lab::fixture::scratch();
        for path in [
            paths.failures(),
            paths.secrets(),
            paths.record(),
            paths.kubeconfig(),
        ] {
            fs::write(path, "--token abcdef.0123456789abcdef").unwrap();
        }
        assert_eq!(
            logs(&paths),
            [("lab/failures.log".into(), "--token [secret]".into())]
        );
    }
}
