//! Packs and unpacks bundles, and feeds `unpack` damaged and hostile ones.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, chown, symlink};

use camino::{Utf8Path, Utf8PathBuf};
use proptest::prelude::*;
use regent_model::event::{Events, chain};
use regent_testing::TempDir;
use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use serde_json::{Value, json};

use super::catalogue::Catalogue;
use super::zstd::Zstd;
use super::*;
use crate::fixture::fake;
use crate::{Lane, Store, StoreError, Tree};

/// Creates the output of a store path.
type Make = fn(&Utf8Path) -> io::Result<()>;

#[test]
fn a_bundle_of_97d9e291_is_imported() {
    let sample = Sample::small();
    let released = Utf8Path::new(regent_testing::CHECKOUT).join("tests/fixtures/released");
    fs::copy(released.join("97d9e291/small.bundle"), &sample.file).unwrap();
    assert_eq!(sample.import().unwrap(), sample.paths);
    assert_eq!(
        sample.to.tree_hashes(&sample.paths).unwrap(),
        sample.from.tree_hashes(&sample.paths).unwrap()
    );
}

/// Two stores, and a bundle of the first one's paths.
struct Sample {
    directory: TempDir,
    from: Store,
    to: Store,
    paths: Vec<StorePath>,
    file: Utf8PathBuf,
}

impl Sample {
    fn of(builders: Vec<Make>) -> Self {
        let directory = TempDir::new();
        let [from, to] = ["from", "to"].map(|name| Store::open(&directory.join(name)).unwrap());
        let build = |(number, builder)| {
            let derivation = fake(&format!("part-{number}"), Lane::Other, &[], builder);
            from.realise(&derivation, &Events::none()).unwrap();
            derivation.path().clone()
        };
        let paths: Vec<_> = builders.into_iter().enumerate().map(build).collect();
        let (file, all) = (directory.join("bundle"), paths.iter().cloned().collect());
        from.pack(&all, Extras::default(), &file, &Events::none())
            .unwrap();
        Self {
            directory,
            from,
            to,
            paths,
            file,
        }
    }

    /// One path with the entries ``, `a`, `a/file` and `link`.
    fn small() -> Self {
        Self::of(vec![|out| {
            fs::create_dir_all(out.join("a"))?;
            fs::write(out.join("a/file"), "content")?;
            symlink("../../../..", out.join("link"))
        }])
    }

    fn import(&self) -> Result<Vec<StorePath>, StoreError> {
        let bundle = Bundle::open(&self.file, "the bundle")?;
        let paths = bundle.paths();
        Ok(bundle.unpack(&self.to, &paths, &Events::none())?.added)
    }

    /// Rewrites the bundle's catalogue and contents.
    fn edit(&self, change: impl FnOnce(&mut Value, &mut Vec<u8>)) {
        let mut plain = Vec::new();
        let mut zstd = Zstd::decompress(File::open(&self.file).unwrap()).unwrap();
        zstd.read_to_end(&mut plain).unwrap();
        let length = u64::from_le_bytes(plain[16..24].try_into().unwrap());
        let (text, contents) = plain[24..].split_at(length as usize);
        let (mut catalogue, mut contents) =
            (serde_json::from_slice(text).unwrap(), contents.into());
        change(&mut catalogue, &mut contents);
        let text = catalogue.to_string().into_bytes();
        let length = (text.len() as u64).to_le_bytes();
        self.write(&[&MAGIC[..], &length, &text, &contents].concat());
    }

    fn write(&self, plain: &[u8]) {
        let mut zstd = Zstd::compress(File::create(&self.file).unwrap()).unwrap();
        zstd.write_all(plain).unwrap();
        zstd.finish().unwrap();
    }

    /// Asserts that importing fails with `reason`, and creates nothing but lock files.
    #[track_caller]
    fn assert_refused(&self, reason: &str) {
        let files = || {
            let all = Tree::read(self.directory.as_std_path()).unwrap().entries;
            Vec::from_iter(
                all.into_iter()
                    .filter(|it| !it.path.starts_with("to/.locks")),
            )
        };
        let before = files();
        let error = chain(&self.import().unwrap_err());
        assert!(error.contains(reason), "{reason}: {error}");
        assert_eq!(files(), before);
    }
}

fn odd_tree(out: &Utf8Path) -> io::Result<()> {
    fs::create_dir_all(out.join("opaque"))?;
    let (su, flags) = (out.join("su"), XattrFlags::empty());
    rustix::fs::setxattr(
        out.join("opaque").as_str(),
        "trusted.overlay.opaque",
        b"y",
        flags,
    )?;
    fs::write(&su, "binary")?;
    chown(&su, Some(7), Some(8))?;
    fs::set_permissions(&su, Permissions::from_mode(0o6755))?;
    // CAP_NET_BIND_SERVICE, as CoreDNS has it.
    let capability = [0x0200_0001_u32, 1 << 10, 0, 0, 0]
        .map(u32::to_le_bytes)
        .concat();
    rustix::fs::setxattr(su.as_str(), "security.capability", &capability, flags)?;
    fs::hard_link(&su, out.join("su-link"))?;
    for name in ["equal", "equal.2", "opaque/équal"] {
        fs::write(out.join(name), "binary")?;
    }
    fs::write(out.join("empty"), "")?;
    symlink("/etc/passwd", out.join("absolute"))?;
    let whiteout = out.join("whiteout");
    rustix::fs::mknodat(
        CWD,
        whiteout.as_str(),
        FileType::CharacterDevice,
        Mode::empty(),
        0,
    )?;
    let sparse = File::create(out.join("sparse"))?;
    sparse.write_all_at(b"middle", 8 << 20)?;
    sparse.set_len(16 << 20)
}

