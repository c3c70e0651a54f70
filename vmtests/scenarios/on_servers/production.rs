//! A small team runs a cluster for years, with only a git repository and SSH. An application and a ledger run throughout.
//!
//! Servers 1 to 3 are the masters, 4 and 5 the workers, 6 to 9 spares, and 10 is outside the cluster.

use std::collections::BTreeSet;

use super::{SETTLED, describe, verify};
use crate::harness::prelude::*;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{ENDPOINT, FIRST, FOURTH, SECOND, Servers, THIRD};
use crate::harness::third_party::SEAWEEDFS;
use crate::scenarios::unhealthy_master::no_client_notices;

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs");

/// The server with the S3 storage and the ledger's client.
const OUTSIDE: usize = 10;
const BUCKET: &str = "http://198.18.0.30:8333/backups";
const SECRET: &str = "correct/horse+battery";

/// The control-plane nodes once server6 has replaced server2.
const MASTERS: [usize; 3] = [1, 3, 6];

const GIT: &str = "git -c user.name=operator -c user.email=operator@example.org";

/// Starts a script in the second operator's clone, with a state directory of its own and another path to the store.
const AS_COLLEAGUE: &str =
    "export REGENT_STATE=$PWD/colleague-state REGENT_STORE=$PWD/colleague-store; cd colleague;";

/// The rack starts no timers at a boot.
const STARTS_THE_TIMER: &str = "mkdir -p /etc/systemd/system/multi-user.target.wants
    ln -sf ../regent-backup.timer /etc/systemd/system/multi-user.target.wants";

fn with_key(secret: &str) -> String {
    format!("REGENT_S3_ACCESS_KEY_ID=operator REGENT_S3_SECRET_ACCESS_KEY={secret}")
}

/// Runs a script that must end with this exit code, and returns all its output.
#[track_caller]
fn ends_with(servers: &Servers, code: i32, script: &str) -> Result<String> {
    let shell = servers.command_of("sh", &format!("-euc {}", quote(script)))?;
    Ok(printed(&crate::harness::process::exits_with(shell, code)?))
}

fn commit(servers: &Servers) -> Result {
    servers
        .shell(&format!(
            "{GIT} commit --quiet --message change cluster.yaml"
        ))
        .map(drop)
}

fn delete_local_state(servers: &Servers) -> Result {
    servers
        .shell("rm -rf \"$REGENT_STATE\"/* colleague-state")
        .map(drop)
}

fn ask_s3(servers: &Servers, arguments: &str) -> Result<String> {
    let curl = format!(
        "curl --silent --show-error --fail --aws-sigv4 aws:amz:us-east-1:s3 --user operator:{SECRET}"
    );
    servers.on(OUTSIDE, &format!("{curl} {arguments}"))
}

/// The backups in the bucket, oldest first.
fn stored_backups(servers: &Servers) -> Result<Vec<String>> {
    let listed = ask_s3(servers, &format!("'{BUCKET}?list-type=2'"))?;
    let keys = listed.split("<Key>prod/").skip(1);
    Ok(keys
        .filter_map(|rest| Some(rest.split_once('<')?.0.to_owned()))
        .collect())
}

fn start_s3(servers: &Servers) -> Result {
    let credentials = json!([{"accessKey": "operator", "secretKey": SECRET}]);
    let identities = json!({"identities": [{"name": "operator", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}]});
    servers.install(OUTSIDE, SEAWEEDFS)?;
    servers.on(OUTSIDE, &format!(
        "mkdir /srv/s3; echo '{identities}' >/srv/s3.json
        systemd-run --unit s3 weed server -dir /srv/s3 -ip 198.18.0.30 -master.volumeSizeLimitMB 64 -volume.max 50 -s3 -s3.config /srv/s3.json"
    ))?;
    eventually_within(SETTLED, || {
        ask_s3(servers, &format!("--request PUT {BUCKET}")).map(drop)
    })
}

