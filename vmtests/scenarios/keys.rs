//! Rotation of keys and certificates on a running cluster.

use crate::harness::prelude::*;
use crate::scenarios::recovery::SOON;

/// A new key signs tokens. Every API server accepts both keys for as long as pods may hold old tokens. A test without a
/// lab covers the old key's removal after that hour.
pub fn old_tokens_outlive_a_key_rotation(lab: &Lab) -> Result {
    lab.apply(
        "apiVersion: v1\nkind: Secret\ntype: kubernetes.io/service-account-token\n\
         metadata: {name: lasting, annotations: {kubernetes.io/service-account.name: default}}\n",
    )?;
    lab.ssh("m1", "kubectl create token default >/run/old")?;
    let rotated = lab.json("rotate service-account-key")?;
    expect(
        rotated["key"] == 2 && rotated["oldUntil"].is_string(),
        &rotated,
    )?;
    // A token's header names its key.
    let codes = lab.ssh(
        "m1",
        r#"cd /run
        kubectl create token default >new
        kubectl get secret lasting --output 'jsonpath={.data.token}' | base64 -d >lasting
        [ "$(cut -d . -f 1 old)" != "$(cut -d . -f 1 new)" ]
        for server in m1 m2 m3; do for token in old new lasting; do
            curl --silent --insecure --max-time 5 --retry 5 --retry-delay 1 --retry-all-errors --output /dev/null \
                --write-out '%{http_code} ' --header "Authorization: Bearer $(cat $token)" https://$server:6443/api
        done; done"#,
    )?;
    equal(codes, "200 ".repeat(9))
}

/// API servers reload the key once a minute, so this takes minutes.
pub fn secrets_get_a_new_key(lab: &Lab) -> Result {
    let rotated = lab.json("rotate secrets-key")?;
    expect(
        rotated["key"] == 2 && rotated["rewritten"].as_u64() > Some(0),
        &rotated,
    )?;
    lab.is_unchanged()
}

/// Clients notice neither a renewal nor the steps of a CA rotation. Each step has its own verification, because the
/// second invalidates kubeconfigs from before the first. With two members, neither could restart without an outage.
pub fn certificates_change_under_load(lab: &Lab) -> Result {
    lab.ssh("m1", SOON)?;
    lab.ssh("m2", SOON)?;
    for command in ["regent up", "regent rotate ca", "regent rotate ca"] {
        lab.passes_during(command)?;
    }
    lab.is_unchanged()
}

/// A CA rotation restarts no workload. An old kubeconfig works until the second step removes the old CAs.
pub fn authorities_are_replaced(lab: &Lab) -> Result {
    const PODS: &str = r#"
        kubectl --kubeconfig /etc/kubernetes/admin.conf get pods --all-namespaces --output \
            jsonpath='{range .items[?(@.metadata.ownerReferences[0].kind!="Node")]}{.metadata.uid} {.status.containerStatuses[*].restartCount}{"\n"}{end}' | sort
    "#;
    // Transient errors are retried. A rejected certificate fails every attempt.
    const TRY_OLD: &str = "for turn in 1 2 3 4 5; do
        kubectl --kubeconfig /root/old.conf get --raw /version >/dev/null && echo true && exit; sleep 1; done; echo false";
    lab.ssh(
        "m1",
        "cd /etc/kubernetes; cp pki/ca.crt /root/old-ca.crt; cp admin.conf /root/old.conf; install -D -m 600 admin.conf /root/.kube/config",
    )?;
    let pods = lab.ssh("m1", PODS)?;
    for is_old_trusted in [true, false] {
        equal(
            &lab.json("rotate ca")?["oldTrusted"],
            &json!(is_old_trusted),
        )?;
        equal(lab.ssh("m1", TRY_OLD)?.trim(), is_old_trusted.to_string())?;
        lab.is_healthy()?;
        lab.is_unchanged()?;
    }
    equal(lab.ssh("m1", PODS)?, pods)
}

/// After that rotation, real kubeadm rewrites certificates for a new name, a renewal and a replacement. Clients with the
/// old CA still reach every API server. Renewals use the cluster's lifetime, and root's kubeconfig follows them.
pub fn rewritten_certificates_keep_the_cross_certificate(lab: &Lab) -> Result {
    const NINETY_DAYS: &str = "kubectl -n kube-system get configmap kubeadm-config -o json | \
    sed 's/certificateValidityPeriod: 8760h/certificateValidityPeriod: 2160h/' | kubectl replace -f -";
    lab.ssh("m1", NINETY_DAYS)?;
    lab.append("network: {extraSans: [api.example.com]}")?;
    lab.run("up")?;
    is_trusted_for_90_days(lab)?;

    let before = lab.ssh("m1", "sha256sum /root/.kube/config")?;
    lab.ssh("m1", SOON)?;
    lab.run("up")?;
    is_trusted_for_90_days(lab)?;
    expect(
        lab.ssh("m1", "sha256sum /root/.kube/config")? != before,
        "a new kubeconfig for root",
    )?;
    lab.ssh(
        "m1",
        "cmp /root/.kube/config /etc/kubernetes/admin.conf; kubectl get nodes",
    )?;

    lab.run("replace m2")?;
    is_trusted_for_90_days(lab)
}

/// Both API servers verify against the old CA under the new name, and m1's certificate is valid for 90 days.
#[track_caller]
fn is_trusted_for_90_days(lab: &Lab) -> Result {
    let check = "for node in m1 m2; do
            curl -sS --max-time 20 --cacert /root/old-ca.crt --connect-to ::$node: https://api.example.com:6443/livez
        done
        for days in 89 91; do
            if openssl x509 -noout -checkend $((days * 86400)) -in /etc/kubernetes/pki/apiserver.crt >/dev/null; then echo $days; fi
        done";
    equal(lab.ssh("m1", check)?, "okok89\n")
}
