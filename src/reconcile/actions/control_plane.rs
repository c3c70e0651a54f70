//! Control-plane nodes: the certificate authority, who is a member, and those who join.

use std::fs::File;
use std::io;
use std::time::Duration;

use camino::Utf8PathBuf;

use crate::certificate;
use crate::clients::kubernetes;
use crate::config::CertificateMode;
use crate::infra::node::NodeFile;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::render;
use crate::plan::render::kubeadm::{
    CertificateKey, DISCOVERY, InitSecrets, JoinSecrets, Token, discovery,
};
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::actions::kubeadm::{self, Invocation};
use crate::reconcile::actions::membership::served;
use crate::reconcile::actions::{
    control_plane_files, encryption, etcd_data, etcd_join_order, external_etcd, renew,
};
use crate::reconcile::lookup::{api_server, holds, kept, keys_and_certificates, planned, session};
use crate::reconcile::observe::state::kubeadm::whole;
use crate::reconcile::operations::adopted;
use crate::reconcile::{ReconcileError, wait};

/// The certificate of the cluster's CA, which recognises it.
pub(in crate::reconcile) const CA: &str = "/etc/kubernetes/pki/ca.crt";

/// The administrator's kubeconfig.
pub(in crate::reconcile) const ADMIN: &str = "/etc/kubernetes/admin.conf";

/// What control-plane nodes share, exactly: with one missing `join` fails before it touches the cluster, with one more
/// it finds certificates for another node's name (`certificate etcd/server is invalid`). Those of etcd only where it is stacked.
const SHARED: [&str; 8] = [
    "ca.crt",
    "ca.key",
    "sa.key",
    "sa.pub",
    "front-proxy-ca.crt",
    "front-proxy-ca.key",
    "etcd/ca.crt",
    "etcd/ca.key",
];

/// A question to a node that lives is answered in milliseconds.
pub(in crate::reconcile) const ASK: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(500);

/// Whether the CA certificate of a node is of another cluster than the lab's kubeconfig, where there is one.
pub(in crate::reconcile) fn is_foreign(trusted: Option<&str>, ca: &[u8]) -> bool {
    trusted.is_some_and(|trusted| certificate::fingerprint(ca).as_deref() != Some(trusted))
}

/// Returns a control-plane node that is a member of the cluster and answers; the first in the plan's order, so that
/// nothing hangs on a particular one.
pub async fn member(site: &Site) -> Result<NodeName, ReconcileError> {
    member_of(site, site.plan.control_plane()).await
}

/// Returns a member whose own API server is ready. Phases of `kubeadm init` ask that one, and one that has just started refuses the administrator
/// until it has read who may do what: kubeadm then gives up (`EnsureAdminClusterRoleBindingImpl` in its `phases/kubeconfig`). Where none is ready in
/// its time kubeadm may try on any, and says why.
async fn serving(site: &Site) -> Result<NodeName, ReconcileError> {
    let any = member(site).await?;
    let is_ready = async |name: &NodeName| {
        let api = api_server(site, planned(site, name)?).await?;
        Ok::<_, ReconcileError>(api.ready().await)
    };
    let serving = wait::until(served(site.plan.driver), PAUSE, async || {
        let mut nodes = site.plan.control_plane();
        while let Ok(name) = member_of(site, nodes.by_ref()).await {
            if is_ready(&name).await.unwrap_or(false) {
                return Ok(name);
            }
        }
        Err(String::new())
    });
    Ok(serving.await.unwrap_or(any))
}

/// Returns a member of some nodes.
pub(in crate::reconcile) async fn member_of(
    site: &Site,
    nodes: impl Iterator<Item = &NodePlan>,
) -> Result<NodeName, ReconcileError> {
    Ok(member_with_ca(site, nodes).await?.0)
}

/// The same, and the certificate (PEM) of the cluster's CA that it has.
async fn member_with_ca(
    site: &Site,
    nodes: impl Iterator<Item = &NodePlan>,
) -> Result<(NodeName, Vec<u8>), ReconcileError> {
    let mut last = None;
    let trusted = kubernetes::trusted(&site.kubeconfig());
    for node in nodes {
        let data = match node.has_member() {
            true => kubeadm::HAS_DATA,
            false => "",
        };
        let whole = format!(
            "{}{data}\ncat {CA}\n! systemctl is-active -q regent-kubeadm",
            is_whole(node)
        );
        let asked = session(site, &node.name)?
            .script(whole)
            .deadline(ASK)
            .output();
        match asked.await {
            Ok(output) if output.status == 0 && !is_foreign(trusted.as_deref(), &output.stdout) => {
                return Ok((node.name.clone(), output.stdout));
            }
            Ok(_) => {}
            Err(error) => last = Some(error),
        }
    }
    Err(last.map_or_else(
        || ReconcileError::Mismatch("no control-plane node is a member".to_owned()),
        Into::into,
    ))
}

