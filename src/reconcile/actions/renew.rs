//! What kubeadm made on a node, made anew there: what is missing, what has ended, what needs another name.

pub(in crate::reconcile) mod cross;
mod settings;

use self::settings::Settings;
use crate::certificate;
use crate::clients::kubernetes::{self, Kubernetes};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::NodeRole;
use crate::plan::render;
use crate::plan::render::kubeadm::ASIDE;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane::{
    ADMIN, CA, draw, fetch_kubeconfig, init_config, is_foreign, restored_config,
};
use crate::reconcile::actions::external_etcd::Origin;
use crate::reconcile::actions::kubeadm::{self, CONFIG, CUT_SHORT, Invocation};
use crate::reconcile::actions::{etcd_data, external_etcd, membership};
use crate::reconcile::lookup::{holds, planned, session};
use crate::reconcile::observe::state::kubeadm::{DERIVED, KUBELET, STATIC_PODS, made_on};

/// The API server's.
pub(in crate::reconcile) const CERTIFICATE: &str = "/etc/kubernetes/pki/apiserver.crt";

/// Where [`install_script`] writes `certificates.sh` on a node.
const SCRIPT: &str = "/run/regent/certificates.sh";

fn install_script() -> String {
    kubeadm::write(SCRIPT, include_str!("renew/certificates.sh"))
}

