//! Reads which shared libraries a 64-bit little-endian ELF file needs. The format is that of `elf(5)`.

const PT_LOAD: u64 = 1;
const PT_DYNAMIC: u64 = 2;
const DT_NEEDED: u64 = 1;
const DT_STRTAB: u64 = 5;

/// A program header.
struct Segment {
    kind: u64,
    offset: u64,
    address: u64,
    size: u64,
}

/// The names of the libraries that the file needs, or `None` if it is no such ELF file.
pub(super) fn needed(file: &[u8]) -> Option<Vec<String>> {
    if !file.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    let (table, entry) = (number(file, 0x20, 8)?, number(file, 0x36, 2)?);
    let segment = |index: u64| {
        let header = from(file, table.checked_add(index * entry)?)?;
        Some(Segment {
            kind: number(header, 0, 4)?,
            offset: number(header, 8, 8)?,
            address: number(header, 16, 8)?,
            size: number(header, 32, 8)?,
        })
    };
    let segments: Vec<_> = (0..number(file, 0x38, 2)?)
        .map(segment)
        .collect::<Option<_>>()?;
    let Some(dynamic) = segments.iter().find(|it| it.kind == PT_DYNAMIC) else {
        return Some(Vec::new());
    };
    let entries = from(file, dynamic.offset)?.get(..usize::try_from(dynamic.size).ok()?)?;
    let values = |tag: u64| {
        let entries = entries.chunks_exact(16);
        let tagged = entries.filter(move |entry| number(entry, 0, 8) == Some(tag));
        tagged.filter_map(|entry| number(entry, 8, 8))
    };
    let address = values(DT_STRTAB).next()?;
    let strings = segments.iter().find_map(|segment| {
        let within = address.checked_sub(segment.address)?;
        let is_here = segment.kind == PT_LOAD && within < segment.size;
        from(file, segment.offset.checked_add(within)?).filter(|_| is_here)
    })?;
    let name = |offset: u64| {
        let name = from(strings, offset)?.split(|byte| *byte == 0).next()?;
        String::from_utf8(name.to_vec()).ok()
    };
    values(DT_NEEDED).map(name).collect()
}

fn from(bytes: &[u8], offset: u64) -> Option<&[u8]> {
    bytes.get(usize::try_from(offset).ok()?..)
}

fn number(bytes: &[u8], offset: usize, length: usize) -> Option<u64> {
    let digits = bytes.get(offset..offset + length)?.iter().rev();
    Some(digits.fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shell() -> Vec<u8> {
        std::fs::read("/bin/sh").unwrap()
    }

    #[test]
    fn the_shell_needs_the_c_library() {
        assert!(needed(&shell()).unwrap().contains(&"libc.so.6".to_owned()));
        assert_eq!(needed(b"#!/bin/sh\n"), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(47) })]

        #[test]
        fn damage_causes_no_panic(at in 6_usize..800, byte: u8, length in 0_usize..200_000) {
            let mut file = shell();
            file[at] = byte;
            let whole = needed(&file);
            file.truncate(length);
            prop_assert!(needed(&file).is_none() || whole.is_some());
        }
    }
}
