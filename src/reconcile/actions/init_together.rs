//! Starts all control-plane nodes of a new lab at once, with the phases of `kubeadm init` (ADR 72).
//!
//! Each node creates its member's data with the whole membership, so no member joins. The first node also creates the
//! cluster's objects.

use regent_clients::etcd::peer_url;
use regent_infra::node::script_file;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::render::kubeadm::{InitSecrets, JoinSecrets};
use regent_model::plan::{NodeKind, NodePlan, Plan};

use crate::ReconcileError;
use crate::actions::control_plane::{
    fetch_kubeconfig, init_config, join_secrets, random_secrets, restored_config,
};
use crate::actions::init::{CLUSTER_PHASES, ETCD_CONFIG, NODE_PHASES, arguments_skipping};
use crate::actions::kubeadm::{self, CONFIG, Invocation};
use crate::actions::{encryption, etcd_data, etcd_join_order, shell};
use crate::lookup::{planned, read_pki_files, session};
use crate::observe::state::kubeadm::{DERIVED, KEYS, made_on};

/// The public key that goes with `sa.key`. kubeadm does not derive it.
const PUBLIC_KEY: &str = "pki/sa.pub";

/// Whether a plan's control-plane nodes can start together. With fewer than three, one failure would leave the others
/// without a quorum. Emulated machines could not all start within kubeadm's timeouts.
pub(crate) fn is_possible(plan: &Plan) -> bool {
    let is_suited = |node: &NodePlan| node.kind() == NodeKind::Lab && node.has_member();
    plan.control_plane().count() >= 3
        && !Capabilities::of(plan).own_kernel
        && plan.control_plane().all(is_suited)
        && etcd_join_order::is_possible(plan.kubernetes)
}

/// The keys that the first node must have before any node starts.
pub(crate) fn shared_keys(node: &NodePlan) -> Vec<&'static str> {
    [made_on(node, &KEYS), vec![PUBLIC_KEY]].concat()
}

/// Creates the [`shared_keys`]. The node's own certificates come later, because `cluster.yaml` may change until then.
pub(crate) async fn create_keys(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let own = DERIVED.into_iter().filter(|file| *file != PUBLIC_KEY);
    let own = regent_infra::node::quoted(own.map(|file| site.plan.layout.kubeadm_file(file)));
    let (arguments, remove) = (
        format!("init phase certs all --config {CONFIG}"),
        format!("rm -f {own}"),
    );
    let config = init_config(site, name, &random_secrets()?)?;
    let run = Invocation {
        then: Some(&remove),
        ..Invocation::new("kubeadm init phase certs", &arguments, config)
    };
    kubeadm::run(site, name, run).await?;
    encryption::create_key(site, planned(site, name)?).await
}

/// Starts the first node and creates the cluster's objects. Returns the secrets with which other nodes join.
pub(crate) async fn lead(site: &Site, name: &NodeName) -> Result<JoinSecrets, ReconcileError> {
    let secrets = random_secrets()?;
    let mut phases = [&["control-plane", "kubelet-start"], &CLUSTER_PHASES[..]].concat();
    phases.retain(|it| *it != "kubelet-finalize");
    let rest = format!("kubeadm {}", only(&site.plan, &phases));
    start_member(site, name, &secrets, &[rest]).await?;
    fetch_kubeconfig(site, name).await?;
    join_secrets(site, secrets.token, Some(secrets.certificate_key)).await
}

/// Starts another node. Its API server waits for the first one, since each would try to create the same few hundred objects.
pub(crate) async fn follow(
    site: &Site,
    name: &NodeName,
    first: &NodePlan,
) -> Result<(), ReconcileError> {
    let plan = &site.plan;
    let paths = shared_keys(first)
        .into_iter()
        .map(|file| plan.layout.kubeadm_file(file).into());
    let keys = read_pki_files(session(site, &first.name)?, paths.collect()).await?;
    session(site, name)?.push(&keys).await?;
    let (seconds, api) = (
        Capabilities::of(plan).timeouts.api_start.as_secs(),
        plan.api_server(first),
    );
    let retries =
        format!("--retry-all-errors --retry-delay 1 --retry {seconds} --retry-max-time {seconds}");
    let rest = [
        format!("kubeadm {}", only(plan, &["kubelet-start"])),
        format!("curl -skf -o /dev/null --max-time 5 {retries} https://{api}/readyz || true"),
        format!(
            "kubeadm {}",
            only(
                plan,
                &["control-plane", "wait-control-plane", "mark-control-plane"]
            )
        ),
        // A node that has joined has no such file either.
        "rm -f /etc/kubernetes/super-admin.conf".to_owned(),
    ];
    start_member(site, name, &random_secrets()?, &rest).await
}

/// Creates a node's certificates, and its member's data and static pod, and then runs the `rest`.
async fn start_member(
    site: &Site,
    name: &NodeName,
    secrets: &InitSecrets,
    rest: &[String],
) -> Result<(), ReconcileError> {
    let (plan, node) = (&site.plan, planned(site, name)?);
    let refuse_peers = script_file!("../scripts/refuse-peers-until-served.sh")
        .with_arguments([peer_url(node.address)]);
    let steps = [
        script_file!("../scripts/store-kubelet-certificate.sh").plain(),
        refuse_peers.clone(),
        etcd_data::bootstrap(plan, node, plan.control_plane()),
        refuse_peers,
        format!("kubeadm init phase etcd local --config {ETCD_CONFIG}"),
    ];
    let run = Invocation {
        what: "kubeadm init",
        arguments: &only(plan, &["preflight", "certs", "kubeconfig"]),
        then: Some(&shell::all_of(steps.iter().chain(rest))),
        config: init_config(site, name, secrets)?,
        api: Some(node.address),
    };
    let etcd_config = kubeadm::write(
        ETCD_CONFIG,
        &restored_config(site, name, &random_secrets()?)?,
    );
    kubeadm::run_after(site, name, &etcd_config, run).await
}

/// kubeadm's arguments for these phases of `init`.
fn only(plan: &Plan, phases: &[&str]) -> String {
    let all = NODE_PHASES
        .into_iter()
        .chain(["certs", "kubeconfig"])
        .chain(CLUSTER_PHASES);
    arguments_skipping(plan, &Vec::from_iter(all.filter(|it| !phases.contains(it))))
}
