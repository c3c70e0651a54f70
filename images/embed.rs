//! Cargo's build script: lists every file below `images/`, for `src/store/image/embedded.rs` to compile in. So a version of Kubernetes is added by
//! files alone.

#![expect(clippy::print_stdout, reason = "Cargo reads it")]

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=images");
    let root = fs::canonicalize("images")?;
    let mut files = Vec::new();
    walk(&root, &mut files)?;
    files.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    let mut list = fs::File::create(out.join("images.rs"))?;
    writeln!(list, "&[")?;
    for file in files.iter().filter(|file| !file.ends_with("embed.rs")) {
        let path = file.strip_prefix(&root).map_err(io::Error::other)?;
        writeln!(
            list,
            "Embedded {{ path: {path:?}, content: include_str!({file:?}) }},"
        )?;
    }
    writeln!(list, "]")
}

fn walk(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        match path.is_dir() {
            true => walk(&path, files)?,
            false => files.push(path),
        }
    }
    Ok(())
}
