use std::fs;
use std::process::{Command, Output};

use regent_model::fixture::planned;
use regent_testing::{TempDir, assert_contains, skipped};

use super::installation::variables;
use super::*;

/// A directory that stands in for a server.
struct Server(TempDir);

impl Server {
    fn new() -> Self {
        let server = Self(TempDir::new());
        fs::create_dir_all(server.path().join("node/host")).unwrap();
        server
    }

    fn path(&self) -> &Utf8Path {
        &self.0
    }

    /// Runs commands with the script's functions. `$S` is the server's directory, and no package owns a file.
    fn output(&self, shell: &[&str], commands: &str) -> Output {
        let commands = format!(
            "S={}; cd $S; NODE_DIR=$S/node RECORD=$S/node/host KUBERNETES_DIR=$S/kubernetes CNI=other
            unknown_owned() {{ :; }}; os_family() {{ echo unknown; }}; sync() {{ :; }}; systemctl() {{ :; }}\n{commands}",
            self.path()
        );
        let mut command = Command::new(shell[0]);
        command
            .args(&shell[1..])
            .args(["-c", SCRIPT, "sh", "eval", &commands]);
        command.output().unwrap()
    }

    fn run(&self, commands: &str) -> String {
        let output = self.output(&["sh"], commands);
        assert!(output.status.success(), "{commands}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs commands that must fail, and returns their standard error.
    fn fail(&self, commands: &str) -> String {
        let output = self.output(&["sh"], commands);
        assert!(!output.status.success(), "{commands}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Lists the paths, modes and contents below `root`.
    fn files(&self) -> String {
        self.run("find root -printf '%p %m %l\\n' | sort; grep -r '' root | sort")
    }
}

const HAS_FILES: &str =
    "mkdir -p root/etc root/cni; echo own >'root/etc/my config'; chmod 600 root/etc/my*
    ln -s nowhere root/etc/link; echo own >root/cni/own";

const INSTALLS: &str = r#"claim_state $S/root/cni $S/root/var/kubelet
    for file in 'etc/my config' etc/link opt/new/file; do echo regent | write_file 644 "$S/root/$file"; done
    mkdir -p root/var/kubelet/pods; echo node >root/var/kubelet/.hidden; echo node >root/cni/flannel"#;

#[test]
fn recorded_changes_are_reverted_however_often_they_were_made() {
    let server = Server::new();
    server.run(HAS_FILES);
    let before = server.files();
    server.run(INSTALLS);
    server.run(INSTALLS);
    assert_ne!(server.files(), before);
    for _ in 0..2 {
        server.run("revert_files");
        assert_eq!(server.files(), before);
    }
}

/// The released record's paths are moved below `root`, where each of its new files then exists.
#[test]
fn a_record_of_97d9e291_is_reverted() {
    let released = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fixtures/released/97d9e291/host"
    );
    let server = Server::new();
    let installed = server.run(&format!(
        r#"cp {released}/settings $RECORD; sed "s, /, $S/root/," {released}/record >$RECORD/record
        entries file | while read -r file; do install -D /dev/null "$file"; done
        load_settings; echo $PKI; ls root/usr/bin"#
    ));
    assert!(
        installed.starts_with("/etc/kubernetes/pki\n") && installed.contains("kubelet\n"),
        "{installed}"
    );
    assert_eq!(server.run("revert_files; find root -type f"), "");
}

/// regent may be killed between the entry and the change.
#[test]
fn an_entry_without_its_change_is_harmless() {
    let server = Server::new();
    server.run(HAS_FILES);
    let before = server.files();
    server.run(r#"claim "$S/root/etc/my config" $S/root/opt/new/file $S/root/etc; revert_files"#);
    assert_eq!(server.files(), before);
}

#[test]
fn what_others_have_added_stays() {
    let server = Server::new();
    server.run(&format!(
        "{HAS_FILES}; {INSTALLS}; claim $S/root/logs $S/root/kubelet"
    ));
    server.run(
        "echo user >root/opt/new/data; mkdir root/logs; echo user >root/logs/audit; echo package >root/kubelet
        unknown_owned() { echo $S/root/kubelet; }; revert_files",
    );
    let left = server.run("cat root/opt/new/* root/logs/audit root/kubelet");
    assert_eq!(left, "user\nuser\npackage\n");
}

/// An administrator may add an external etcd's member to the server, or set `backup.to: /opt/regent/backups`.
#[test]
fn only_the_node_s_own_directories_are_emptied() {
    for has_member in [false, true] {
        let claimed = Server::new().run(&format!(
            "PKI=/pki ETCD_DATA=$S/etcd HAS_MEMBER={has_member} JOINS=true; claim_files; entries state"
        ));
        let is_emptied = |path| {
            claimed
                .lines()
                .any(|it| Utf8Path::new(path).starts_with(it))
        };
        assert!(is_emptied(TOOLS_DIR) && !is_emptied("/opt/regent/backups"));
        assert_eq!(claimed.contains("/etcd/member\n"), has_member);
    }
}

/// Its server may get containerd or CNI plugins for other purposes.
#[test]
fn a_dedicated_load_balancer_claims_nothing_of_kubernetes() {
    let claimed = Server::new().run("JOINS=false; claim_files; entries state; entries file");
    assert_contains(&claimed, "/etc/regent/balancer\n");
    assert!(claimed.lines().all(|path| path.contains("/regent")));
}

#[test]
fn down_keeps_the_volumes_of_a_container_that_was_set_aside_before_its_conversion() {
    let server = Server::new();
    let remarks = server.run(
        "disk=node/set-aside-1/upper; mkdir -p $disk/srv; echo precious >$disk/srv/file
        remove_regent_files() { :; }; uninstall",
    );
    assert_contains(&remarks, "stay on the server in");
    let left = server.run("test ! -e node; cat regent-kept-*/root/srv/file");
    assert_eq!(left, "precious\n");
}

/// Only containerd itself can tell whether Docker or nerdctl have containers in it.
#[test]
fn a_containerd_that_does_not_start_keeps_its_data() {
    let has_run = "remember containers true";
    for (before, answers, left) in [
        (has_run, false, "data\n"),
        (has_run, true, ""),
        // The installation failed before containerd had started.
        (":", false, ""),
    ] {
        let server = Server::new();
        let installs = "SCOPE=containerd; claim_state $S/root/containerd; mkdir -p root/containerd; : >root/containerd/data";
        let stands_in = "owns_containerd() { :; }; ctr() { :; }";
        let stdout = server.run(&format!(
            "{installs}; {before}; {stands_in}; containerd_answers() {{ {answers}; }}; stop_containerd; revert_files"
        ));
        assert_eq!(server.run("ls root/containerd || true"), left);
        assert_eq!(
            stdout.contains("does not start"),
            !answers && before == has_run
        );
    }
}

/// Docker adds its chains to the tables of ufw or iptables, and needs forwarding.
#[test]
fn rules_that_others_have_added_to_an_older_table_are_noticed() {
    let server = Server::new();
    let has_rules_with = |chain: &str| {
        let commands = format!(
            "list_tables() {{ echo ip filter; }}; remember tables list_tables; remember chains echo ip filter ufw-input
            list_chains() {{ printf 'ip filter %s\\n' ufw-input {chain}; }}; have_others_added_rules"
        );
        server.output(&["sh"], &commands).status.success()
    };
    assert!(has_rules_with("DOCKER-USER"));
    assert!(!has_rules_with("FORWARD"));
}

/// A bind mount of the same file system looks like a plain directory to `rm`.
#[test]
fn a_mounted_volume_keeps_its_data() {
    const PRIVATE: [&str; 4] = ["unshare", "--map-root-user", "--mount", "sh"];
    let server = Server::new();
    if !server
        .output(&PRIVATE, "mount --bind node node")
        .status
        .success()
    {
        return skipped::because("needs a mount namespace");
    }
    let mounts = "claim_state $S/root/kubelet; mkdir -p data 'root/kubelet/pods/a volume'; echo kept >data/file
        mount --bind data root/kubelet/pods/a*";
    let stuck = server.output(
        &PRIVATE,
        &format!("{mounts}; timeout() {{ false; }}; revert_files"),
    );
    let stderr = String::from_utf8(stuck.stderr).unwrap();
    assert_contains(&stderr, "cannot unmount");
    let reverted = server.output(&PRIVATE, &format!("{mounts}; revert_files"));
    assert!(reverted.status.success(), "{reverted:?}");
    assert_eq!(server.run("cat data/file; test ! -e root"), "kept\n");
}

#[test]
fn a_server_is_free_once_its_node_is_reset() {
    let server = Server::new();
    let state = |change: &str, asker: &str| {
        let stdout = server.run(&format!("{change}; state {asker}"));
        stdout
            .split_whitespace()
            .take(2)
            .collect::<Vec<_>>()
            .join(" ")
    };
    let begun = "echo old/a >node/owner; echo ETCD_DATA=$S/etcd >node/host/settings";
    assert_eq!(state(begun, "old/a"), "old/a off");
    assert_eq!(state(": >node/host/installed", "old/a"), "old/a running");
    let joins = "mkdir -p kubernetes etcd/member; : >kubernetes/kubelet.conf";
    assert_eq!(state(joins, "new/a"), "old/a undefined");
    assert_eq!(state("rm -r kubernetes", "new/a"), "old/a undefined");
    assert_eq!(state("rm -r etcd", "new/a"), "nobody undefined");
    assert_eq!(state("mkdir node/node", "new/a"), "old/a undefined");
}

/// `up` has failed before it got a kubeconfig, and an administrator may have gone on with plain kubeadm.
#[test]
fn without_a_kubeconfig_only_a_node_that_regent_joined_is_removed() {
    let server = Server::new();
    server.run("echo PKI=$S/pki >node/host/settings; mkdir -p kubernetes/pki");
    let foreign_after = |change: &str, kubeadm_runs: bool| {
        server.run(change);
        let [joined, own] = ["print_cluster_ca", "print_recorded_ca"].map(|print| {
            let ca = server.run(&format!("systemctl() {{ {kubeadm_runs}; }}; {print}"));
            Some(ca).filter(|ca| !ca.is_empty())
        });
        why_foreign(joined.as_deref(), own.as_deref())
    };
    assert_eq!(foreign_after(":", false), None);
    let joins = ": >kubernetes/kubelet.conf; echo one >kubernetes/pki/ca.crt";
    assert!(
        foreign_after(joins, false)
            .unwrap()
            .contains("no kubeconfig")
    );
    assert_eq!(foreign_after(":", true), None);
    assert_eq!(foreign_after("record_cluster_ca", false), None);
    let other = foreign_after("echo two >kubernetes/pki/ca.crt", false);
    assert_eq!(other, Some("has joined another cluster"));
}

#[test]
fn a_server_of_another_cluster_is_not_claimed() {
    let server = Server::new();
    let joined = "rm -r node; mkdir kubernetes; : >kubernetes/kubelet.conf; begin lab/a";
    let stderr = server.fail(joined);
    assert_contains(&stderr, "a Kubernetes node already");
    assert!(!server.path().join("node").exists());
}

#[test]
fn parts_are_unpacked_in_both_formats_and_a_damaged_one_is_dropped() {
    let server = Server::new();
    server.run("mkdir -p store/part node/images; seq 50000 >store/part/program");
    let part = server.path().join("store/part");
    for reads_zstd in [false, true] {
        let Packed { path, name, .. } = Packed::of(HostPart::Tools, &part, reads_zstd).unwrap();
        let unpack = format!(
            "stage_part {name} $S/root; ls -A $STAGE; cmp $STAGE/program store/part/program"
        );
        let whole = server.run(&format!("cp {path} node/images/{name}; {unpack}"));
        assert_eq!(whole, "program\n");
        server.fail(&format!("truncate -s -4 node/images/{name}; {unpack}"));
        assert!(!server.path().join("node/images").join(name).exists());
    }
}

#[test]
fn deferred_images_are_imported_once_or_the_installation_is_repeated() {
    let server = Server::new();
    let imports = r#"step_images() { echo import "$@"; ls node/images; }"#;
    let defers = "mkdir -p node/images; touch node/images/a.packed node/images/b.packed; step_defer_images b.packed; step_finish";
    let stdout = server.run(&format!(
        "{imports}; {defers}; echo later; step_pending; step_pending"
    ));
    assert_eq!(stdout, "later\nimport b.packed\nb.packed\n");
    assert!(server.path().join("node/host/installed").exists());

    server.fail(&format!(
        "step_images() {{ false; }}; {defers}; step_pending"
    ));
    assert!(!server.path().join("node/host/installed").exists());
    assert!(
        server
            .run(&format!("{imports}; {defers}"))
            .starts_with("import b.packed")
    );
}

/// An administrator may install packages between a failed attempt and the next.
#[test]
fn only_the_packages_that_regent_installed_are_removed() {
    let server = Server::new();
    let manager = r#"server_proxy() { :; }; unknown_packages() { cat installed; }
        unknown_hold() { echo hold "$@"; }; unknown_remove() { echo remove "$@"; }"#;
    let fails = "echo own >installed; unknown_install() { echo conntrack >>installed; echo no such version; false; }";
    let stderr = server.fail(&format!("{manager}; {fails}; step_packages kubelet=1"));
    assert_eq!(stderr, "cannot install kubelet=1: no such version\n");
    let works = "echo vim >>installed; unknown_install() { echo kubelet >>installed; }";
    let stdout = server.run(&format!(
        "{manager}; {works}; step_packages kubelet=1; echo git >>installed; remove_packages"
    ));
    assert_eq!(stdout, "hold kubelet\nremove conntrack kubelet\n");
}

/// The relevant lines of `containerd config dump` 1.7, with Docker's and Debian's settings.
const CONTAINERD_1: &str = include_str!("fixtures/containerd-1.toml");

/// The same for containerd 2, whose runtime may have no options.
const CONTAINERD_2: &str = include_str!("fixtures/containerd-2.toml");

#[test]
fn an_unsuitable_containerd_is_adjusted_and_keeps_its_other_settings() {
    let server = Server::new();
    let mut adjusted = String::new();
    for (config, expected) in [
        (
            CONTAINERD_1,
            "cri cgroup-driver cni-bin-dir cni-conf-dir oom-score\n",
        ),
        (CONTAINERD_2, "cgroup-driver oom-score\n"),
    ] {
        fs::write(server.path().join("dump"), config).unwrap();
        let run = |commands| {
            server.run(&format!("may_lower_oom_scores() {{ false; }}; CNI_BIN_DIR=/opt/cni/bin; realpath() {{ echo $2; }}; {commands}"))
        };
        assert_eq!(run("config_problems <dump | xargs"), expected);
        adjusted += &run(
            "RECORD=/record; adjusted_config /etc/containerd/config.toml <dump | tee adjusted",
        );
        assert_eq!(run("config_problems <adjusted"), "");
    }
    assert_eq!(server.run("echo | config_problems"), "unreadable\n");
    snapshot("host-containerd-adjusted", &adjusted);
}

/// With Docker's configuration, the first dump has no settings of the CRI plugin. A broken file has no dump.
#[test]
fn only_a_readable_configuration_is_adjusted() {
    let server = Server::new();
    fs::write(
        server.path().join("dump"),
        CONTAINERD_1.replace(r#""cri", "#, ""),
    )
    .unwrap();
    let adjusts = |config: &str| {
        fs::write(server.path().join("config"), config).unwrap();
        let containerd = r#"containerd_config_file() { echo config; }
            containerd() { if grep -q -e '"cri"' -e Systemd "$2"; then cat "$2"; else grep -qv broken "$2" && cat dump; fi; }"#;
        let output = server.output(&["sh"], &format!("{containerd}; try_adjusting new"));
        output.status.success()
    };
    assert!(adjusts("disabled_plugins = [\"cri\"]\n"));
    assert!(!adjusts("broken\n"));
}

#[test]
fn only_root_reads_an_adjusted_configuration() {
    let mode = Server::new().run(
        r#"containerd_config_file() { echo $S/config; }; containerd_problems() { echo cri; }
        try_adjusting() { echo password >"$1"; }; containerd_lacks_proxy() { false; }
        list_foreign() { :; }; start_containerd() { :; }; use_containerd; stat -c %a config"#,
    );
    assert_eq!(mode, "600\n");
}

#[test]
fn the_server_s_proxy_settings_are_found() {
    let server = Server::new();
    let given = |places: &str| {
        let none =
            "services_environment() { :; }; pam_environment() { :; }; login_environment() { :; }";
        server.run(&format!(
            "{none}; {places}; server_proxy | proxy_environment .svc | grep -v '^[A-Z]'"
        ))
    };
    let in_file = r#"pam_environment() { printf '%s\n' '#https_proxy=old' 'export HTTPS_PROXY="http://u:a=b@proxy:3128"' "no_proxy='.corp'" http_proxy=; }"#;
    assert_eq!(
        given(in_file),
        "https_proxy=http://u:a=b@proxy:3128\nno_proxy=.corp,.svc\n"
    );
    let for_services =
        r#"services_environment() { echo http_proxy=http://proxy; echo "NO_PROXY=\$'*'"; }"#;
    assert_eq!(
        given(&format!("{in_file}; {for_services}")),
        "http_proxy=http://proxy\nno_proxy=*\n"
    );
    let for_logins = "login_environment() { echo Welcome; echo https_proxy=http://proxy; }";
    assert_eq!(
        given(for_logins),
        "https_proxy=http://proxy\nno_proxy=.svc\n"
    );
}

#[test]
fn the_settings_are_as_reviewed() {
    let plan = planned(|spec| {
        spec.control_plane.machines = vec!["203.0.113.7".parse().unwrap()];
        (spec.control_plane.count, spec.workers.count) = (1, 0);
    });
    let settings = HostSettings {
        sandbox_image: Some("example.org/$(pause)".to_owned()),
        ..HostSettings::default()
    };
    snapshot("host-settings", &variables(&plan, &settings));
}

/// Shell files cannot use the constants.
#[test]
fn every_path_has_the_tools_directory_last() {
    use regent_model::config::layout::SERVICE_PATH;
    assert!(SERVICE_PATH.ends_with(&format!(":{TOOLS_ROOT}/bin")));
    assert!(SERVICE_PATH.ends_with(TOOLS_DIR));
    assert!(SCRIPT.contains(&format!("SERVICE_PATH={SERVICE_PATH}\n")));
    let unit = format!("PATH={SERVICE_PATH}\n");
    assert!(FILES.iter().any(|(_, text)| text.contains(&unit)));
}

fn snapshot(name: &str, text: &str) {
    let _settings = regent_testing::snapshots_in("snapshots");
    insta::assert_snapshot!(name, text);
}
