use std::io::Write as _;

use proptest::prelude::*;
use regent_infra::lab::fixture::recorded;
use regent_model::fixture::planned;
use regent_testing::{TempDir, assert_contains};

use super::*;
use crate::fixture::tar_of;

/// An archive as `docker save` writes it.
fn saved(names: &[&str]) -> Vec<u8> {
    let manifest = serde_json::json!([{"Config": "c", "RepoTags": names}]).to_string();
    let (layer, long) = ("x".repeat(3000), "d/".repeat(80) + "layer.tar");
    tar_of(&[("manifest.json", &manifest), (&long, &layer)])
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn save(bytes: &[u8], directory: &Utf8Path) -> Result<ImageArchive, LoadError> {
    archive::save(bytes, "app.tar", None, directory)
}

#[test]
fn every_load_of_a_plain_or_gzipped_archive_gets_its_own_hash() {
    let directory = TempDir::new();
    let plain = saved(&["app:1"]);
    let all = [&plain, &plain, &gzip(&plain)].map(|bytes| save(bytes, &directory).unwrap());
    assert_eq!(names(&all), ["docker.io/library/app:1".to_owned()].into());
    let hashes: BTreeSet<_> = all.iter().map(|archive| &archive.sha256).collect();
    assert_eq!(hashes.len(), 3);

    let mut copy = tar::Archive::new(fs::File::open(&all[2].source).unwrap());
    let layer = copy.entries().unwrap().nth(1).unwrap().unwrap();
    assert_eq!((layer.path_bytes().len(), layer.size()), (169, 3000));
}

#[test]
fn a_podman_image_also_gets_the_name_that_the_user_typed() {
    let directory = TempDir::new();
    let alias = "docker.io/library/app:1";
    let bytes = saved(&["localhost/app:1"]);
    let archive = archive::save(bytes.as_slice(), "app", Some(alias), &directory).unwrap();
    assert_eq!(Vec::from_iter(archive.names), [alias, "localhost/app:1"]);
}

#[test]
fn unusable_input_is_explained_and_leaves_no_file() {
    let directory = TempDir::new();
    let whole = saved(&["app:1"]);
    let mut wrong_checksum = gzip(&whole);
    let at = wrong_checksum.len() - 6;
    wrong_checksum[at] ^= 1;
    let mut absurd = tar::Header::new_gnu();
    absurd.set_size(1 << 60);
    absurd.set_cksum();
    for (bytes, expected) in [
        (&whole[..4000], "not a complete tar archive"),
        (&wrong_checksum, "not a complete tar archive"),
        (&b"FROM scratch\n"[..], "not a complete tar archive"),
        (&[], "the archive has no images"),
        (&saved(&[]), "its images have no name"),
        (absurd.as_bytes(), "the disk is full"),
    ] {
        let message = chain(&save(bytes, &directory).unwrap_err());
        assert_contains(&message, expected);
        assert_eq!(directory.read_dir().unwrap().count(), 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..regent_testing::seeded(1) })]

    #[test]
    fn a_damaged_archive_is_saved_or_leaves_nothing(at in 0..3000_usize, byte: u8, length in 0..7000_usize) {
        let directory = TempDir::new();
        let mut bytes = saved(&["app:1"]);
        bytes[at] = byte;
        bytes.truncate(length);
        let result = archive::save(bytes.as_slice(), "app", Some("example.com/a:1"), &directory);
        prop_assert_eq!(directory.read_dir().unwrap().count(), usize::from(result.is_ok()));
    }
}

#[test]
fn a_mistyped_file_name_is_not_taken_for_an_image() {
    let parse = |argument: &str| Source::parse_all(&[argument.to_owned()], None);
    for missing in ["app.tar", "build/app.tar.gz", "./app", "/no/app"] {
        assert!(
            matches!(parse(missing), Err(LoadError::Read { .. })),
            "{missing}"
        );
    }
    for image in ["app", "example.com:5000/team/app:1.tar"] {
        assert!(
            matches!(parse(image).unwrap()[..], [Source::Image { .. }]),
            "{image}"
        );
    }
    for neither in ["", "My App", "--all"] {
        assert!(
            matches!(parse(neither), Err(LoadError::Unknown(_))),
            "{neither}"
        );
    }
    let twice = Source::parse_all(&["-".to_owned(), "-".to_owned()], None);
    assert_eq!(twice.unwrap(), [Source::StandardInput]);
}

#[test]
fn an_archive_stays_until_all_its_images_are_replaced() {
    let directory = TempDir::new();
    let [both, first, second] =
        [&["a", "b"][..], &["a"], &["b"]].map(|names| save(&saved(names), &directory).unwrap());
    let of_file = ImageArchive {
        source: "/project/a.tar".into(),
        ..first.clone()
    };
    let mut archives = vec![of_file.clone(), both.clone(), first.clone()];
    drop_superseded(&mut archives, &directory);
    assert_eq!(archives, [of_file.clone(), both, first.clone()]);
    archives.push(second.clone());
    drop_superseded(&mut archives, &directory);
    assert_eq!(archives, [of_file, first, second]);
}

#[test]
fn up_keeps_loaded_images_and_drops_those_removed_from_the_file() {
    let state = TempDir::new();
    let from_file = planned(|_| {});
    let paths = LabPaths::new(&state, &from_file.cluster);
    fs::create_dir_all(directory(&paths)).unwrap();
    let archive = save(&saved(&["app:1"]), &directory(&paths)).unwrap();
    let removed = ImageArchive {
        file: "old.tar".into(),
        source: "/project/old.tar".into(),
        ..archive.clone()
    };
    let mut running = from_file.clone();
    running.images = vec![removed, archive.clone()];
    regent_model::file::write_json(&paths.record(), &recorded(Some(&running), None)).unwrap();

    let mut wanted = from_file;
    for _ in 0..2 {
        add_loaded_images(&paths, &mut wanted);
        assert_eq!(wanted.images, std::slice::from_ref(&archive));
    }
}
