//! Rotation of keys and certificates on a running cluster.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Instant;

use regent::reconcile::{rotate_authorities, rotate_service_account_key};
use regent::store::image::NodeImage;

use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::harness::program::Program;
use crate::scenarios::expect;
use crate::scenarios::lifecycle::during;
use crate::scenarios::operations::{THREE, file};
use crate::scenarios::recovery::SOON;

/// After a rotation, a new key signs tokens. Every API server accepts both keys, so existing tokens stay valid.
pub async fn service_account_key_rotation(cluster: &Cluster) -> Seen {
    const TOKEN: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf create token default";
    let m1 = cluster.node("m1")?;
    let before = m1.script(TOKEN).run().await?;
    let begun = Instant::now();
    let signed = rotate_service_account_key(&cluster.site).await?;
    let took = begun.elapsed();
    expect(
        signed.key == 2 && signed.old_until.is_some(),
        format!("the second key signs, and the first is known: {signed:?}"),
    )?;
    let after = m1.script(TOKEN).run().await?;
    // A token's header names its key.
    let keys = [&before, &after].map(|token| token.split('.').next());
    expect(keys[0] != keys[1], format!("two keys, not {keys:?}"))?;
    let mut answers = BTreeSet::new();
    for server in cluster.site.plan.control_plane() {
        for token in [&before, &after] {
            let (token, address) = (token.trim(), server.address);
            let ask = format!(
                "curl --silent --insecure --max-time 5 --retry 5 --retry-delay 1 --retry-all-errors \
                 --output /dev/null --write-out '%{{http_code}}' --header 'Authorization: Bearer {token}' https://{address}:6443/version"
            );
            answers.insert(m1.script(ask).run().await?);
        }
    }
    let good = BTreeSet::from(["200".to_owned()]);
    expect(
        answers == good,
        format!("both are good everywhere: {answers:?}"),
    )?;
    cluster.healthy(RECOVERED).await?;
    cluster.is_as_planned().await?;
    Ok(format!("in {took:.1?}"))
}

/// A CA rotation reissues all certificates without restarting workload pods. An old kubeconfig works until the old CAs
/// are removed.
pub async fn authorities_are_replaced(cluster: &Cluster) -> Seen {
    const PODS: &str = r#"
        kubectl --kubeconfig /etc/kubernetes/admin.conf get pods --all-namespaces --output \
            jsonpath='{range .items[?(@.metadata.ownerReferences[0].kind!="Node")]}{.metadata.uid} {.status.containerStatuses[*].restartCount}{"\n"}{end}' | sort
    "#;
    const OLD: &str = "/run/regent/old.conf";
    let m1 = cluster.node("m1")?;
    let keep = format!("mkdir -p /run/regent\ncp /etc/kubernetes/admin.conf {OLD}");
    m1.script(keep).run().await?;
    // Retry transient errors. A rejected certificate fails every attempt.
    let ask = format!(
        "for turn in 1 2 3 4 5; do kubectl --kubeconfig {OLD} get --raw /version && exit; sleep 1; done; exit 1"
    );
    let pods = m1.script(PODS).run().await?;
    let mut took = Vec::new();
    for old_trusted in [true, false] {
        let begun = Instant::now();
        let authorities = rotate_authorities(&cluster.site).await?;
        took.push(format!("{:.1?}", begun.elapsed()));
        let is_good = m1.script(&*ask).output().await?.status == 0;
        expect(
            authorities.old_trusted == old_trusted && is_good == old_trusted,
            format!("a kubeconfig of before is good: {is_good}; {authorities:?}"),
        )?;
        cluster.healthy(RECOVERED).await?;
        cluster.is_as_planned().await?;
    }
    let now = m1.script(PODS).run().await?;
    expect(pods == now, format!("the same pods: {pods}, then {now}"))?;
    Ok(format!("in {}", took.join(" and ")))
}

/// Measures the outage of a renewal and of both CA rotation steps. Each step has its own verification, because the
/// second invalidates kubeconfigs from before the first.
pub fn certificates_change_under_load(_: &NodeImage) -> Seen {
    // Use three members: with two, neither can restart without an outage.
    let program = Program::with(&file(THREE))?;
    program.says(&["up"])?;
    for node in ["m1", "m2"] {
        program.says(&["ssh", node, SOON])?;
    }
    let path = program.file()?;
    let renewed = during(&program, &path, "@regent up")?;
    let shown = during(&program, &path, "@regent rotate ca")?;
    let trusted = during(&program, &path, "@regent rotate ca")?;
    program.is_healthy()?;
    program.is_as_planned()?;
    program.down()?;
    Ok(format!(
        "renewed in {renewed}; by other authorities in {shown}; these alone are trusted after {trusted}"
    ))
}

/// Tokens signed with the old key stay valid for as long as pods may hold them. A test without a lab covers the key's
/// removal after that hour.
pub async fn the_old_key_for_tokens_stays(cluster: &Cluster) -> Result<(), Box<dyn Error>> {
    const SECRET: &str = r#"
        export KUBECONFIG=/etc/kubernetes/admin.conf
        kubectl create --filename - >/dev/null <<'END'
apiVersion: v1
kind: Secret
metadata: {name: lasting, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
END
    "#;
    const SHOWN: &str = r#"
        export KUBECONFIG=/etc/kubernetes/admin.conf
        token=$(kubectl get secret lasting --output 'jsonpath={.data.token}' | base64 -d)
        curl --silent --insecure --output /dev/null --write-out '%{http_code}' --header "Authorization: Bearer $token" https://127.0.0.1:6443/api
    "#;
    let m1 = cluster.node("m1")?;
    m1.script(SECRET).run().await?;
    let signed = rotate_service_account_key(&cluster.site).await?;
    expect(signed.old_until.is_some(), format!("{signed:?}"))?;
    let answer = m1.script(SHOWN).run().await?;
    expect(answer == "200", format!("a token by the old key: {answer}"))?;
    cluster.healthy(RECOVERED).await?;
    cluster.is_as_planned().await
}
