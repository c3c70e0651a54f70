//! The default cluster, and the everyday commands on it.

use crate::harness::prelude::*;
use crate::harness::regent::last_line;

pub fn the_default_cluster_comes_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up("")
}

/// Two control-plane nodes, so that one joins as etcd's second member, and a worker.
pub fn two_masters_come_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&(nodes(2, 1) + ONE_BALANCER))
}

/// For steps that create their clusters themselves.
pub fn no_lab_runs_yet(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?;
    lab.write("").map(|()| lab)
}

pub fn everyday_commands_see_the_cluster(lab: &Lab) -> Result {
    equal(
        lab.run("kubectl get nodes --no-headers")?
            .matches(" Ready ")
            .count(),
        5,
    )?;
    // `status` gives etcd 0.7 s, then 2 s.
    eventually(|| {
        equal(
            lab.status_with("--json")?
                .matches(r#""etcd":"leader""#)
                .count(),
            1,
        )
    })?;
    equal(lab.run("ssh master1 hostname")?, "m1\n")?;
    // `ssh` and `exec` pass the command's exit code through.
    lab.refuses("ssh w1 'exit 7'", 7, &[])?;
    lab.refuses("exec -- sh -c 'exit 9'", 9, &[])?;
    equal(
        lab.run("exec -- sh -c 'cat \"$KUBECONFIG\"'")?,
        lab.run("kubeconfig")?,
    )?;
    contains(lab.run("logs m1 --unit kubelet --lines 5")?, "kubelet")?;
    lab.refuses("logs m7", USAGE, &[]).map(drop)
}

pub fn a_support_archive_has_logs_but_no_secret(lab: &Lab) -> Result {
    const TOKEN: &str = "abcdef.0123456789abcdef";
    lab.ssh(
        "w1",
        &format!("echo planted {TOKEN} >/var/log/regent/planted.log"),
    )?;
    lab.run("doctor --archive support.tar.gz")?;
    contains_all(
        lab.shell("tar -tf support.tar.gz")?,
        &[
            "host/doctor.json",
            "lab/events.jsonl",
            "/lxc/",
            "nodes/m1/etcd.txt",
            "nodes/lb1/journal.txt",
        ],
    )?;
    let found = format!(
        "tar -xOf support.tar.gz | grep -aoF -e 'planted [secret]' -e {TOKEN} -e 'PRIVATE KEY' -e client-key-data"
    );
    equal(lab.shell(&found)?, "planted [secret]\n")
}

pub fn an_issued_kubeconfig_has_its_user_and_lifetime(lab: &Lab) -> Result {
    const CHECK: &str = "
        umask 077
        cd $(mktemp -d)
        cat >ada.conf <<'END'
ISSUED
END
        sed -n 's/^ *client-certificate-data: //p' ada.conf | base64 -d >ada.crt
        ends_within() { ! openssl x509 -noout -checkend $1 -in ada.crt >/dev/null; }
        if ends_within 28000; then echo 'too soon: '; fi
        if ! ends_within 28801; then echo 'too late: '; fi
        kubectl --kubeconfig ada.conf auth whoami --output 'jsonpath={.status.userInfo.username}'
        rm -r $PWD";
    let issued = lab.run("kubeconfig --user ada --ttl 8h")?;
    // The script has a key, so an error must not repeat it.
    let user = lab.ssh("m1", &CHECK.replace("ISSUED", issued.trim_end()));
    equal(
        user.map_err(|_| "the issued kubeconfig does not work")?,
        "ada",
    )
}

/// `probe` and `doctor --cluster` need no lab, and treat this cluster like any other.
pub fn probe_and_doctor_work_through_a_kubeconfig(lab: &Lab) -> Result {
    let probed = last_line(&lab.run("exec -- regent probe --for 3s --json")?)?;
    let acknowledged = probed["ledger"]["acknowledged"].as_u64();
    let has_worked =
        acknowledged > Some(30) && probed["watch"]["delivered"].as_u64() >= acknowledged;
    expect(
        has_worked,
        format_args!("clients that write and watch for 3 s: {probed}"),
    )?;
    let findings = lab.run("exec -- regent doctor --cluster")?;
    lacks(&findings, "missing")?;
    lacks(findings, "doubtful")
}

/// `doctor --ssh` takes the nodes for servers that are already in use. It reports disabled IP forwarding, and only
/// `--fix` enables that. A load balancer does not need forwarding.
pub fn doctor_examines_and_fixes_machines(lab: &Lab) -> Result {
    const FINDING: &str = "IP forwarding is disabled";
    lab.shell(&format!(
        "umask 077; jq -r .client.private {}/secrets.json >key",
        lab.paths()?.root()
    ))?;
    lab.put(
        "ssh_config",
        "IdentityFile key\nUser root\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n",
    )?;
    let hosts = [11, 21, 22, 23, 31, 32]
        .map(|number| format!("198.18.0.{number}"))
        .join(" ");
    let doctor = format!("exec -- regent doctor --ssh-config ssh_config --ssh {hosts}");

    let before = lab.ssh(
        "lb1",
        "sysctl -n net.ipv4.ip_forward; sysctl -qw net.ipv4.ip_forward=0",
    )?;
    let found = lab.refuses(&doctor, 1, &[FINDING])?;
    let counts =
        ["/24 on eth0", "/etc/kubernetes/kubelet.conf exists"].map(|it| found.matches(it).count());
    expect(
        counts == [6, 5],
        format_args!("six machines and five kubelets in {found}"),
    )?;
    lacks(lab.refuses(&format!("{doctor} --fix"), 1, &[])?, FINDING)?;
    lab.ssh(
        "lb1",
        &format!("rm /etc/sysctl.d/90-ip-forward.conf; sysctl -w net.ipv4.ip_forward={before}"),
    )
    .map(drop)
}

/// A snapshot outlives its lab. The restored lab has the data from before the snapshot, and none from after it.
pub fn a_snapshot_brings_the_lab_back(lab: &Lab) -> Result {
    lab.store("earlier")?;
    lab.run("snapshot save then")?;
    lab.refuses("snapshot save then", FAILED, &["`then`"])?;
    lab.store("later")?;
    let listed = lab.run("snapshot list")?;
    expect(
        listed.lines().any(|line| line.starts_with("then ")),
        &listed,
    )?;
    lab.run("down")?;
    let restored = lab.json("snapshot restore then")?;
    expect(
        restored["apiSeconds"].is_number() && restored["seconds"].is_number(),
        &restored,
    )?;
    lab.has_stored("earlier")?;
    lacks(lab.run("kubectl get configmaps")?, "later")?;
    lab.run("snapshot rm then")?;
    lab.refuses("snapshot restore then", FAILED, &[]).map(drop)
}

/// `rehearse` adds a worker to a twin under load. The real cluster is unchanged, and the twin is deleted afterwards.
pub fn a_change_is_rehearsed(lab: &Lab) -> Result {
    lab.refuses("rehearse", USAGE, &["already matches its cluster.yaml"])?;
    lab.edit_into("more.yaml", "workers: {count: 1}", "workers: {count: 2}")?;
    lab.keeps_serving("-f more.yaml rehearse")?;
    lab.has_no_twin()
}

pub fn a_harmless_change_passes_its_rehearsal(lab: &Lab) -> Result {
    lab.put("more.yaml", lab.text()? + "workers: {count: 3}\n")?;
    lab.passes("-f more.yaml rehearse").map(drop)
}