/// Returns the cluster's CA certificate (PEM), from a member if there is one.
pub(in crate::reconcile) async fn authority(site: &Site) -> Result<Vec<u8>, ReconcileError> {
    if let Ok((_, ca)) = member_with_ca(site, site.plan.control_plane()).await {
        return Ok(ca);
    }
    let trusted = kubernetes::trusted(&site.kubeconfig());
    let mut other = None;
    for node in site.plan.control_plane() {
        match session(site, &node.name)?.read(CA).await {
            Ok(ca) if is_foreign(trusted.as_deref(), &ca) => drop(other.get_or_insert(ca)),
            Ok(ca) => return Ok(ca),
            Err(_) => {}
        }
    }
    other.ok_or_else(|| {
        ReconcileError::Mismatch("no control-plane node has the certificate authority".to_owned())
    })
}

/// Creates the cluster's certificate authority on the node where `init` will be.
pub(in crate::reconcile) async fn make_authority(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let arguments = "init phase certs ca --config CONFIG";
    let config = init_config(site, node, &draw()?)?;
    kubeadm::run(
        site,
        node,
        Invocation {
            what: "kubeadm init phase certs ca",
            arguments,
            then: None,
            config,
            api: None,
        },
    )
    .await
}

/// Whether a cluster has begun on a node: etcd has data there, or an API server is to run whose etcd is elsewhere.
pub(in crate::reconcile) async fn has_begun(
    site: &Site,
    node: &NodePlan,
) -> Result<bool, ReconcileError> {
    if node.has_member() {
        return kubeadm::has_data(site, &node.name).await;
    }
    let script = "test -s /etc/kubernetes/manifests/kube-apiserver.yaml";
    holds(site, &node.name, script).await
}

/// Asks whether a control-plane node has every file that kubeadm leaves there.
pub(in crate::reconcile) fn is_whole(node: &NodePlan) -> String {
    let files = whole(node).join(" ");
    format!("cd /etc/kubernetes\nfor file in {files}; do test -s $file; done\n")
}

/// Looks again before a cluster is begun, or an external etcd: it may not have begun on another node of the same role that answers,
/// unless this one goes on with its own.
pub(in crate::reconcile) async fn alone(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    if has_begun(site, plan).await? {
        return Ok(());
    }
    let others = site.plan.nodes_with(plan.role);
    for other in others.filter(|other| other.name != *node) {
        if has_begun(site, other).await? {
            let why = format!("a new cluster was about to begin on {node}");
            return Err(kept(&other.name, why));
        }
    }
    Ok(())
}

/// Fetches the administrator's kubeconfig; one whose certificate has ended is renewed first.
pub(in crate::reconcile) async fn fetch_kubeconfig(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let session = session(site, node)?;
    let read = || session.read(ADMIN);
    let mut text = read().await?;
    if kubernetes::certificate_ended(&text) {
        renew::admin_kubeconfig(site, node).await?;
        text = read().await?;
    }
    keep_kubeconfig(site, node, &text)
}

/// Has what a node has for a kubeconfig be the lab's.
pub(in crate::reconcile) fn keep_kubeconfig(
    site: &Site,
    node: &NodeName,
    text: &[u8],
) -> Result<(), ReconcileError> {
    let text = addressed(site, node, text)?;
    let path = site.kubeconfig();
    crate::file::write_whole(&path, text.as_bytes(), 0o600)
        .map_err(|source| ReconcileError::File { path, source })
}

/// What a node has for a kubeconfig, for use on this machine.
pub(in crate::reconcile) fn addressed(
    site: &Site,
    node: &NodeName,
    text: &[u8],
) -> Result<String, ReconcileError> {
    let text = kubernetes::addressed(&String::from_utf8_lossy(text), &site.plan);
    text.map_err(|why| ReconcileError::Mismatch(format!("{node} has no usable kubeconfig: {why}")))
}

/// Mints a bootstrap token and, where certificates are uploaded, a certificate key: for the joins at hand, since both
/// are short-lived.
pub(in crate::reconcile) async fn mint(site: &Site) -> Result<JoinSecrets, ReconcileError> {
    let member = serving(site).await?;
    let created = session(site, &member)?
        .script("kubeadm token create --ttl 30m")
        .run()
        .await?;
    let token = Token::try_from(created.trim().to_owned()).map_err(|why| {
        ReconcileError::Mismatch(format!("{member}: kubeadm token create: {why}"))
    })?;
    if site.plan.certificates == CertificateMode::Copy {
        return join_secrets(site, token, None).await;
    }
    let secrets = InitSecrets { token, ..draw()? };
    let arguments =
        "init phase upload-certs --upload-certs --skip-certificate-key-print --config CONFIG";
    let config = init_config(site, &member, &secrets)?;
    let run = Invocation {
        what: "kubeadm init phase upload-certs",
        arguments,
        then: None,
        config,
        api: None,
    };
    kubeadm::run(site, &member, run).await?;
    join_secrets(site, secrets.token, Some(secrets.certificate_key)).await
}

