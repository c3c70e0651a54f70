//! New certificate authorities in the place of those that a cluster has, while it goes on.
//!
//! The old authority signs a certificate for the new one's key (a cross certificate, RFC 5280, 3.2). Who shows it behind one that the new authority
//! signed is known to whoever trusts the old one, and to whoever trusts the new one. So first everybody shows such certificates, then everybody
//! trusts the new authority, each when its turn comes. No file ever has two authorities, with which a controller manager would not start
//! (`expected 1 certificate` in Kubernetes' `pkg/controller/certificates/signer`), and pods that read theirs as they started go on.

use camino::Utf8PathBuf;
use futures::future::try_join_all;
use serde::Serialize;

use super::trust::trust;
use super::{check_nodes, passed, refused};
use crate::certificate;
use crate::clients::etcd::Identity;
use crate::infra::node::NodeFile;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane::{fetch_kubeconfig, key_or_certificate};
use crate::reconcile::actions::endpoint::FOLLOW;
use crate::reconcile::actions::renew::cross;
use crate::reconcile::lookup::{keys_and_certificates, session};

/// Where nodes have the next authorities until every node trusts them; beside each `.crt` and `.key` its cross certificate.
pub(super) const NEXT: &str = "/etc/kubernetes/pki/next";

/// Whose nodes have keys of authorities: that of an external etcd is on its own. API servers have no more than the certificate.
const KEEPERS: [NodeRole; 2] = [NodeRole::Etcd, NodeRole::ControlPlane];

/// Those nodes, control-plane nodes last.
pub(super) fn keepers(site: &Site) -> impl Iterator<Item = &NodePlan> {
    let with = |role| site.plan.nodes_with(role);
    KEEPERS.into_iter().flat_map(with)
}

/// The authorities whose keys a node has, by kubeadm's names of their files; [`last`] comes last.
fn authorities(node: &NodePlan) -> &'static [&'static str] {
    match node.role {
        NodeRole::Etcd => &["etcd/ca"],
        NodeRole::ControlPlane if node.external_etcd => &["front-proxy-ca", "ca"],
        NodeRole::ControlPlane => &["etcd/ca", "front-proxy-ca", "ca"],
        NodeRole::LoadBalancer | NodeRole::Worker => &[],
    }
}

/// The next authority that comes to such a node last, and so tells how far it is.
pub(super) fn last(node: &NodePlan) -> &'static str {
    match node.role {
        NodeRole::Etcd => "etcd/ca",
        _ => "ca",
    }
}

/// One after the other: what a regent began that was killed may still be at work on a node.
pub(super) const ALONE: &str = "
umask 077
exec 9>/run/regent-authorities.lock
flock 9
";

/// Draws the next authorities, where there are none. People may take a year to ask for the rest of a rotation. Their names are no others': OpenSSL would take a certificate that names its own subject as issuer for the root.
const DRAW: &str = r#"
cd /etc/kubernetes/pki
[ ! -s next/LAST.crt ] || exit 0
rm -rf next.new && mkdir -p next.new/etcd
cat >next.new/extensions <<END
basicConstraints=critical,CA:TRUE
keyUsage=critical,digitalSignature,keyEncipherment,keyCertSign
subjectKeyIdentifier=hash
END
now=$(date -u +%Y%m%dT%H%M%SZ)
for ca in AUTHORITIES; do
    new=next.new/$ca
    subject=/serialNumber=FIRST/CN=$(echo $ca | tr / -)-$now
    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 >$new.key
    openssl pkey -in $new.key -pubout >next.new/public
    openssl x509 -new -subj $subject -key $new.key -extfile next.new/extensions -days 3650 >$new.crt
    openssl x509 -new -subj $subject -force_pubkey next.new/public -extfile next.new/extensions -days 3650 -CA $ca.crt -CAkey $ca.key >$new.cross
    [ ! -s $ca.cross ] || cat $ca.cross >>$new.cross
done
rm -rf next next.new/public next.new/extensions
mv next.new next
"#;

/// `sign CA` makes a certificate of a request, for the same names and uses.
const SIGN: &str = "
sign() {
    openssl x509 -req -copy_extensions copyall -days 365 -CA NEXT/$1.crt -CAkey NEXT/$1.key 2>/dev/null
    cat NEXT/$1.cross
}
";

/// Signs the key of a request on standard input, by the authority `$1` for the client `$2`. Nothing else of the request counts:
/// it is the word of a node, which somebody may have taken over.
const SIGN_CLIENT: &str = r#"
umask 077
uses=$(mktemp)
trap 'rm -f "$uses"' EXIT
cat >"$uses" <<END
basicConstraints=critical,CA:FALSE
keyUsage=critical,digitalSignature,keyEncipherment
extendedKeyUsage=clientAuth
END
openssl x509 -req -copy_extensions none -extfile "$uses" -subj "$2" -days 365 \
    -CA NEXT/$1.crt -CAkey NEXT/$1.key 2>/dev/null
