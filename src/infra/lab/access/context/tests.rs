use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::sync::{Arc, Mutex};

use regent_testing::authority::Authority;
use regent_testing::{TempDir, assert_contains, skipped};

use super::*;
use crate::lab::fixture::scratch;

const NOBODY: User = User(65534);

const WORK: &str = include_str!("../fixtures/work.yaml");

/// A lab with an admin kubeconfig and a port, and a home directory.
struct Bench {
    paths: LabPaths,
    home: TempDir,
    _state: tempfile::TempDir,
}

impl Bench {
    fn new() -> Self {
        let (_state, paths) = scratch();
        let state = State {
            port: Some(20001),
            ..State::default()
        };
        state.write(&paths).unwrap();
        let bench = Self {
            paths,
            home: TempDir::new(),
            _state,
        };
        bench.rotate();
        bench
    }

    /// Gives the lab a new CA and admin certificate.
    fn rotate(&self) {
        let authority = Authority::new();
        let text = authority.kubeconfig("198.18.0.10:6443", &authority.leaf(Vec::new(), None));
        fs::write(self.paths.kubeconfig(), text).unwrap();
    }

    fn file(&self, name: &str, text: Option<&str>) -> KubeconfigFile {
        let path = self.home.join(name);
        text.inspect(|text| fs::write(&path, text).unwrap());
        let user = User::current();
        KubeconfigFile { path, user }
    }

    fn add(&self, file: &KubeconfigFile) -> Result<bool, LabError> {
        add(
            &self.paths,
            &Destination {
                file: file.clone(),
                may_select: true,
            },
        )
    }

    /// Removes the contexts as `down` does, and returns the warnings.
    fn down(&self) -> String {
        let warnings = Arc::new(Mutex::new(String::new()));
        let sink = warnings.clone();
        let events = Events::new(move |event| *sink.lock().unwrap() += &format!("{event:?}"));
        removing_context(&self.paths, &events, || Ok(())).unwrap();
        warnings.lock().unwrap().clone()
    }
}

fn text(file: &KubeconfigFile) -> String {
    fs::read_to_string(&file.path).unwrap()
}

#[test]
fn the_context_comes_and_goes_without_a_trace() {
    let bench = Bench::new();
    let file = bench.file("config", Some(WORK));
    fs::set_permissions(&file.path, Permissions::from_mode(0o640)).unwrap();
    assert!(bench.add(&file).unwrap());
    assert!(!bench.add(&file).unwrap());
    let document = file.read().unwrap();
    assert_eq!(document.current_context(), Some("work"));
    let cluster = document.get("cluster", "regent-demo").unwrap();
    assert_eq!(cluster["server"], "https://127.0.0.1:20001");
    assert_eq!(bench.down(), "");
    assert_eq!(text(&file), WORK);
    assert_eq!(fs::metadata(&file.path).unwrap().mode() & 0o777, 0o640);
    assert_eq!(fs::read_dir(&*bench.home).unwrap().count(), 1);
}

#[test]
fn a_new_kubeconfig_is_private_and_selects_the_lab_until_the_key_is_removed() {
    let bench = Bench::new();
    let file = bench.file(".kube/config", None);
    file.check_writable().unwrap();
    assert!(!bench.home.join(".kube").exists());
    bench.add(&file).unwrap();
    assert_eq!(fs::metadata(&file.path).unwrap().mode() & 0o777, 0o600);
    assert_eq!(file.read().unwrap().current_context(), Some("regent-demo"));
    assert!(ensure(&bench.paths, None, &Events::none()).unwrap());
    assert!(!text(&file).contains("regent-demo"), "{}", text(&file));
    assert_eq!(State::read(&bench.paths).unwrap().port, Some(20001));
}

#[test]
fn every_kubeconfig_follows_a_rotation_and_keeps_its_namespace() {
    let bench = Bench::new();
    let files = ["one", "two"].map(|name| bench.file(name, None));
    let context = json!({"cluster": "regent-demo", "user": "regent-demo", "namespace": "shop"});
    for file in &files {
        bench.add(file).unwrap();
        file.edit(|it| it.set("context", "regent-demo", Some(context.clone())))
            .unwrap();
    }
    bench.rotate();
    assert!(refresh(&bench.paths, &Events::none()));
    for file in &files {
        assert_eq!(
            kubernetes::trusted_ca(&file.path),
            kubernetes::trusted_ca(&bench.paths.kubeconfig())
        );
        assert_eq!(
            file.read().unwrap().get("context", "regent-demo"),
            Some(&context)
        );
    }
}

