//! A lab's way out, on a simulated host.

use crate::harness::lab::HostedLab;
use crate::harness::outside::{self, Outside, Side};
use crate::harness::prelude::*;
use crate::harness::process::exits_with;

const CLUSTER: &str = "controlPlane: {count: 1, endpoint: none, schedulable: true}\nworkers: {count: 0}\nimageCache: disabled\n";

/// A pod with its node's programs. `VOLUME` is a further directory of the node, at `/data`.
pub const TOOLS: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: tools
        image: registry.k8s.io/pause:3.10.1
        securityContext: {runAsUser: 0}
        volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: usr, mountPath: /lib, subPath: lib, readOnly: true}
        - {name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}
        - {name: data, mountPath: /data}
      volumes:
      - {name: usr, hostPath: {path: /usr}}
      - {name: data, hostPath: {path: VOLUME, type: Directory}}
";

/// Runs the command that follows in that pod.
pub const IN_POD: &str = "kubectl exec deployment/app --";

const ON_NODE: &str = "ssh m1 --";

const SITE: &str = "http://www.example.test/";

const LAB_PROXY: &str = "-xhttp://198.18.0.1:3128";

const PASSWORD: &str = "open-sesame";

pub fn a_host_has_no_lab_yet(workspace: &Workspace) -> Result<HostedLab> {
    HostedLab::new(workspace)
}

/// The host's `/etc` is an overlay for the time of one `up`.
pub fn names_resolve_if_resolv_conf_is_a_link(HostedLab { lab, outside }: &HostedLab) -> Result {
    let scratch = outside.directory();
    lab.write(&format!("{CLUSTER}network: {{egress: true}}\n"))?;
    lab.shell(&format!(
        "mkdir {scratch}/etc; ln -s {scratch}/resolv.conf {scratch}/etc
        mount -t overlay -o lowerdir={scratch}/etc:/etc overlay /etc"
    ))?;
    let resolved = lab
        .run("up")
        .and_then(|_| lab.ssh("m1", "getent hosts www.example.test"));
    lab.shell("umount --lazy /etc")?;
    contains(resolved?, "203.0.113.1")?;
    lab.write(CLUSTER)?;
    lab.up_changes_it()
}

/// Egress is switched on and off while a pod runs. The host has its resolver, its proxy and a private service on its
/// loopback.
pub fn egress_is_switched_on_a_running_lab(HostedLab { lab, outside }: &HostedLab) -> Result {
    let _resolver = stub_resolver(outside)?;
    let _site = outside.web(Side::Outside, "0.0.0.0:80", "outside")?;
    let host_network = || lab.shell("ip -4 route; ip -4 -brief address; iptables-save");
    let network = host_network()?;
    lab.write(CLUSTER)?;
    lab.run("up")?;
    lab.deploy(&TOOLS.replace("VOLUME", "/srv"))?;
    let pods = lab.run(PODS)?;
    is_sealed(lab)?;

    lab.append("network: {egress: true}")?;
    contains(lab.run("up --dry-run")?, "network.egress: false → true")?;
    up_behind_a_proxy(lab)?;
    for from in [IN_POD, ON_NODE] {
        eventually(|| fetches(lab, from, SITE, "outside"))?;
    }
    the_proxy_of_the_host_is_used(lab, outside)?;
    the_loopback_of_the_host_is_closed(lab, outside)?;
    equal(lab.run(PODS)?, pods)?;
    equal(host_network()?, network)?;

    // This `up` has no proxy variables, so the lab's proxy connects directly.
    lab.run("up")?;
    fetches(lab, IN_POD, &format!("{LAB_PROXY} {SITE}"), "outside")?;
    lab.is_unchanged()?;
    lab.run("snapshot save open")?;
    lab.run("snapshot restore open")?;
    eventually(|| fetches(lab, IN_POD, SITE, "outside"))?;

    lab.write(CLUSTER)?;
    lab.run("up")?;
    is_sealed(lab)?;
    lab.is_unchanged()
}

/// Gives the host a resolver on its loopback, as systemd-resolved does.
fn stub_resolver(outside: &Outside) -> Result<Background> {
    let mut stub = outside.command(Side::Host, "dnsmasq");
    stub.args([
        "--no-daemon",
        "--conf-file=/dev/null",
        "--no-resolv",
        "--bind-interfaces",
        "--listen-address=127.0.0.53",
    ]);
    stub.arg(format!("--server={}", outside::ADDRESS));
    fs::write(
        outside.directory().join("resolv.conf"),
        "nameserver 127.0.0.53\n",
    )?;
    outside.serve(Side::Host, stub, 53)
}

