//! A lab's way out, on a simulated host.

use std::fs;
use std::process::Stdio;

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::outside::{self, Daemon, Outside, Side};
use crate::harness::process::{finish, said, says};
use crate::harness::program::{PODS, Program};
use crate::scenarios::{expect, patiently};

/// One schedulable control-plane node, and no worker. The simulated host could not build the image cache's program.
const CLUSTER: &str = "\
apiVersion: regent/v1
name: egress
hypervisor: {driver: lxc}
controlPlane: {count: 1, endpoint: none, schedulable: true}
workers: {count: 0}
imageCache: disabled
";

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
pub const IN_POD: [&str; 4] = ["kubectl", "exec", "deployment/app", "--"];

const ON_NODE: [&str; 2] = ["ssh", "m1"];

const SITE: &str = "http://www.example.test/";

const LAB_PROXY: &str = "-xhttp://198.18.0.1:3128";

const PASSWORD: &str = "open-sesame";

/// Egress is switched on and off while a pod runs. The host has its resolver, its proxy and a private service on its
/// loopback.
pub fn egress_is_switched_on_a_running_lab(_: &NodeImage) -> Seen {
    let outside = Outside::new()?;
    let program = Program::with(CLUSTER)?.on(&outside);
    let told = program.down_after(switch(&program, &outside))?;
    outside.end()?;
    Ok(told)
}

fn switch(program: &Program, outside: &Outside) -> Seen {
    let _resolver = stub_resolver(outside)?;
    let _site = outside.web(Side::Outside, "0.0.0.0:80", "outside")?;
    let network = host_network(outside)?;
    program.says(&["up"])?;
    program.deploys(&TOOLS.replace("VOLUME", "/srv"))?;
    let pods = program.says(&PODS)?;
    is_sealed(program)?;

    program.write(&format!("{CLUSTER}network: {{egress: true}}\n"))?;
    let preview = program.says(&["up", "--dry-run"])?;
    expect(preview.contains("network.egress: false → true"), preview)?;
    up_behind_a_proxy(program)?;
    for from in [&IN_POD[..], &ON_NODE] {
        patiently(|| fetches(program, from, &[SITE], "outside"))?;
    }
    the_proxy_of_the_host_is_used(program, outside)?;
    the_loopback_of_the_host_is_closed(program, outside)?;
    let same = program.says(&PODS)? == pods;
    expect(same, "the pod keeps running")?;
    let same = host_network(outside)? == network;
    expect(same, "the host's routes and firewall are as before")?;

    // This `up` has no proxy variables, so the lab's proxy connects directly.
    program.says(&["up"])?;
    fetches(program, &IN_POD, &[LAB_PROXY, SITE], "outside")?;
    program.is_as_planned()?;
    program.says(&["snapshot", "save", "open"])?;
    let restored = program.says(&["snapshot", "restore", "open"]);
    program.says(&["snapshot", "rm", "open"])?;
    restored?;
    patiently(|| fetches(program, &IN_POD, &[SITE], "outside"))?;

    program.write(CLUSTER)?;
    program.says(&["up"])?;
    is_sealed(program)?;
    program.is_as_planned()?;
    schedulable_changes_both_ways(program)?;
    Ok(String::new())
}

/// Gives the host a resolver on its loopback, as systemd-resolved does.
fn stub_resolver(outside: &Outside) -> Result<Daemon> {
    let mut stub = outside.command(Side::Host, "dnsmasq");
    stub.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv"])
        .args(["--bind-interfaces", "--listen-address=127.0.0.53"])
        .arg(format!("--server={}", outside::ADDRESS))
        .stderr(Stdio::null());
    let configuration = outside.directory().join("resolv.conf");
    fs::write(configuration, "nameserver 127.0.0.53\n")?;
    outside.serve(Side::Host, stub, 53)
}

fn host_network(outside: &Outside) -> Result<String> {
    let mut show = outside.command(Side::Host, "sh");
    show.args(["-ec", "ip -4 route; ip -4 -brief address; iptables-save"]);
    says(show)
}

/// Runs curl in the lab, and returns its exit code and its output.
fn curl(program: &Program, from: &[&str], arguments: &[&str]) -> Result<(i32, String)> {
    let curl = ["/usr/bin/curl", "--silent", "--max-time", "3"];
    let words = from
        .iter()
        .copied()
        .chain(curl)
        .chain(arguments.iter().copied());
    let output = program.regent(&words.collect::<Vec<_>>())?;
    let code = output.status.code().ok_or_else(|| said(&output))?;
    Ok((code, String::from_utf8(output.stdout)?))
}

