use regent_testing::skipped;

use super::*;
use crate::host_checks::State;

/// The check reports a directory that cannot hold an overlay, and leaves nothing behind.
#[test]
fn a_state_directory_on_an_overlay_is_refused() {
    if skipped::without_root() {
        let state = overlay(Utf8Path::new("/proc")).state;
        assert!(matches!(state, State::Doubtful { .. }));
        return;
    }
    let state = overlay(Utf8Path::new("/proc/state/of/labs")).state;
    assert!(matches!(state, State::Missing { .. }), "{state:?}");
    // Where tests run in a container, its other directories may be an overlay themselves.
    let scratch = tempfile::tempdir_in("/dev/shm").unwrap();
    let scratch = Utf8Path::from_path(scratch.path()).unwrap();
    let [lower, upper, work, root] =
        ["lower", "upper", "work", "root"].map(|name| scratch.join(name));
    for directory in [&lower, &upper, &work, &root] {
        fs::create_dir(directory).unwrap();
    }
    let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
    let mount = ["-t", "overlay", "-o", &options, "overlay", root.as_str()];
    if !Command::new("mount")
        .args(mount)
        .status()
        .unwrap()
        .success()
    {
        return skipped::because("no overlay can be mounted here");
    }
    let [next_to, on] = [scratch, &root].map(|directory| overlay(directory).state);
    let odd = scratch.join("my labs: 1, 2");
    fs::create_dir(&odd).unwrap();
    let oddly_called = overlay(&odd).state;
    fs::remove_dir(&odd).unwrap();
    let left = fs::read_dir(&root).unwrap().count();
    let unmounted = Command::new("umount").arg(&root).status().unwrap();
    assert!(unmounted.success());
    assert!(matches!(next_to, State::Fine { .. }), "{next_to:?}");
    assert!(matches!(on, State::Missing { .. }), "{on:?}");
    assert!(
        matches!(oddly_called, State::Fine { .. }),
        "{oddly_called:?}"
    );
    assert_eq!((left, fs::read_dir(scratch).unwrap().count()), (0, 4));
}