/// The arguments that run curl in the lab.
fn curl(from: &str, arguments: &str) -> String {
    format!("{from} /usr/bin/curl --silent --max-time 3 {arguments}")
}

#[track_caller]
fn fetches(lab: &Lab, from: &str, arguments: &str, body: &str) -> Result {
    contains(lab.run(&curl(from, arguments))?, body)
}

/// curl exits with 7 for a refused connection, and with 28 after a timeout.
#[track_caller]
fn is_unreachable(lab: &Lab, from: &str, arguments: &str) -> Result {
    let output = lab.output(&curl(from, arguments))?;
    let has_failed = matches!(output.status.code(), Some(7 | 28));
    expect(
        has_failed,
        format_args!(
            "no connection from {from} {arguments}, not {}",
            printed(&output)
        ),
    )
}

fn is_sealed(lab: &Lab) -> Result {
    const UNKNOWN_NAME: i32 = 6;
    for from in [IN_POD, ON_NODE] {
        is_unreachable(lab, from, outside::ADDRESS)?;
        is_unreachable(lab, from, &format!("{LAB_PROXY} {SITE}"))?;
        lab.refuses(&curl(from, SITE), UNKNOWN_NAME, &[])?;
    }
    Ok(())
}

/// Runs `up` with a proxy that has a password. Only the lab's proxy may learn it.
fn up_behind_a_proxy(lab: &Lab) -> Result {
    let mut up = lab.command("up --verbose")?;
    up.env("http_proxy", format!("http://me:{PASSWORD}@127.0.0.1:3128"))
        .env("no_proxy", "direct.example.test");
    lacks(printed(&exits_with(up, 0)?), PASSWORD)?;
    for file in [lab.paths()?.record(), lab.paths()?.events()] {
        lacks(fs::read_to_string(file)?, PASSWORD)?;
    }
    for process in fs::read_dir("/proc")? {
        lacks(
            fs::read_to_string(process?.path().join("cmdline")).unwrap_or_default(),
            PASSWORD,
        )?;
    }
    Ok(())
}

fn the_proxy_of_the_host_is_used(lab: &Lab, outside: &Outside) -> Result {
    let proxy = outside.web(Side::Host, "127.0.0.1:3128", "proxied")?;
    fetches(lab, IN_POD, &format!("{LAB_PROXY} {SITE}"), "proxied")?;
    fetches(
        lab,
        IN_POD,
        &format!("{LAB_PROXY} http://direct.example.test/"),
        "outside",
    )?;
    fetches(
        lab,
        ON_NODE,
        &format!("{LAB_PROXY} --proxytunnel {SITE}"),
        "outside",
    )?;
    let requests = proxy.requests();
    let has_password = matches!(&requests[..], [one] if one.contains("Basic bWU6b3Blbi1zZXNhbWU="));
    expect(
        has_password,
        format_args!("one request with the password, not {requests:?}"),
    )
}

fn the_loopback_of_the_host_is_closed(lab: &Lab, outside: &Outside) -> Result {
    let private = outside.web(Side::Host, "127.0.0.1:8080", "private")?;
    let next_to_resolver = outside.web(Side::Host, "127.0.0.53:8080", "private")?;
    // The lab's gateway, the stack's gateway and DNS server, and the names that every machine has for itself.
    let (gateways, own) = (
        ["198.18.0.1", "169.254.53.2", "169.254.53.3"],
        ["0.0.0.0", "127.0.0.1", "localhost"],
    );
    for host in gateways.into_iter().chain(own) {
        // The node has no server on this port, and neither has the pod.
        for from in [IN_POD, ON_NODE] {
            is_unreachable(lab, from, &format!("http://{host}:8080/"))?;
        }
    }
    for host in own {
        fetches(
            lab,
            IN_POD,
            &format!("{LAB_PROXY} http://{host}:8080/"),
            "a lab must not reach",
        )?;
    }
    equal(
        [private.requests(), next_to_resolver.requests()].concat(),
        Vec::<String>::new(),
    )
}

pub fn schedulable_changes_both_ways(HostedLab { lab, .. }: &HostedLab) -> Result {
    for schedulable in [false, true] {
        lab.write(&CLUSTER.replace("true", &schedulable.to_string()))?;
        contains(lab.run("up --dry-run")?, "taints")?;
        lab.run("up")?;
        let node = lab.get("node m1", ".spec.taints}{.metadata.labels")?;
        for mark in ["NoSchedule", "exclude-from-external-load-balancers"] {
            expect(
                node.contains(mark) != schedulable,
                format_args!("`{mark}` unless schedulable ({schedulable}): {node}"),
            )?;
        }
        lab.is_unchanged()?;
    }
    Ok(())
}