fn start_ledger(servers: &Servers) -> Result {
    servers.run("kubectl --namespace ledger create serviceaccount writer")?;
    servers.run("kubectl --namespace ledger create rolebinding writer --clusterrole admin --serviceaccount ledger:writer")?;
    let token = servers.run("kubectl --namespace ledger create token writer --duration 24h")?;
    let script = quote(include_str!("production/ledger.sh"));
    servers.on(OUTSIDE, &format!(
        "printf %s {script} >/srv/ledger.sh; echo {} >/srv/token
        systemd-run --unit ledger --property StandardOutput=append:/srv/ledger sh /srv/ledger.sh https://{ENDPOINT}:6443 /srv/token",
        token.trim()
    ))?;
    eventually(|| contains(servers.on(OUTSIDE, "cat /srv/ledger")?, " 201 "))
}

/// The ledger's requests so far.
fn requests(servers: &Servers) -> Result<Vec<String>> {
    Ok(servers
        .on(OUTSIDE, "cat /srv/ledger")?
        .lines()
        .map(str::to_owned)
        .collect())
}

fn is_acknowledged(request: &str) -> bool {
    request.split(' ').nth(1) == Some("201")
}

/// Requires that the ledger makes requests during `work`, and that none of them fails.
fn no_request_fails(servers: &Servers, work: impl FnOnce() -> Result) -> Result {
    let before = requests(servers)?.len();
    work()?;
    let during = requests(servers)?.split_off(before);
    println!("        {} requests", during.len());
    let failed = Vec::from_iter(during.iter().filter(|it| !is_acknowledged(it)));
    expect(
        during.len() > 100 && failed.is_empty(),
        format_args!("no failed request: {failed:#?}"),
    )
}

/// Requires that the application answers, and that the cluster has what these requests were acknowledged.
fn has_kept(servers: &Servers, requests: &[String]) -> Result {
    let page = "kubectl get --raw /api/v1/namespaces/shop/services/app:80/proxy/index.html";
    eventually_within(SETTLED, || equal(servers.run(page)?, "open"))?;
    let stored = servers.get("--namespace ledger configmaps", ".items[*].metadata.name")?;
    let stored = BTreeSet::from_iter(stored.split(' '));
    let acknowledged = requests.iter().filter(|it| is_acknowledged(it));
    let names = acknowledged.filter_map(|it| it.split(' ').next());
    equal(
        Vec::from_iter(names.filter(|it| !stored.contains(it))),
        [""; 0],
    )
}

fn is_well(servers: &Servers) -> Result {
    has_kept(servers, &requests(servers)?)?;
    servers.is_healthy()
}

pub fn one_operator_creates_a_cluster(workspace: &Workspace) -> Result<Servers> {
    let servers = Servers::start(workspace, &[&DEBIAN; OUTSIDE])?;
    servers.with_registry(&[])?.set_up(|servers| {
        start_s3(servers)?;
        describe(
            servers,
            &format!(
                "controlPlane: {{machines: [{FIRST}, {SECOND}, {THIRD}]}}
workers: {{machines: [{FOURTH}]}}
loadBalancer: {{on: controlPlane, address: {ENDPOINT}}}
backup: {{recipient: {}, every: 2m, keep: 3, s3: {BUCKET}/prod}}\n",
                servers.age_recipient()?
            ),
        )?;
        servers.shell("git init --quiet; git add cluster.yaml")?;
        commit(servers)?;
        servers.refuses("up", USAGE, &["REGENT_S3_ACCESS_KEY_ID"])?;
        lacks(
            ends_with(
                servers,
                0,
                &format!("{} regent --verbose up", with_key(SECRET)),
            )?,
            SECRET,
        )?;
        servers.apply(include_str!("production/app.yaml"))?;
        servers.run(&format!("{ROLLOUT} --namespace shop"))?;
        start_ledger(servers)
    })
}

