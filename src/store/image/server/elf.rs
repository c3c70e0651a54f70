//! Reads which shared libraries a 64-bit ELF file needs.

use object::Endianness;
use object::elf::DT_NEEDED;
use object::read::elf::ElfFile64;

/// The names of the libraries that the file needs, or `None` if it is no such ELF file.
pub(super) fn needed(file: &[u8]) -> Option<Vec<String>> {
    let file = ElfFile64::<Endianness>::parse(file).ok()?;
    let table = file.elf_dynamic_table().ok()?;
    let entries = table.iter().filter(|entry| entry.tag == DT_NEEDED);
    entries
        .map(|entry| String::from_utf8(table.string(entry).ok()?.to_vec()).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell() -> Vec<u8> {
        std::fs::read("/bin/sh").unwrap()
    }

    #[test]
    fn the_shell_needs_the_c_library() {
        assert!(needed(&shell()).unwrap().contains(&"libc.so.6".to_owned()));
        assert_eq!(needed(b"#!/bin/sh\n"), None);
    }
}
