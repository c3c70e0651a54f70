//! A broken cluster's `status` names the cause first, and the command in that line repairs it.

use crate::harness::prelude::*;
use crate::harness::regent::RECOVERED;

/// How long `status` may take on a broken cluster.
const PROMPTLY: Duration = Duration::from_secs(15);

/// Stops a node's etcd until kubelet is started again. The API server ends too, as in a power cut: kubelet would wait
/// minutes for its answers before it started a static pod.
const STOP_ETCD: &str = "systemctl stop kubelet; pkill -KILL -x 'etcd|kube-apiserver'; while pgrep -x etcd; do sleep 0.1; done";

/// Waits until the first finding of `status` has these phrases. Returns its line.
pub fn finding(lab: &Lab, phrases: &[&str]) -> Result<String> {
    let (line, took) = eventually_within(RECOVERED, || {
        let began = std::time::Instant::now();
        let status = lab.status_with("")?;
        // A lab shares its host's disk, which may be low.
        let mut lines = status
            .lines()
            .filter(|line| !line.contains("% free;") || line.starts_with("cause "));
        let line = lines
            .find(|line| line.starts_with("cause ") || line.starts_with("warning "))
            .ok_or(status.clone())?;
        contains_all(line, phrases).map(|()| (line.to_owned(), began.elapsed()))
    })?;
    println!("        {took:.1?}: {line}");
    expect(
        took < PROMPTLY,
        format_args!("an answer within {PROMPTLY:?}"),
    )
    .map(|()| line)
}

/// The last command in a line.
fn command(line: &str) -> Result<&str> {
    let mut quoted = line.rsplit('`');
    Ok(quoted
        .find(|it| it.starts_with("regent "))
        .ok_or("no command")?)
}

/// Runs that command, and waits until the cluster is healthy.
pub fn paste(lab: &Lab, line: &str) -> Result {
    lab.shell(command(line)?)?;
    lab.is_healthy()
}

