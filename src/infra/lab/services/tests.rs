use regent_testing::{TempDir, assert_fails, skipped};

use super::*;
use crate::lab::holder::START;
use crate::testing::Process;

/// A stand-in for a holder: PID 1 of new PID and network namespaces.
struct Bench {
    services: Services,
    unshare: Process,
    _directory: TempDir,
}

impl Bench {
    fn start() -> Option<Self> {
        if skipped::without_root() {
            return None;
        }
        let script =
            "read -r pid _ </proc/self/stat; echo $pid; exec env --ignore-signal=CHLD sleep 100";
        let mut unshare = Process::unshare(&["--net", "--pid", "--kill-child", "sh", "-c", script]);
        let directory = TempDir::new();
        let services = Services {
            directory: directory.join("services"),
            holder: ProcessId::of(unshare.first_line().parse().unwrap()).unwrap(),
        };
        Some(Self {
            services,
            unshare,
            _directory: directory,
        })
    }
}

fn shell(script: &str) -> Service {
    Service {
        name: "one".to_owned(),
        program: Program::Other {
            path: "/bin/sh".into(),
            arguments: vec!["-c".to_owned(), script.to_owned()],
        },
        environment: vec![("WORD".to_owned(), "up".to_owned())],
        config: Some("a".to_owned()),
        ready: Ready::Logs("it is up".to_owned()),
    }
}

const SLEEPS: &str = "echo it is $WORD; exec sleep 100";

#[test]
fn a_service_restarts_only_after_a_change_or_its_death() {
    let Some(bench) = Bench::start() else { return };
    let (services, mut service) = (&bench.services, shell(SLEEPS));
    assert!(services.ensure(&service).unwrap());
    let first = services.process("one").unwrap();
    assert!(!services.ensure(&service).unwrap());
    assert_eq!(services.process("one"), Some(first));

    service.config = Some("b".to_owned());
    assert!(services.ensure(&service).unwrap());
    assert!(!first.is_alive());
    let config = fs::read_to_string(services.file("one", "conf"));
    assert_eq!(config.unwrap(), "b");

    let second = services.process("one").unwrap();
    second.kill().unwrap();
    assert!(second.wait_gone(START).unwrap());
    assert!(services.ensure(&service).unwrap());
    assert_eq!(services.names(), ["one".to_owned()].into());

    let third = services.process("one").unwrap();
    assert!(services.stop("one").unwrap());
    assert!(!third.is_alive() && !services.stop("one").unwrap());
    assert_eq!(fs::read_dir(&services.directory).unwrap().count(), 0);
}

#[test]
fn a_service_has_the_host_network_and_ends_with_the_holder() {
    let Some(bench) = Bench::start() else { return };
    let services = &bench.services;
    let host = fs::read_link("/proc/thread-self/ns/net").unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            network::enter(&File::open(services.network()).unwrap()).unwrap();
            services.ensure(&shell(SLEEPS)).unwrap();
        });
    });
    let process = services.process("one").unwrap();
    assert_eq!(process.namespace("net").as_deref(), host.to_str());
    services.holder.kill().unwrap();
    assert!(process.wait_gone(START).unwrap());
}

#[test]
fn a_failed_start_quotes_the_log() {
    let Some(bench) = Bench::start() else { return };
    let service = shell("echo no such device >&2; exit 1");
    assert_fails(bench.services.ensure(&service), "it exited: no such device");
}

/// After a reboot, the PID file may name an unrelated process.
#[test]
fn a_process_outside_the_lab_is_never_killed() {
    let Some(bench) = Bench::start() else { return };
    let services = &bench.services;
    let other = bench.unshare.id();
    private_directory(&services.directory).unwrap();
    let stat = fs::read(format!("/proc/{}/stat", other.pid)).unwrap();
    fs::write(services.file("one", "pid"), stat).unwrap();
    assert!(!services.is_running("one"));
    services.stop("one").unwrap();
    assert!(other.is_alive());
}