#[test]
fn a_tree_arrives_with_its_attributes_links_and_holes() {
    if regent_testing::skipped::without_root() {
        return;
    }
    let sample = Sample::of(vec![odd_tree, |out| fs::write(out, "binary")]);
    assert_eq!(sample.import().unwrap().len(), 2);
    assert_eq!(sample.to.list().unwrap(), sample.from.list().unwrap());
    let findings = sample.to.verify(&Events::none()).unwrap();
    assert_eq!(findings.iter().filter(|it| it.sound).count(), 2);

    let of = |name: &str| fs::metadata(sample.to.output(&sample.paths[0]).join(name)).unwrap();
    assert_eq!(of("su").ino(), of("su-link").ino());
    assert_ne!(of("equal").ino(), of("equal.2").ino());
    let single = fs::metadata(sample.to.output(&sample.paths[1])).unwrap();
    assert_eq!(single.ino(), of("equal").ino());
    assert!(of("sparse").blocks() * 512 < 1 << 20);
    sample.edit(|_, contents| assert_eq!(contents.len(), (16 << 20) + "binary".len()));
    assert_eq!(sample.import().unwrap(), [], "a second import adds nothing");
}

#[test]
fn a_hostile_catalogue_is_refused_before_anything_is_written() {
    let link = json!({"symlink": "/tmp"});
    for (pointer, value, reason) in [
        ("/path", json!("../escape"), "not a store path"),
        ("/entries/2/path", json!("a/../../../../x"), "leads out"),
        ("/entries/2/path", json!("/tmp/x"), "leads out"),
        ("/entries/1/kind", link.clone(), "below a link"),
        ("/entries/0/kind", link, "the top is not"),
        ("/entries/3/path", json!("a"), "twice"),
        (
            "/entries/2/kind/file/size",
            json!(u64::MAX),
            "the limit is 128 GiB",
        ),
        ("/allocated", json!(u64::MAX), "free"),
        ("/inodes", json!([]), "hard links"),
    ] {
        let sample = Sample::small();
        sample.edit(|it, _| *it["paths"][0].pointer_mut(pointer).unwrap() = value);
        sample.assert_refused(reason);
    }
}

#[test]
fn a_damaged_file_is_refused_and_leaves_nothing() {
    let refused = |reason: &str, damage: fn(&Sample)| {
        let sample = Sample::small();
        damage(&sample);
        sample.assert_refused(reason);
    };
    refused("a file has the hash", |sample| {
        sample.edit(|_, contents| contents[0] ^= 1);
    });
    refused("truncated", |it| it.edit(|_, bytes| bytes.truncate(3)));
    refused("after its end", |it| it.edit(|_, bytes| bytes.push(0)));
    refused("the limit is 64 MiB", |sample| {
        sample.write(&[&MAGIC[..], &[0xff; 8]].concat());
    });
    refused("newer regent", |it| it.write(b"regent-bundle/2\n"));
    refused("not a regent bundle", |sample| {
        fs::write(&sample.file, "<html>").unwrap();
    });
    refused("truncated", |sample| {
        let bytes = fs::read(&sample.file).unwrap();
        fs::write(&sample.file, &bytes[..bytes.len() - 1]).unwrap();
    });
}

#[test]
fn a_path_must_match_its_pin() {
    let sample = Sample::small();
    let pins = sample.from.tree_hashes(&sample.paths).unwrap();
    let pinned = || Bundle::open(&sample.file, "it").unwrap().pinned(&pins);
    assert_eq!(pinned().unwrap().len(), 1);
    sample.edit(|it, _| it["paths"][0]["entries"][2]["mode"] = json!(0o4755));
    assert!(matches!(pinned(), Err(BundleError::Mismatch { .. })));
}

#[test]
fn a_damaged_path_is_not_packed() {
    let sample = Sample::small();
    let before = fs::read(&sample.file).unwrap();
    fs::write(
        sample.from.output(&sample.paths[0]).join("a/file"),
        "CONTENT",
    )
    .unwrap();
    let paths = BTreeSet::from_iter(sample.paths.iter().cloned());
    let packed = (sample.from).pack(&paths, Extras::default(), &sample.file, &Events::none());
    assert!(chain(&packed.unwrap_err()).contains("regent store verify"));
    assert_eq!(fs::read(&sample.file).unwrap(), before);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..regent_testing::seeded(1) })]

    /// No accepted entry has `..` or a root in its path, or another entry that is a link among its ancestors.
    #[test]
    fn accepted_entries_stay_below_their_top(below in prop::collection::vec(("[ab./]{1,4}", any::<bool>()), 0..4)) {
        let entry = |path: &str, is_link: bool| {
            let kind = if is_link { json!({"symlink": "/"}) } else { json!("directory") };
            json!({"path": path, "kind": kind, "mode": 0, "uid": 0, "gid": 0})
        };
        let mut entries = vec![entry("", false)];
        entries.extend(below.iter().map(|(path, is_link)| entry(path, *is_link)));
        let path = format!("{}-x", "0".repeat(32));
        let packed = json!({"path": path, "inputs": [], "inodes": vec![0; entries.len()], "entries": entries, "allocated": 0});
        let catalogue = json!({"regent": "", "lock": null, "paths": [packed], "blobs": []});
        if serde_json::from_value::<Catalogue>(catalogue).unwrap().check().is_ok() {
            for (path, _) in &below {
                prop_assert!(!path.starts_with('/') && path.split('/').all(|name| name != ".."));
                let mut links = below.iter().filter(|(_, is_link)| *is_link);
                let is_below = |link: &str| path.starts_with(&format!("{link}/"));
                prop_assert!(!links.any(|(link, _)| is_below(link)));
            }
        }
    }
}