/// The first operator is refused while that runs, and afterwards until the file is pulled.
pub fn a_colleague_adds_a_worker(servers: &Servers) -> Result {
    servers.shell("git clone --quiet . colleague; ln -s \"$REGENT_STORE\" colleague-store")?;
    let colleague = |script: &str| servers.shell(&format!("{AS_COLLEAGUE} {script}"));
    contains(colleague("regent kubectl get nodes")?, "server4")?;
    contains(colleague("regent status")?, "server4")?;
    colleague(&format!(
        "sed -i 's/{FOURTH}/&, 198.18.0.25/' cluster.yaml; {GIT} commit --quiet --all --message worker"
    ))?;
    let up = quote(&format!("{AS_COLLEAGUE} exec regent up"));
    let up = Background::start(servers.command_of("sh", &format!("-euc {up}"))?)?;
    eventually(|| servers.on(1, "test -e /run/regent-cluster.lock"))?;
    let holder = format!("process {} (regent up)", up.id());
    servers.refuses("up", FAILED, &["locked by", &holder])?;
    let up = up.finish()?;
    expect(up.status.success(), printed(&up))?;
    contains(servers.status_with("")?, "server5")?;
    servers.refuses("up", USAGE, &["older than the cluster", "workers"])?;
    servers.shell("git pull --quiet colleague")?;
    servers.is_unchanged()?;
    servers.has_nodes("server1 server2 server3 server4 server5")?;
    is_well(servers)
}

/// Backups reach the bucket by themselves, and a wrong key replaces no working one.
pub fn the_cluster_can_be_watched(servers: &Servers) -> Result {
    servers.shell(&format!("promtool test rules {DOCS}/../tests/alerts.yaml"))?;
    let metrics = eventually_within(Duration::from_secs(240), || {
        let metrics = servers.run("status --prometheus")?;
        contains(
            &metrics,
            "regent_backup_failed_nodes{cluster=\"production\"} 0\n",
        )?;
        expect(
            !stored_backups(servers)?.is_empty(),
            "a backup in the bucket",
        )
        .map(|()| metrics)
    })?;
    servers.put("metrics", &metrics)?;
    servers.shell("promtool check metrics <metrics")?;
    contains(
        &metrics,
        "regent_etcd_members_answering{cluster=\"production\"} 3\n",
    )?;
    let rules = fs::read_to_string(format!("{DOCS}/alerts.yaml"))?;
    let words = rules.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    for name in words.filter(|word| word.starts_with("regent_")) {
        contains(&metrics, &format!("\n{name}{{"))?;
    }
    let refused = ends_with(
        servers,
        FAILED,
        &format!("{} regent up", with_key("mistyped")),
    )?;
    contains(&refused, "403").and(lacks(&refused, "mistyped"))?;
    servers.on(
        1,
        &format!("grep -qF {SECRET} /etc/regent/s3-key; ! journalctl | grep -F {SECRET}"),
    )?;
    servers.shell(&format!("! grep -rF {SECRET} \"$REGENT_STATE\""))?;
    servers.is_unchanged()
}

/// The file is lost too at first. The new master gets a load balancer, and the key for S3 from its peers.
pub fn a_master_is_replaced_without_local_state(servers: &Servers) -> Result {
    delete_local_state(servers)?;
    servers.shell(&format!(
        "rm cluster.yaml; regent adopt --ssh {FIRST}; git diff --exit-code"
    ))?;
    delete_local_state(servers)?;
    servers.lose(2)?;
    contains(
        servers.refuses("status", 1, &[])?,
        "server2: the server does not answer",
    )?;
    delete_local_state(servers)?;
    servers.edit(SECOND, "198.18.0.26")?;
    commit(servers)?;
    servers.run("up --lost server2")?;
    servers.on(
        6,
        "systemctl is-active regent-haproxy; test -s /etc/regent/s3-key",
    )?;
    no_client_notices(servers, &format!("{} --hold 20", verify(servers)?))?;
    is_well(servers)
}

