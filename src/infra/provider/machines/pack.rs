//! Packs a node's files and settings for its server.

use std::collections::BTreeSet;
use std::io;
use std::process::ChildStdin;

use camino::{Utf8Path, Utf8PathBuf};

use crate::node::NodeFile;

/// Writes a node's settings and files as a tar archive.
pub(super) fn pack(
    output: ChildStdin,
    settings: &[(&str, String)],
    files: &[NodeFile],
) -> io::Result<()> {
    let mut archive = tar::Builder::new(io::BufWriter::new(output));
    let mut add = |path: &Utf8Path, kind: tar::EntryType, mode: u32, content: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content)
    };
    for (name, text) in settings {
        add(
            Utf8Path::new(name),
            tar::EntryType::Regular,
            0o600,
            text.as_bytes(),
        )?;
    }
    let mut made = BTreeSet::new();
    for file in files {
        let path = Utf8PathBuf::from(format!("upper{}", file.path));
        let above: Vec<_> = path.ancestors().skip(1).filter(|one| *one != "").collect();
        for directory in above.into_iter().rev() {
            if made.insert(directory.to_owned()) {
                add(directory, tar::EntryType::Directory, 0o755, &[])?;
            }
        }
        add(&path, tar::EntryType::Regular, file.mode, &file.content)?;
    }
    archive.into_inner()?.into_inner()?;
    Ok(())
}