#[test]
fn the_file_is_chosen_as_kubectl_does() {
    let bench = Bench::new();
    let [missing, absent] = ["missing", "absent"].map(|name| bench.file(name, None));
    let (empty, work) = (
        bench.file("empty", Some("")),
        bench.file("work", Some(WORK)),
    );
    let choose = |files: &[&KubeconfigFile], name| {
        let listed = files.iter().map(|file| file.path.clone()).collect();
        let chosen = Destination::among(work.user, listed, name).unwrap();
        (chosen.file, chosen.may_select)
    };
    assert_eq!(choose(&[&missing, &absent], "lab"), (absent.clone(), true));
    assert_eq!(
        choose(&[&missing, &empty, &work], "lab"),
        (empty.clone(), false)
    );
    assert_eq!(choose(&[&empty, &work], "work"), (work.clone(), false));
}

#[test]
fn a_symbolic_link_stays_one() {
    let bench = Bench::new();
    let (link, target) = (bench.file("config", None), bench.file("real", Some(WORK)));
    symlink("real", &link.path).unwrap();
    bench.add(&link).unwrap();
    assert!(link.path.is_symlink() && text(&target).contains("regent-demo"));
}

#[test]
fn read_only_malformed_and_locked_files_stay_as_they_are() {
    let bench = Bench::new();
    let read_only = bench.file("read-only", Some(WORK));
    fs::set_permissions(&read_only.path, Permissions::from_mode(0o400)).unwrap();
    let (locked, lock) = (
        bench.file("locked", Some(WORK)),
        bench.file("locked.lock", Some("")),
    );
    let malformed = bench.file("malformed", Some("clusters: [\n"));
    for (file, message) in [
        (&read_only, "it is read-only"),
        (&locked, "is locked"),
        (&malformed, "not valid YAML"),
    ] {
        let before = text(file);
        let checked = file.read().and_then(|_| file.check_writable());
        for error in [
            chain(&checked.unwrap_err()),
            chain(&bench.add(file).unwrap_err()),
        ] {
            assert_contains(&error, message);
        }
        assert_eq!(text(file), before);
    }
    assert!(lock.path.exists());
    assert!(bench.down().contains("malformed is not a valid kubeconfig"));
}

#[test]
fn root_writes_only_where_the_user_could() {
    if skipped::without_root() {
        return;
    }
    let bench = Bench::new();
    chown(&*bench.home, Some(NOBODY.0), None).unwrap();
    let of_user = |name| KubeconfigFile {
        user: NOBODY,
        ..bench.file(name, None)
    };
    let own = of_user(".kube/config");
    bench.add(&own).unwrap();
    for path in [&own.path, &bench.home.join(".kube")] {
        assert_eq!(fs::metadata(path).unwrap().uid(), NOBODY.0);
    }
    let (link, roots) = (of_user("link"), bench.file("roots", Some(WORK)));
    fs::set_permissions(&roots.path, Permissions::from_mode(0o644)).unwrap();
    symlink(&roots.path, &link.path).unwrap();
    let error = chain(&bench.add(&link).unwrap_err());
    assert_contains(&error, "Permission denied");
    assert_eq!(text(&roots), WORK);
    // `down` runs as plain root here.
    bench.down();
    assert!(!text(&own).contains("regent-demo"));
    assert_eq!(fs::metadata(&own.path).unwrap().uid(), NOBODY.0);
}

#[test]
fn down_leaves_the_context_of_a_lab_in_another_state_directory() {
    let (old, new) = (Bench::new(), Bench::new());
    let file = old.file("config", None);
    old.add(&file).unwrap();
    new.add(&file).unwrap();
    old.down();
    assert!(text(&file).contains(new.paths.root().as_str()));
}

#[test]
fn a_restored_snapshot_gets_the_present_port_and_files() {
    let (lab, snapshot) = (Bench::new(), Bench::new());
    lab.add(&lab.file("config", None)).unwrap();
    carry_over(&lab.paths, snapshot.paths.root()).unwrap();
    assert_eq!(
        State::read(&snapshot.paths).unwrap(),
        State::read(&lab.paths).unwrap()
    );
}