/// Follows [`CUT_SHORT`]. kubeadm takes an empty file, or one half of a pair, for a damaged one, and stops. It makes what is missing altogether.
/// `CERTIFICATES` have a key beside them. Prints `ended` for each that has, and the files of the static pods that are left, and kubelet's.
const CLEAR: &str = "
cd /etc/kubernetes
rm -f $cut
for file in *.conf manifests/*.yaml /var/lib/kubelet/config.yaml $pem; do [ -s \"$file\" ] || rm -f \"$file\"; done
for crt in CERTIFICATES; do
    key=${crt%.crt}.key
    { [ -s $crt ] && [ -s $key ]; } || rm -f $crt $key
done
PUBLIC_HALVES
UNFOUNDED
for crt in CERTIFICATES; do [ ! -e $crt ] || openssl x509 -noout -checkend 0 -in $crt >/dev/null || echo ended; done
ls manifests/*.yaml KUBELET 2>/dev/null || true
";

/// kubeadm makes none for a key that is there. While another key for tokens comes in the place of the first there are several, and API servers know
/// tokens by those whose public halves they have.
const PUBLIC_HALVES: &str = r#"
if [ ! -s pki/sa.pub ] && [ -s pki/sa.key ]; then
    key=
    while read -r line || [ -n "$line" ]; do
        key="$key$line
"
        case $line in -----END*) printf %s "$key" | openssl pkey -pubout; key= ;; esac
    done <pki/sa.key >pki/sa.new
    mv -f pki/sa.new pki/sa.pub
fi
"#;

/// kubeadm's phase that writes a static pod's file: `etcd`, `control-plane/apiserver`.
fn phase(file: &str) -> String {
    let pod = file
        .trim_start_matches("manifests/")
        .trim_end_matches(".yaml");
    match pod.strip_prefix("kube-") {
        Some(part) => format!("control-plane/{part}"),
        None => pod.to_owned(),
    }
}

/// Makes anew what is missing of kubeadm's around etcd's data: certificates of the keys that are there, kubeconfigs,
/// static pods, kubelet. Each phase takes what is there; none touches the data or the API. A static pod that is there stays
/// as it is: that of a node which joined names its etcd's peers, and another one would have etcd start again. Only one that
/// would found a cluster without the data does not.
pub(in crate::reconcile) async fn restore(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    let mut certificates = made_on(plan, &DERIVED);
    certificates.retain(|file| file.ends_with(".crt"));
    let clear = format!("{CUT_SHORT}{CLEAR}").replace("CERTIFICATES", &certificates.join(" "));
    let clear = clear.replace("PUBLIC_HALVES", PUBLIC_HALVES);
    // Of somebody else's the static pod stays as kubeadm has made it.
    let unfounded = match plan.adopted {
        true => String::new(),
        false => etcd_data::unfounded(),
    };
    let clear = clear.replace("UNFOUNDED", &unfounded);
    let clear = clear.replace("KUBELET", KUBELET);
    let left = session(site, node)?.script(clear).run().await?;
    if left.lines().any(|line| line == "ended") {
        // kubeadm's phases stop at such a one.
        renew_all(site, node).await?;
    }
    if plan.role == NodeRole::Etcd {
        let pod = left.contains("etcd.yaml");
        return external_etcd::make_member(site, node, Origin::Kept { pod }).await;
    }
    external_etcd::admit(site, plan).await?;
    let own = plan.adopted && left.lines().any(|file| file == KUBELET);
    let left = left.lines().filter(|file| STATIC_PODS.contains(file));
    let mut written: String = left.map(|file| format!(",{}", phase(file))).collect();
    if own {
        // Whoever has set it up may have told it more than kubeadm does.
        written += ",kubelet-start";
    }
    let arguments = format!(
        "init --config CONFIG --skip-phases=\
            preflight,upload-config,upload-certs,mark-control-plane,bootstrap-token,kubelet-finalize,addon,\
            show-join-command,wait-control-plane{written}"
    );
    let ca = session(site, node)?.read(CA).await?;
    let attach = cross::keep(site, plan, &ca, CERTIFICATE).await?;
    let settings = Settings::read_or_default(site).await;
    kubeadm::run(
        site,
        node,
        Invocation {
            what: "kubeadm init phase",
            arguments: &arguments,
            then: attach.as_deref(),
            config: settings.apply(restored_config(site, node, &draw()?)?)?,
            api: None,
        },
    )
    .await?;
    // One that runs has seen the static pods go, and may not see them come: a file is read while it is half written, and
    // the same pod is not begun again.
    membership::start_kubelet(site, node).await
}

/// A kubelet's certificate that has ended cannot be renewed by itself; without its kubeconfig kubeadm makes both anew.
const FORGET_ENDED: &str = "
pem=/var/lib/kubelet/pki/kubelet-client-current.pem
openssl x509 -noout -checkend 0 -in $pem >/dev/null || rm -f /etc/kubernetes/kubelet.conf $pem
";

/// Has kubeadm renew every certificate that it made, with the keys that are there: no API is needed. etcd reads them at every
/// handshake; what else runs as a static pod is killed, and kubelet starts it
/// again: an API server that ends in peace keeps its port for up to a minute, and its successor comes later and later.
pub(in crate::reconcile) async fn renew(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    renew_all(site, node).await?;
    if planned(site, node)?.role != NodeRole::ControlPlane {
        return Ok(());
    }
    refresh_kubeconfig(site, node).await
}

/// Updates regent's copy of the admin kubeconfig, unless the node belongs to another cluster by now.
async fn refresh_kubeconfig(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let ca = session(site, node)?.read(CA).await?;
    match is_foreign(kubernetes::trusted(&site.kubeconfig()).as_deref(), &ca) {
        true => Ok(()),
        false => fetch_kubeconfig(site, node).await,
    }
}

async fn renew_all(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    session(site, node)?.script(FORGET_ENDED).run().await?;
    external_etcd::admit(site, plan).await?;
    let then = match plan.role {
        NodeRole::ControlPlane => RESTART.replace("CONFIG", CONFIG),
        _ => String::new(),
    };
    let settings = Settings::read_or_default(site).await;
    run_renewal(site, node, "all", &settings, &then).await
}

/// Restarts the control plane's components after a renewal. Recreates the kubeconfig that [`FORGET_ENDED`] may have removed.
const RESTART: &str = r#"
kubeadm init phase kubeconfig kubelet --config CONFIG || true
pkill -KILL -x $own "kube-(apiserver|controller|scheduler)" || true
systemctl restart kubelet
"#;

/// Renews a control-plane node's certificates during an in-place upgrade, as `kubeadm upgrade` does. The upgrade restarts the components.
pub(in crate::reconcile) async fn for_upgrade(
    site: &Site,
    api: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    run_renewal(site, node, "all", &Settings::read(api).await?, "").await?;
    if !holds(site, node, "test -s /etc/kubernetes/pki/ca.key").await? {
        site.events.warn(format!(
            "{node}: the cluster's CA is external, so the certificates that it signed were not renewed"
        ));
    }
    // Its owner may have put a token or a credential plugin there, which regent cannot use.
    let has_certificate = format!("grep -q client-certificate-data: {ADMIN}");
    match holds(site, node, has_certificate).await? {
        true => refresh_kubeconfig(site, node).await,
        false => Ok(()),
    }
}

/// Renews the certificate in a node's `admin.conf`.
pub(in crate::reconcile) async fn admin_kubeconfig(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let settings = Settings::read_or_default(site).await;
    run_renewal(site, node, "admin.conf", &settings, "").await
}

/// Runs `kubeadm certs renew NAME`, and then a script. The cross certificate is kept, and root's copy of `admin.conf` is updated.
async fn run_renewal(
    site: &Site,
    node: &NodeName,
    name: &str,
    settings: &Settings,
    then: &str,
) -> Result<(), ReconcileError> {
    let (plan, session) = (planned(site, node)?, session(site, node)?);
    if plan.role == NodeRole::ControlPlane {
        cross::provide(site, plan, &session.read(CA).await?).await?;
    }
    let config = settings.apply(init_config(site, node, &draw()?)?)?;
    let files = install_script() + &kubeadm::write(CONFIG, &config);
    session.script(files).run().await?;
    let script = format!("trap \"rm -f {CONFIG}\" EXIT\nsh {SCRIPT} renew {CONFIG} {name}\n{then}");
    kubeadm::outlive(site, node, "kubeadm certs renew", &script).await
}

/// Has kubeadm make the API server's certificate with every planned name where [`ASIDE`] has the CA, and
/// moves it over the old one. What somebody else has set up is reached by names that no file has: these stay.
pub(in crate::reconcile) async fn certify(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let (mut plan, own) = (site.plan.clone(), planned(site, node)?);
    if own.adopted {
        let old = session(site, node)?.read(CERTIFICATE).await?;
        plan.extra_sans.extend(certificate::names(&old));
    }
    let config = render::kubeadm::aside(&plan, own, &draw()?)?;
    let ca = session(site, node)?.read(CA).await?;
    let attach = cross::keep(site, own, &ca, &format!("{ASIDE}/apiserver.crt")).await?;
    let attach = attach.as_deref().unwrap_or("true");
    let moved = format!(
        "{attach} && cd {ASIDE} && mv -f apiserver.key /etc/kubernetes/pki && \
         mv -f apiserver.crt /etc/kubernetes/pki && rm -rf {ASIDE}"
    );
    let run = Invocation {
        what: "kubeadm init phase certs apiserver",
        arguments: "init phase certs apiserver --config CONFIG",
        then: Some(&moved),
        config: Settings::read_or_default(site).await.apply(config)?,
        api: None,
    };
    kubeadm::run(site, node, run).await
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use rcgen::KeyPair;

    use super::PUBLIC_HALVES;

    /// Somebody had written the key without a line break at its end, and `sa.pub` became an empty file, at which kubeadm stops.
    #[test]
    fn a_key_without_a_last_line_break_has_a_public_half_too() {
        let scratch = tempfile::tempdir().unwrap();
        let (key, pki) = (KeyPair::generate().unwrap(), scratch.path().join("pki"));
        fs::create_dir(&pki).unwrap();
        fs::write(pki.join("sa.key"), key.serialize_pem().trim_end()).unwrap();
        let mut shell = Command::new("sh");
        let made = shell
            .args(["-euc", PUBLIC_HALVES])
            .current_dir(scratch.path());
        assert!(made.status().unwrap().success());
        let public = fs::read_to_string(pki.join("sa.pub")).unwrap();
        assert_eq!(public, key.public_key_pem().replace("\r\n", "\n"));
    }
}