/// Joins the node to the cluster, as what it is planned to be.
pub(in crate::reconcile) async fn join(
    site: &Site,
    node: &NodeName,
    secrets: &JoinSecrets,
) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    let copy = site.plan.certificates == CertificateMode::Copy;
    if plan.role == NodeRole::ControlPlane && copy {
        copy_certificates(site, node).await?;
    }
    if plan.role == NodeRole::ControlPlane {
        control_plane_files::bring_what_servers_read(site, node).await?;
    }
    control_plane_files::bring_registries(site, node).await?;
    adopted::spare_proxy(site, node).await?;
    external_etcd::admit(site, plan).await?;
    encryption::copy(site, plan).await?;
    let mut first = kubeadm::write(DISCOVERY, &discovery(&site.plan, &secrets.ca)?);
    if plan.has_member() {
        first.push_str(etcd_data::WITHOUT_LOG);
    }
    let config = render::kubeadm::join(&site.plan, plan, secrets)?;
    let ahead = plan.has_member() && etcd_join_order::may_go_ahead(site).await;
    let turn = match plan.has_member() {
        true => {
            let member = planned(site, &member(site).await?)?;
            Some(etcd_join_order::turn(
                &site.plan,
                plan,
                member.address,
                ahead,
            ))
        }
        false => None,
    };
    let attach = renew::cross::keep(site, plan, &secrets.ca, renew::CERTIFICATE).await?;
    let then = attach.into_iter().chain(turn.clone());
    let then = then.reduce(|attach, turn| format!("{attach} && {turn}"));
    let run = Invocation {
        what: "kubeadm join",
        arguments: &match turn {
            Some(_) => etcd_join_order::before(),
            None => "join --config CONFIG".to_owned(),
        },
        then: then.as_deref(),
        config,
        api: (plan.role == NodeRole::ControlPlane && !ahead).then_some(plan.address),
    };
    kubeadm::run_after(site, node, &first, run).await
}

/// A file of kubeadm's, with the mode that it gives it: keys are root's alone.
pub(in crate::reconcile) fn key_or_certificate(path: Utf8PathBuf, content: Vec<u8>) -> NodeFile {
    let mode = match path.extension() {
        Some("key") => 0o600,
        _ => 0o644,
    };
    NodeFile {
        path,
        mode,
        content,
    }
}

/// Streams the shared certificates and keys from a member to the node, through regent's memory only.
async fn copy_certificates(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let from = member(site).await?;
    let source = session(site, &from)?;
    let stacked = planned(site, node)?.has_member();
    let shared = SHARED.iter();
    let shared = shared.filter(|name| stacked || !name.starts_with("etcd/"));
    let paths = shared.map(|name| Utf8PathBuf::from("/etc/kubernetes/pki").join(name));
    let files = keys_and_certificates(source, paths.collect()).await?;
    Ok(session(site, node)?.push(&files).await?)
}

pub(in crate::reconcile) fn draw() -> Result<InitSecrets, ReconcileError> {
    drawn(InitSecrets::draw)
}

/// What is drawn from this machine's source of random bytes.
pub(in crate::reconcile) fn drawn<T>(
    draw: impl FnOnce(&mut File) -> io::Result<T>,
) -> Result<T, ReconcileError> {
    let random = File::open("/dev/urandom");
    random
        .and_then(|mut random| draw(&mut random))
        .map_err(ReconcileError::Randomness)
}

pub(in crate::reconcile) fn init_config(
    site: &Site,
    node: &NodeName,
    secrets: &InitSecrets,
) -> Result<String, ReconcileError> {
    let plan = planned(site, node)?;
    Ok(match plan.role {
        NodeRole::Etcd => render::kubeadm::etcd_member(&site.plan, plan, secrets, None)?,
        _ => render::kubeadm::init(&site.plan, plan, secrets)?,
    })
}

/// The same for a node on which etcd has its data.
pub(in crate::reconcile) fn restored_config(
    site: &Site,
    node: &NodeName,
    secrets: &InitSecrets,
) -> Result<String, ReconcileError> {
    let plan = planned(site, node)?;
    Ok(render::kubeadm::restored(&site.plan, plan, secrets)?)
}

pub(in crate::reconcile) async fn join_secrets(
    site: &Site,
    token: Token,
    key: Option<CertificateKey>,
) -> Result<JoinSecrets, ReconcileError> {
    let ca = authority(site).await?;
    let certificate_key = key.filter(|_| site.plan.certificates == CertificateMode::Upload);
    Ok(JoinSecrets {
        token,
        ca,
        certificate_key,
    })
}