cat NEXT/$1.cross
"#;

/// `request CERTIFICATE KEY` asks for another certificate of the same key.
const REQUEST: &str = "
request() { openssl x509 -x509toreq -copy_extensions copyall -in $1 -signkey $2 2>/dev/null; }
";

/// Has everything that a node shows others signed by the next authorities whose keys it has, after [`SIGN`] and [`REQUEST`]. Each file is
/// replaced whole, and goes with the key that was there. API servers and etcd read theirs when they need them.
const SHOW: &str = r#"
cd /etc/kubernetes/pki
new=NEXT/new
while read -r crt ca; do
    [ -s $crt.crt ] && [ -s NEXT/$ca.key ] || continue
    request $crt.crt $crt.key | sign $ca >$new
    chmod 644 $new && mv -f $new $crt.crt
done <<END
apiserver ca
apiserver-kubelet-client ca
front-proxy-client front-proxy-ca
apiserver-etcd-client etcd/ca
etcd/server etcd/ca
etcd/peer etcd/ca
etcd/healthcheck-client etcd/ca
END
for conf in ../*.conf; do
    of() { sed -n "s/^ *client-$1-data: //p" $conf | base64 -d; }
    [ -s $conf ] && of key >$new.key && [ -s $new.key ] || continue
    of certificate >$new.crt
    request $new.crt $new.key | sign ca >$new
    follow client-certificate-data "$(sed -n 's/^ *client-certificate-data: //p' $conf)" "$(base64 -w0 $new)"
    sed "s|^\( *client-certificate-data: \).*|\1$(base64 -w0 $new)|" $conf >$new.conf
    mv -f $new.conf $(readlink -f $conf)
done
rm -f $new*
"#;

/// Where a kubelet has its certificate and key, in one file.
const KUBELET: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";

/// Its pods go on.
pub(super) const RESTART_KUBELET: &str = "systemctl restart kubelet";

/// What a rotation came to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Authorities {
    /// The new ones, by kubeadm's names of their files.
    pub new: Vec<&'static str>,
    /// Whether the old ones are still trusted, for the kubeconfigs that people have.
    pub old_trusted: bool,
}

/// Gives the cluster's nodes certificates by new authorities. The old ones are still trusted, until the same is asked for again. Killed
/// anywhere, it goes on with the rotation that was begun; clients of the cluster are served all the time. An etcd that existed before the
/// cluster keeps its own.
///
/// # Errors
/// When a node does not answer, an API server or a member of an external etcd does not come back, or the others of that have no quorum.
pub async fn rotate_authorities(site: &Site) -> Result<Authorities, ReconcileError> {
    if site.plan.existing_etcd.is_some() {
        site.events.note(
            "etcd keeps its authority: it existed before the cluster, and that is its owner's",
        );
    }
    let nodes: Vec<_> = keepers(site).collect();
    let stages = try_join_all(nodes.iter().map(|node| stage(site, node))).await?;
    let furthest = |role| {
        let of_role = nodes.iter().zip(&stages).rev();
        let of_role = of_role.filter(|(node, _)| node.role == role);
        // The first of equals.
        let (node, _) = of_role.max_by_key(|(_, stage)| **stage)?;
        Some(*node)
    };
    let signers: Vec<_> = KEEPERS.into_iter().filter_map(furthest).collect();
    let told = |old_trusted| Authorities {
        new: signers
            .iter()
            .flat_map(|node| authorities(node))
            .copied()
            .collect(),
        old_trusted,
    };
    if !stages.contains(&Stage::Trusted) {
        check_nodes(site).await?;
        for signer in &signers {
            draw(site, signer).await?;
            passed("draw authorities", signer);
        }
        // Also the second time: who has come since has certificates by the old ones.
        show(site, &signers).await?;
        if !stages.contains(&Stage::Shown) {
            return Ok(told(true));
        }
    }
    match &*trust(site).await? {
        [] => Ok(told(false)),
        silent => {
            let silent: Vec<_> = silent.iter().map(NodeName::as_str).collect();
            Err(refused(
                &format!(
                    "not trusted yet: the new authorities, by {}",
                    silent.join(", ")
                ),
                "`regent up` goes on when these nodes answer, or others are in their places",
            ))
        }
    }
}

/// How far a node is that has keys of authorities.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// No rotation has begun.
    Rests,
    /// It has the next authorities.
    Drawn,
    /// Everybody showed certificates by them. A control-plane node knows.
    Shown,
    /// It trusts them.
    Trusted,
}

async fn stage(site: &Site, node: &NodePlan) -> Result<Stage, ReconcileError> {
    let ca = last(node);
    let script = format!(
        "cd {NEXT} 2>/dev/null && [ -s {ca}.crt ] || exit 0\n\
         if cmp -s {ca}.crt ../{ca}.crt; then echo trusted; elif [ -e shown ]; then echo shown; else echo drawn; fi"
    );
    let said = session(site, &node.name)?.script(script).run().await?;
    Ok(match said.trim() {
        "trusted" => Stage::Trusted,
        "shown" => Stage::Shown,
        "drawn" => Stage::Drawn,
        _ => Stage::Rests,
    })
}

async fn draw(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let (session, last) = (session(site, &node.name)?, last(node));
    let ca = format!("/etc/kubernetes/pki/{last}.crt");
    let current = session.read(&ca).await?;
    // Clients may still trust only the CA from before the previous rotation.
    cross::provide(site, node, &current).await?;
    let first = certificate::fingerprint(&current);
    let first =
        first.ok_or_else(|| ReconcileError::Mismatch(format!("{}: {ca} is none", node.name)))?;
    let script = DRAW
        .replace("AUTHORITIES", &authorities(node).join(" "))
        .replace("LAST", last)
        .replace("FIRST", &first);
    session.script(format!("{ALONE}{script}")).run().await?;
    Ok(())
}

/// Has everybody show certificates by the next authorities, which these nodes have.
async fn show(site: &Site, signers: &[&NodePlan]) -> Result<(), ReconcileError> {
    let sign = SIGN.replace("NEXT", NEXT);
    let everything = SHOW.replace("NEXT", NEXT);
    let everything = format!("{ALONE}{FOLLOW}{sign}{REQUEST}{everything}");
    let mut files: Vec<NodeFile> = Vec::new();
    for signer in signers {
        // An external etcd's key stays where it is.
        files.retain(|file| file.path.extension() == Some("crt"));
        let from = session(site, &signer.name)?;
        let paths = authorities(signer).iter().flat_map(|ca| {
            let kinds = ["cross", "key", "crt"];
            kinds.map(|kind| Utf8PathBuf::from(format!("{NEXT}/{ca}.{kind}")))
        });
        files.extend(keys_and_certificates(from, paths.collect()).await?);
        for node in site.plan.nodes_with(signer.role) {
            let to = session(site, &node.name)?;
            to.push(&files).await?;
            to.script(&*everything).run().await?;
            passed("show authorities", node);
        }
    }
    if let [etcd, _] = signers {
        let [_, path, key] = Identity::FILES;
        let client = ("etcd/ca", "/CN=kube-apiserver-etcd-client");
        for node in site.plan.control_plane() {
            let certificate = sign_client(site, etcd, client, (node, path, key)).await?;
            let file = key_or_certificate(path.into(), certificate.into_bytes());
            session(site, &node.name)?.push(&[file]).await?;
        }
    }
    let Some(signer) = signers.last() else {
        return Ok(());
    };
    for node in site.plan.nodes.iter().filter(|node| node.joins()) {
        let client = format!("/O=system:nodes/CN=system:node:{}", node.name);
        let certificate = sign_client(site, signer, ("ca", &client), (node, KUBELET, KUBELET));
        let certificate = certificate.await?;
        let script = format!(
            "{ALONE}{{ cat; openssl pkey -in {KUBELET}; }} >{KUBELET}.next <<END\n{certificate}END\n\
             mv -f {KUBELET}.next $(readlink -f {KUBELET})\n{RESTART_KUBELET}"
        );
        session(site, &node.name)?.script(script).run().await?;
        passed("certify kubelet", node);
    }
    fetch_kubeconfig(site, &signer.name).await?;
    // What `stage` asks for.
    let shown = format!("touch {NEXT}/shown");
    session(site, &signer.name)?.script(shown).run().await?;
    Ok(())
}

/// Has a node that has an authority's key sign what another one shows as a client; returns that, with what stands behind it.
async fn sign_client(
    site: &Site,
    signer: &NodePlan,
    (authority, client): (&str, &str),
    (node, certificate, key): (&NodePlan, &str, &str),
) -> Result<String, ReconcileError> {
    let request = format!("{REQUEST}request {certificate} {key}");
    let request = session(site, &node.name)?.script(request).run().await?;
    let sign = SIGN_CLIENT.replace("NEXT", NEXT);
    let signer = session(site, &signer.name)?;
    let signing = signer.command(["sh", "-eu", "-c", &sign, "sign", authority, client]);
    Ok(signing.stdin(request).run().await?)
}