fn fetches(program: &Program, from: &[&str], arguments: &[&str], body: &str) -> Result {
    let (code, text) = curl(program, from, arguments)?;
    let told = format!("`{body}` from {from:?} {arguments:?}, not `{text}` and code {code}");
    expect(code == 0 && text.contains(body), told)
}

/// curl's exit codes for an unknown name, a refused connection and a timeout.
const UNKNOWN: i32 = 6;
const UNREACHABLE: [i32; 2] = [7, 28];

fn is_unreachable(program: &Program, from: &[&str], arguments: &[&str]) -> Result {
    let (code, text) = curl(program, from, arguments)?;
    let told = format!("no connection from {from:?} {arguments:?}, not `{text}` and code {code}");
    expect(UNREACHABLE.contains(&code), told)
}

fn is_sealed(program: &Program) -> Result {
    for from in [&IN_POD[..], &ON_NODE] {
        is_unreachable(program, from, &[outside::ADDRESS])?;
        is_unreachable(program, from, &[LAB_PROXY, SITE])?;
        let (code, _) = curl(program, from, &[SITE])?;
        expect(code == UNKNOWN, format!("an unknown name, not code {code}"))?;
    }
    Ok(())
}

/// Runs `up` with a proxy that has a password. Only the lab's proxy may learn it.
fn up_behind_a_proxy(program: &Program) -> Result {
    let mut up = program.command(&["up", "--verbose"])?;
    up.env("http_proxy", format!("http://me:{PASSWORD}@127.0.0.1:3128"));
    up.env("no_proxy", "direct.example.test");
    let output = finish(up)?;
    expect(output.status.success(), said(&output))?;
    let paths = program.paths()?;
    let mut texts = vec![said(&output)];
    for file in [paths.record(), paths.events()] {
        texts.push(fs::read_to_string(file)?);
    }
    for process in fs::read_dir("/proc")? {
        texts.extend(fs::read_to_string(process?.path().join("cmdline")));
    }
    let leak = texts.iter().find(|text| text.contains(PASSWORD));
    expect(leak.is_none(), format!("no password in {leak:?}"))
}

fn the_proxy_of_the_host_is_used(program: &Program, outside: &Outside) -> Result {
    let proxy = outside.web(Side::Host, "127.0.0.1:3128", "proxied")?;
    fetches(program, &IN_POD, &[LAB_PROXY, SITE], "proxied")?;
    let direct = [LAB_PROXY, "http://direct.example.test/"];
    fetches(program, &IN_POD, &direct, "outside")?;
    let tunnel = [LAB_PROXY, "--proxytunnel", SITE];
    fetches(program, &ON_NODE, &tunnel, "outside")?;
    let requests = proxy.requests();
    let has_password = |request: &str| request.contains("Basic bWU6b3Blbi1zZXNhbWU=");
    let told = format!("one request with the password, not {requests:?}");
    expect(matches!(&requests[..], [one] if has_password(one)), told)
}

fn the_loopback_of_the_host_is_closed(program: &Program, outside: &Outside) -> Result {
    let private = outside.web(Side::Host, "127.0.0.1:8080", "private")?;
    let next_to_resolver = outside.web(Side::Host, "127.0.0.53:8080", "private")?;
    // The lab's gateway, the stack's gateway and DNS server, and the names that every machine has for itself.
    let lab = ["198.18.0.1", "169.254.53.2", "169.254.53.3"];
    let own = ["0.0.0.0", "127.0.0.1", "localhost"];
    for host in lab.into_iter().chain(own) {
        // The node has no server on this port, and neither has the pod.
        for from in [&IN_POD[..], &ON_NODE] {
            is_unreachable(program, from, &[&format!("http://{host}:8080/")])?;
        }
    }
    for host in own {
        let through = [LAB_PROXY, &format!("http://{host}:8080/")];
        fetches(program, &IN_POD, &through, "a lab must not reach")?;
    }
    let requests = [private.requests(), next_to_resolver.requests()].concat();
    expect(requests.is_empty(), format!("no request, not {requests:?}"))
}

fn schedulable_changes_both_ways(program: &Program) -> Result {
    for schedulable in [false, true] {
        program.write(&CLUSTER.replace("true", &schedulable.to_string()))?;
        let preview = program.says(&["up", "--dry-run"])?;
        expect(preview.contains("taints"), preview)?;
        program.says(&["up"])?;
        let fields = "--output=jsonpath={.spec.taints}{.metadata.labels}";
        let node = program.says(&["kubectl", "get", "node", "m1", fields])?;
        for mark in ["NoSchedule", "exclude-from-external-load-balancers"] {
            let told = format!("`{mark}` unless schedulable ({schedulable}): {node}");
            expect(node.contains(mark) != schedulable, told)?;
        }
        program.is_as_planned()?;
    }
    Ok(())
}
