//! Running kubeadm on a node so that it survives regent: as a transient systemd unit with a log of its own. When
//! regent dies, kubeadm goes on, and the next run waits for it (`Action::Await`).

use std::net::Ipv4Addr;
use std::time::Duration;

use crate::config::Driver;
use crate::infra::node::{KUBE_ENV, Output, quoted};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::etcd_data::WITHOUT_LOG;
use crate::reconcile::actions::force_new_cluster::KEEP;
use crate::reconcile::lookup::{holds, session};

/// kubeadm bounds its own waits (2 minutes for the control plane and for each call to etcd, 1 for the others; see
/// `render::kubeadm`); this bounds their sum.
const KUBEADM: Duration = Duration::from_secs(600);

/// How much of a failed kubeadm's log is shown.
const TAIL: u32 = 25;

/// Takes out colours, and kubeadm's list of two dozen things that the kernel has, after which the error comes.
const PLAIN: &str = r"-e 's/\x1b\[[0-9;]*m//g' -e '/^[A-Z0-9_]\+: /d'";

/// A kubeadm command that changes the node.
pub(in crate::reconcile) struct Invocation<'a> {
    /// For messages: `kubeadm init`.
    pub(in crate::reconcile) what: &'static str,
    /// Arguments after `kubeadm`; `CONFIG` stands for the path of the configuration file.
    pub(in crate::reconcile) arguments: &'a str,
    /// What is done after it has succeeded, whether or not regent lives; `CONFIG` as above, without single quotes.
    pub(in crate::reconcile) then: Option<&'a str>,
    /// The configuration file's text; holds secrets.
    pub(in crate::reconcile) config: String,
    /// The address of the API server that the node's kubelet is about to start and waits for, if it does.
    pub(in crate::reconcile) api: Option<Ipv4Addr>,
}

/// In `/run`: gone with the next boot, as its secrets should be.
pub(in crate::reconcile) const CONFIG: &str = "/run/regent/kubeadm.yaml";

/// Has a script write a file below `/run/regent` that only root reads. Its text is in no list of processes.
pub(in crate::reconcile) fn write(path: &str, text: &str) -> String {
    let text = quoted([text]);
    format!("(umask 077; [ -d /run/regent ] || mkdir /run/regent; printf %s {text} >{path})\n")
}

/// Runs kubeadm on the node to its end.
pub(in crate::reconcile) async fn run(
    site: &Site,
    node: &NodeName,
    run: Invocation<'_>,
) -> Result<(), ReconcileError> {
    run_after(site, node, "", run).await
}

/// The same after a script, in the same command.
pub(in crate::reconcile) async fn run_after(
    site: &Site,
    node: &NodeName,
    first: &str,
    run: Invocation<'_>,
) -> Result<(), ReconcileError> {
    let first = format!("{first}{}", write(CONFIG, &run.config));
    let driver = site.plan.driver;
    let nudge = run
        .api
        .map(|address| nudge_kubelet(address, driver))
        .unwrap_or_default();
    // A container's files are in the host's page cache, which survives it.
    let settle = match driver {
        Driver::Lxc => "true",
        Driver::Qemu => "sync",
    };
    let then = run.then.map(|then| format!(" && {{ {then}; }}"));
    let kubeadm = format!("kubeadm {}{}", run.arguments, then.unwrap_or_default());
    let kubeadm = kubeadm.replace("CONFIG", CONFIG);
    let unit = format!(
        "{nudge} status=0; {{ {kubeadm}; }} >/var/log/regent/kubeadm.log 2>&1 || status=$?; rm -f {CONFIG}; \
         {settle}; exit $status"
    );
    in_unit(site, node, run.what, (&first, &unit)).await
}

/// Runs a script, without single quotes, as kubeadm is run: it goes on when regent dies, and the next run waits for it.
pub(in crate::reconcile) async fn outlive(
    site: &Site,
    node: &NodeName,
    what: &'static str,
    script: &str,
) -> Result<(), ReconcileError> {
    debug_assert!(!script.contains('\''), "{script}");
    let unit = format!("exec >/var/log/regent/kubeadm.log 2>&1\nset -eu\n{script}\nsync");
    in_unit(site, node, what, ("", &unit)).await
}

/// Defines `own`, with which `pkill` and `pgrep` find the node's processes alone: others of their names are in somebody's containers on the same
/// server, with a network of their own. systemd makes one dollar of two, so that a unit cannot ask for `$$`.
const OWN: &str = r#"read -r own _ </proc/self/stat; own="--ns $own --nslist net"; "#;

/// Both parts are shell; that of the unit has `$own`.
async fn in_unit(
    site: &Site,
    node: &NodeName,
    what: &'static str,
    (first, unit): (&str, &str),
) -> Result<(), ReconcileError> {
    // Where the first part fails nothing is told of an earlier kubeadm.
    let script = format!(
        "[ -d /var/log/regent ] || mkdir -p -m 700 /var/log/regent\n\
         : >/var/log/regent/kubeadm.log\n\
         {first}\
         systemctl reset-failed regent-kubeadm 2>/dev/null || true\n\
         systemd-run --quiet --wait --collect --unit=regent-kubeadm -p Environment=HOME=/root sh -c 'export {KUBE_ENV}; {OWN}{unit}'\n"
    );
    let script = session(site, node)?.script(script).deadline(KUBEADM);
    check(site, node, what, &script.output().await?).await
}