/// A failing command reboots nothing. The real run is killed while a node is drained and while one is down, and resumes.
pub fn every_node_reboots_and_no_request_fails(servers: &Servers) -> Result {
    const NODES: [usize; 5] = [1, 3, 4, 5, 6];
    const REBOOT: &str = "reboot --run 'echo $((6 * 7)) >>/root/patched'";
    let boots = || {
        NODES
            .iter()
            .map(|it| servers.on(*it, "cut -d ' ' -f 22 /proc/1/stat"))
            .collect::<Result<Vec<_>>>()
    };
    for master in MASTERS {
        servers.on(master, STARTS_THE_TIMER)?;
    }
    let before = boots()?;
    no_request_fails(servers, || {
        contains(
            servers.run(&format!("{REBOOT} --dry-run"))?,
            "5  server5: drain",
        )?;
        servers.refuses(
            "reboot w2 --run 'echo no mirror; exit 7'",
            FAILED,
            &["status 7", "no mirror"],
        )?;
        equal(servers.get("nodes", "..unschedulable")?, "")?;
        equal(boots()?, before.clone())?;
        let kill_when = |line: &str, condition: &str| {
            let mut run = Background::start(servers.command(line)?)?;
            eventually_within(Duration::from_secs(300), || match run.is_running() {
                true => servers.shell(condition).map(drop),
                false => Ok(()),
            })?;
            expect(run.is_running(), run.printed()?)?;
            run.kill()
        };
        let lacks_dns = "regent kubectl --namespace kube-system get pods --selector k8s-app=kube-dns | grep Pending";
        kill_when("reboot --run 'sleep 15'", lacks_dns)?;
        let is_second_down = "jq -e '.rebooting | .current and (.done | length == 1)' \"$REGENT_STATE\"/labs/*/lab.json";
        kill_when(REBOOT, is_second_down)?;
        servers.refuses(REBOOT, 0, &["resuming: 2 of 5"]).map(drop)
    })?;
    expect(
        boots()?.iter().zip(&before).all(|(now, then)| now != then),
        "a new boot of every node",
    )?;
    for node in NODES {
        equal(servers.on(node, "cat /root/patched")?, "42\n")?;
    }
    equal(servers.get("nodes", "..unschedulable")?, "")?;
    is_well(servers)
}

fn set_validity(servers: &Servers, period: &str) -> Result {
    servers.shell(&format!(
        "regent kubectl --namespace kube-system get configmap kubeadm-config --output yaml |
        sed 's/ certificateValidityPeriod: .*/ certificateValidityPeriod: {period}/' | regent kubectl replace --filename -"
    )).map(drop)
}

/// By the second renewal the first certificates have expired, so every component must have loaded newer ones.
pub fn short_certificates_are_renewed_twice_without_regent(servers: &Servers) -> Result {
    const RENEWALS: &str =
        "journalctl --unit regent-renewal | grep -c 'renewed the certificates' || true";
    set_validity(servers, "5m")?;
    no_request_fails(servers, || {
        for master in MASTERS {
            servers.on(master, "kubeadm certs renew all && ! openssl x509 -checkend 400 -in /etc/kubernetes/pki/apiserver.crt")?;
        }
        eventually_within(Duration::from_secs(720), || {
            std::thread::sleep(Duration::from_secs(5));
            let renewals = |master| {
                servers
                    .on(master, RENEWALS)?
                    .trim()
                    .parse::<u8>()
                    .map_err(Into::into)
            };
            let counts = MASTERS
                .into_iter()
                .map(renewals)
                .collect::<Result<Vec<u8>>>()?;
            expect(
                counts.iter().all(|it| *it >= 2),
                format_args!("two renewals each: {counts:?}"),
            )
        })
    })?;
    is_well(servers)?;
    set_validity(servers, "8760h0m0s")?;
    servers.run("up")?;
    servers
        .on(
            1,
            "openssl x509 -checkend 30000000 -in /etc/kubernetes/pki/apiserver.crt",
        )
        .map(drop)
}