pub fn a_full_disk_is_announced_and_named(lab: &Lab) -> Result {
    lab.ssh("m2", &format!(
        "{STOP_ETCD}; cp -a /var/lib/etcd /root/etcd; mount -t tmpfs -o size=600m,mode=700 etcd /var/lib/etcd; cp -a /root/etcd/. /var/lib/etcd
        systemctl start kubelet; until pgrep -x etcd; do sleep 0.2; done; sleep 2
        fallocate -l $(($(df --output=avail -B 1 /var/lib/etcd | tail -n 1) - 100000000)) /var/lib/etcd/ballast"
    ))?;
    lab.is_healthy()?;
    // The other nodes share the line if the host's disk is just as full.
    let status = lab.run("status")?;
    let mut lines = status.lines();
    let warning = lines.find(|it| it.contains(": etcd's disk (/var/lib/etcd) has 15 % free"));
    contains_all(warning.ok_or(status.clone())?, &["warning ", " m2"])?;
    lab.ssh("m2", &format!("{STOP_ETCD}; cat /dev/zero >/var/lib/etcd/rest || true; rm /var/lib/etcd/member/wal/*.tmp; cat /dev/zero >>/var/lib/etcd/rest || true"))?;
    // etcd runs on a full disk until its database has to grow.
    eventually(|| {
        lab.shell("head -c 900000 /dev/zero | tr '\\0' x >growth; for number in $(seq 12); do
            regent kubectl create configmap growth-$number --from-file growth --dry-run=client --output yaml | regent kubectl apply --server-side --filename -
        done")
    })?;
    lab.ssh("m2", "systemctl start kubelet")?;
    let line = finding(lab, &["cause ", "m2: etcd's disk (/var/lib/etcd) is full"])?;
    contains(lab.refuses("doctor --cluster", 1, &[])?, "etcd's disk")?;
    paste(lab, &line)
}

pub fn a_damaged_member_is_named_with_etcds_error(lab: &Lab) -> Result {
    lab.store("before-the-damage")?;
    lab.ssh("m1", &format!("{STOP_ETCD}; dd if=/dev/zero of=/var/lib/etcd/member/snap/db bs=4096 seek=2 count=2048 conv=notrunc; systemctl start kubelet"))?;
    paste(
        lab,
        &finding(
            lab,
            &[
                "cause ",
                "m1: etcd cannot run, because its data is damaged (",
                "replace m1",
            ],
        )?,
    )?;
    lab.has_stored("before-the-damage")
}

pub fn a_dead_webhook_ends_the_wait(lab: &Lab) -> Result {
    lab.run("kubectl create service clusterip policy --tcp 443")?;
    lab.apply(
        "apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: policy.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: policy}}
  rules: [{apiGroups: ['*'], apiVersions: ['*'], operations: [CREATE, UPDATE], resources: [leases, pods]}]
",
    )?;
    lab.run("stop")?;
    let began = std::time::Instant::now();
    let refusal = lab.refuses("start", FAILED, &["the webhook policy.example.org is down"])?;
    expect(
        began.elapsed() < Duration::from_secs(180),
        "an end before the wait's own limit",
    )?;
    lacks(&refusal, "regent replace")?;
    paste(
        lab,
        &finding(lab, &["cause ", "policy.example.org", "Lease"])?,
    )?;
    lab.run("kubectl delete validatingwebhookconfiguration,service policy")?;
    lab.run("up").map(drop)
}

pub fn small_accidents_are_named(lab: &Lab) -> Result {
    for (node, accident, phrase) in [
        (
            "m3",
            "pkill -STOP -x kube-apiserver",
            "cause    m3: kube-apiserver is paused",
        ),
        (
            "lb2",
            "echo disable frontend kubernetes | socat - /run/haproxy/admin.sock",
            "cause    lb2: haproxy's frontend has been disabled",
        ),
        ("w2", "pkill -STOP -x kubelet", "w2: kubelet is paused"),
        (
            "w1",
            "systemctl stop kubelet containerd; pkill -KILL -x kube-proxy",
            "cause    w1: containerd has been stopped",
        ),
        (
            "w1",
            "rm /etc/cni/net.d/*.conflist",
            "w1: changed or deleted since regent wrote it: /etc/cni/net.d/",
        ),
        (
            "m1",
            "kubectl --kubeconfig /etc/kubernetes/admin.conf delete node w1",
            "cause    w1: kubelet runs, but the cluster has no Node",
        ),
        // No check fails unless a pod of the cluster's own runs there.
        (
            "w2",
            "sysctl -w net.ipv4.ip_forward=0",
            "w2: IP forwarding is off",
        ),
    ] {
        lab.ssh(node, accident)?;
        paste(lab, &finding(lab, &[phrase])?)?;
        lacks(lab.run("status")?, phrase)?;
    }
    Ok(())
}

pub fn a_crashing_coredns_leads_to_its_error(lab: &Lab) -> Result {
    const COREDNS: &str = "kubectl --namespace kube-system";
    let replace = |old, new| {
        lab.shell(&format!("regent {COREDNS} get configmap coredns --output yaml | sed 's/{old}/{new}/' | regent {COREDNS} replace --filename -"))?;
        lab.run(&format!(
            "{COREDNS} delete pods --selector k8s-app=kube-dns --wait=false"
        ))
    };
    replace("loadbalance", "loadbalanse")?;
    let line = finding(lab, &["cause ", "kube-system/coredns-", "CrashLoopBackOff"])?;
    contains(
        lab.shell(command(&line)?)?,
        "Unknown directive 'loadbalanse'",
    )?;
    replace("loadbalanse", "loadbalance")?;
    lab.is_healthy()
}

/// No rule knows this edit. The nodes of a new lab differ in nothing else.
pub fn an_unknown_edit_shows_as_the_only_difference(lab: &Lab) -> Result {
    const FILE: &str = "/var/lib/kubelet/config.yaml";
    lab.ssh(
        "w1",
        &format!(
            "echo 'enableServer: false' >>{FILE}; sed -i 's/^logging:$/&\\n  format: text/' {FILE}; systemctl restart kubelet"
        ),
    )?;
    let status = eventually_within(RECOVERED, || {
        let status = lab.status_with("")?;
        contains(&status, "start with the check kubelets").map(|()| status)
    })?;
    let unusual = Vec::from_iter(status.lines().filter(|line| line.starts_with("unusual")));
    expect(
        unusual
            == [": enableServer: false", " (under logging): format: text"]
                .map(|line| format!("unusual  only w1 has a line in {FILE}{line}")),
        &status,
    )?;
    let edit = status.lines().find(|line| line.starts_with("edited"));
    contains(edit.ok_or(status.clone())?, &format!(" ago: {FILE} on w1"))?;
    lab.ssh(
        "w1",
        &format!("sed -i -e '$d' -e '/^  format: text$/d' {FILE}; systemctl restart kubelet"),
    )?;
    lab.is_healthy()
}

pub fn each_api_server_is_asked_while_the_endpoint_fails(lab: &Lab) -> Result {
    let haproxies = |verb| {
        let each = |node| {
            lab.ssh(node, &format!("systemctl {verb} haproxy"))
                .map(drop)
        };
        ["lb1", "lb2"].into_iter().try_for_each(each)
    };
    haproxies("stop")?;
    let status = lab.status_with("--verbose")?;
    contains_all(status, &["missing  API: ", "ok       API servers"])?;
    haproxies("start")?;
    lab.is_healthy()
}

/// Reading a named pipe hangs like reading from a dead mount.
pub fn the_wait_for_a_hanging_node_is_explained_and_ends(lab: &Lab) -> Result {
    const FILE: &str = "/etc/regent/raise-etcd-weight";
    lab.ssh(
        "m2",
        &format!("mkfifo /run/dead && mount --bind /run/dead {FILE}"),
    )?;
    let line = finding(
        lab,
        &[
            "cause ",
            "m2: the node answers on SSH, but regent cannot read its state",
        ],
    )?;
    let look = line.split('`').nth(1).ok_or("no command")?;
    contains(lab.shell(look)?, FILE)?;
    lab.ssh("m3", "touch /root/kept")?;
    for line in ["replace m3 --dry-run", "replace m3"] {
        lab.refuses(
            line,
            FAILED,
            &["m2: regent cannot read its state, so a new m3 could not join"],
        )?;
    }
    let printed = lab.refuses(
        "up --verbose",
        FAILED,
        &[
            "m2 runs, but its observation fails",
            "still cannot read its state",
        ],
    )?;
    expect(printed.matches("m2: start").count() < 3, &printed)?;
    lab.ssh("m3", "test -e /root/kept")?;
    paste(lab, &line)
}

pub fn no_node_is_replaced_during_a_fault(lab: &Lab) -> Result {
    lab.run("node power-cut lb1")?;
    for command in ["replace m2", "reboot m2"] {
        lab.refuses(command, FAILED, &["lb1: the fault power-cut is active"])?;
    }
    paste(lab, &finding(lab, &["cause ", "lb1: the fault power-cut"])?)
}

pub fn stopped_and_misplaced_backups_are_announced(lab: &Lab) -> Result {
    lab.append(&format!(
        "backup: {{recipient: {}, to: /mnt/backups}}",
        lab.age_recipient()?
    ))?;
    lab.run("up")?;
    lab.run("backup")?;
    lab.ssh("m2", "systemctl stop regent-backup.timer")?;
    let status = lab.run("status")?;
    contains_all(
        &status,
        &[
            "m2: the timer for backups does not run",
            "nothing is mounted at or below /mnt",
        ],
    )?;
    lab.up_changes_it()?;
    lab.ssh("m2", "systemctl is-active regent-backup.timer")
        .map(drop)
}

pub fn more_memory_repairs_masters_that_are_out_of_it(lab: &Lab) -> Result {
    const FILL: &str = "head -c 250000 /dev/zero | tr '\\0' x >filler
        seq 1800 | regent exec -- xargs -P 4 -I % sh -c 'kubectl create configmap filler-% --from-file filler --request-timeout 5s || exit 255' || true
        for _ in 1 2 3; do regent kubectl get configmaps --chunk-size 0 --output json --request-timeout 20s >/dev/null & done; wait";
    lab.store("before-the-kills")?;
    lab.shell(FILL)?;
    finding(
        lab,
        &[
            "cause ",
            "out of memory: the kernel has killed",
            "`controlPlane.memory`",
        ],
    )?;
    lab.append("controlPlane: {memory: 4GiB}")?;
    contains(lab.run_verbosely("up")?, "is out of memory: restarting it")?;
    lab.has_stored("before-the-kills")?;
    lab.is_unchanged()
}

/// The earlier step has left a database of several hundred megabytes.
pub fn a_large_backup_is_streamed(lab: &Lab) -> Result {
    const PEAK: &str = r"regent backup --out large.age >/dev/null &
        while now=$(awk '/^VmHWM/ { print $2 * 1024 }' /proc/$!/status) && [ $now ]; do peak=$now; sleep 0.1; done
        wait $! && printf %s $peak";
    let size = lab.ssh("m1", "stat --format %s /var/lib/etcd/member/snap/db")?;
    let (size, peak): (u64, u64) = (size.trim().parse()?, lab.shell(PEAK)?.parse()?);
    println!("        {peak} bytes of memory for a database of {size}");
    expect(peak < size / 2, "less memory than half of the database")
}