/// A background job of the unit that restarts kubelet once the node's own API server is ready.
///
/// On a control-plane node kubelet speaks to its own API server only, which it has to start first. By then its
/// requests for a certificate, for registration and for its CSINode have failed and wait to be repeated after
/// growing pauses: measured 9 s, 6 s and 14 s, one after the other. A kubelet that starts now does all three in 2 s.
/// The unit ends with kubeadm, and this with it.
fn nudge_kubelet(address: Ipv4Addr, driver: Driver) -> String {
    let (is_ready, pause) = (is_ready(address), pause(driver));
    format!(
        "(until [ -e /etc/kubernetes/manifests/kube-apiserver.yaml ] && {is_ready}; do sleep {pause}; done; \
         systemctl restart kubelet) >/dev/null 2>&1 &"
    )
}

/// Asks whether the API server at an address is ready.
pub(in crate::reconcile) fn is_ready(address: Ipv4Addr) -> String {
    format!("curl -skf -o /dev/null --max-time 1 https://{address}:6443/readyz")
}

/// How often a node is asked what becomes of it. Each question starts programs on the processors that kubeadm needs: asked every 0.1 s, they
/// took a twentieth of them. A machine may be emulated, and then starting curl alone takes half a second.
pub(in crate::reconcile) fn pause(driver: Driver) -> f32 {
    match driver {
        Driver::Lxc => 0.3,
        Driver::Qemu => 2.0,
    }
}

async fn check(
    site: &Site,
    node: &NodeName,
    what: &'static str,
    output: &Output,
) -> Result<(), ReconcileError> {
    if output.status == 0 {
        return Ok(());
    }
    let tail = format!("sed {PLAIN} /var/log/regent/kubeadm.log 2>/dev/null | tail -n {TAIL}");
    let mut log = session(site, node)?.script(tail).run().await?;
    log.push_str(&String::from_utf8_lossy(&output.stderr));
    Err(ReconcileError::Kubeadm {
        node: node.clone(),
        what,
        log,
    })
}

/// Waits for a kubeadm that an earlier run began.
pub(in crate::reconcile) async fn wait(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let script = "while systemctl is-active -q regent-kubeadm; do sleep 0.2; done";
    finish(site, node, script).await
}

/// What [`reset`] spares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::reconcile) enum Spare {
    /// Nothing: the cluster has all of it elsewhere.
    Nothing,
    /// The cluster's CA, and etcd's data, of which there must be none.
    Authority,
}

/// Clears away what an unfinished kubeadm left on the node: files, containers, and etcd's data as far as that is not
/// spared. The node's member is out of etcd already: kubeadm would take it out without asking
/// whether the others have a quorum, and not at all where it does not answer.
pub(in crate::reconcile) async fn reset(
    site: &Site,
    node: &NodeName,
    spare: Spare,
) -> Result<(), ReconcileError> {
    let (guard, after) = match spare {
        Spare::Nothing => ("", ""),
        Spare::Authority => (
            "if ls /var/lib/etcd/member/wal/*.wal >/dev/null 2>&1; then echo 'it has etcd data' >&2; exit 1; fi\n\
             rm -rf /run/regent/authority && mkdir -p /run/regent/authority\n\
             cd /etc/kubernetes/pki 2>/dev/null && [ -s ca.crt ] && [ -s ca.key ] && cp -p ca.crt ca.key /run/regent/authority\n",
            "mkdir -p /etc/kubernetes/pki\n\
             find /run/regent/authority -type f -exec mv {} /etc/kubernetes/pki \\;\n",
        ),
    };
    let script = format!(
        "mkdir -p -m 700 /var/log/regent\n\
         set +e\n\
         {guard}cd /\n\
         kubeadm reset --force --skip-phases=remove-etcd-member >/var/log/regent/kubeadm-reset.log 2>&1\n\
         {WITHOUT_LOG}\
         rm -rf /etc/kubernetes/pki /etc/kubernetes/*.conf /etc/kubernetes/manifests/* /etc/cni/net.d/.kubernetes* /var/lib/etcd/member\n\
         {KEEP}{after}systemctl stop kubelet\n\
         exit 0\n"
    );
    finish(site, node, &script).await
}

/// Sets `cut` to the kubeconfigs that are not whole, each between two spaces. What a full disk has cut short lacks its end, and there the
/// client's key is, or what somebody has put in its place. kubelet's names a file for it, which has to be there.
pub(in crate::reconcile) const CUT_SHORT: &str = r#"
pem=/var/lib/kubelet/pki/kubelet-client-current.pem gone=
[ -s $pem ] || gone="(?!$pem)"
set -- $(cd /etc/kubernetes 2>/dev/null && grep -LzP "\s(client-key(-data)?: $gone|token|exec:).*\n" admin.conf super-admin.conf controller-manager.conf scheduler.conf kubelet.conf 2>/dev/null)
cut=" $* "
"#;

/// Asks whether there is an etcd log.
pub(in crate::reconcile) const HAS_DATA: &str =
    r#"set -- /var/lib/etcd/member/wal/*.wal; [ -e "$1" ]"#;

/// Whether the node has an etcd log.
pub(in crate::reconcile) async fn has_data(
    site: &Site,
    node: &NodeName,
) -> Result<bool, ReconcileError> {
    holds(site, node, HAS_DATA).await
}

/// Runs a script that takes as long as kubeadm may.
async fn finish(site: &Site, node: &NodeName, script: &str) -> Result<(), ReconcileError> {
    let script = session(site, node)?.script(script);
    script.deadline(KUBEADM).run().await?;
    Ok(())
}