pub fn a_master_moves_to_a_new_address(servers: &Servers) -> Result {
    const NEW: &str = "198.18.0.43";
    const POD: &str = r#"apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 0
      nodeSelector: {kubernetes.io/hostname: server3}
      tolerations: [{key: node-role.kubernetes.io/control-plane}]
      volumes: [{name: data, hostPath: {path: /srv/data, type: DirectoryOrCreate}}]
      containers:
      - {name: app, image: "registry.rack.example/busybox:rack", command: [sleep, "86400"], volumeMounts: [{name: data, mountPath: /data}]}
"#;
    servers.workspace().once("moved", || {
    servers.deploy(POD)?;
    servers.run("kubectl exec deployment/app -- sh -c 'echo precious >/data/file'")?;
    servers.shell(&format!(
        "sed -i --follow-symlinks 's/^{THIRD},/{NEW},/' known_hosts"
    ))?;
    servers.on(3, &format!(
        "ip address flush dev eth0; ip address add {NEW}/24 dev eth0; ip route add default via 198.18.0.1
        sed 's/{THIRD}/{NEW}/' /etc/hosts >/tmp/hosts; cat /tmp/hosts >/etc/hosts"
    ))?;
    servers.edit(THIRD, NEW)?;
    commit(servers)?;
    contains(servers.run("up --dry-run")?, "the new address of server3")
    })?;
    servers.run("up")?;
    contains(servers.run("kubectl get node server3 --output wide")?, NEW)?;
    eventually_within(SETTLED, || {
        equal(
            servers.run("kubectl exec deployment/app -- cat /data/file")?,
            "precious\n",
        )
    })?;
    servers.run("kubectl delete deployment app")?;
    servers.is_unchanged()?;
    is_well(servers)
}

pub fn a_deleted_namespace_comes_back_by_the_runbook(servers: &Servers) -> Result {
    servers.run("backup --out backup.age")?;
    servers.run("kubectl delete namespace shop")?;
    servers.refuses(
        "restore --from backup.age --identity key.txt",
        FAILED,
        &["deleted-objects.md"],
    )?;
    let runbook = fs::read_to_string(format!("{DOCS}/runbooks/deleted-objects.md"))?;
    let blocks = runbook
        .split("```sh\n")
        .skip(1)
        .filter_map(|it| it.split("```").next());
    servers.shell(&blocks.collect::<String>())?;
    servers.run(&format!("{ROLLOUT} --namespace shop"))?;
    is_well(servers)
}

/// The workers stay, with their pods. What the ledger wrote after the last scheduled backup is lost.
pub fn the_cluster_is_rebuilt_from_the_repository_and_s3(servers: &Servers) -> Result {
    const APP_PODS: &str = "--namespace shop pods";
    let (written, pods) = (
        requests(servers)?,
        servers.get(APP_PODS, ".items[*].metadata.uid")?,
    );
    let earlier = stored_backups(servers)?;
    servers.on(1, "sleep 100; systemctl start regent-backup")?;
    let stored = stored_backups(servers)?;
    expect(
        stored.len() == 3 && stored.last() > earlier.last(),
        format_args!("a newer backup of three: {stored:?}"),
    )?;
    MASTERS
        .into_iter()
        .try_for_each(|master| servers.lose(master))?;
    delete_local_state(servers)?;
    let masters = format!("[{FIRST}, 198.18.0.26, 198.18.0.43]");
    servers.edit(&masters, "[198.18.0.27, 198.18.0.28, 198.18.0.29]")?;
    commit(servers)?;
    let up = format!(
        "{} regent up --identity key.txt --lost m1,m2,m3 --from",
        with_key(SECRET)
    );
    contains(
        ends_with(servers, FAILED, &format!("{up} s3:mistyped.age"))?,
        &stored[0],
    )?;
    servers.shell(&format!("{up} s3"))?;
    servers.has_nodes("server4 server5 server7 server8 server9")?;
    equal(servers.get(APP_PODS, ".items[*].metadata.uid")?, pods)?;
    has_kept(servers, &written)?;
    eventually(|| {
        expect(
            requests(servers)?
                .last()
                .is_some_and(|it| is_acknowledged(it)),
            "a new write",
        )
    })?;
    delete_local_state(servers)?;
    servers.is_unchanged()?;
    servers.run_confirmed("down")?;
    servers.on(7, "! ls /var/lib/regent/cluster-record && ! ls /run/regent-cluster.lock && ! ls /etc/regent/s3-key").map(drop)
}
