//! Certificates that real kubeadm rewrites after a CA rotation.

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::Program;
use crate::scenarios::expect;
use crate::scenarios::recovery::SOON;

const CLUSTER: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 2 }
workers: { count: 0 }
";

const PREPARE: &str = "cp /etc/kubernetes/pki/ca.crt /root/old-ca.crt && install -D -m 600 /etc/kubernetes/admin.conf /root/.kube/config";

const NINETY_DAYS: &str = "kubectl -n kube-system get configmap kubeadm-config -o json | \
    sed 's/certificateValidityPeriod: 8760h/certificateValidityPeriod: 2160h/' | kubectl replace -f -";

/// Clients with the old CA still reach every API server. Renewals use the cluster's lifetime, and root's kubeconfig follows them.
pub fn rewritten_certificates_keep_the_cross_certificate(_: &NodeImage) -> Seen {
    let program = Program::with(CLUSTER)?;
    program.down_after(rewrite(&program))
}

fn rewrite(program: &Program) -> Seen {
    let on_m1 = |script: &str| program.says(&["ssh", "m1", script]);
    program.says(&["up"])?;
    on_m1(PREPARE)?;
    program.says(&["rotate", "ca"])?;
    program.says(&["rotate", "ca"])?;
    on_m1(NINETY_DAYS)?;

    program.write(&format!(
        "{CLUSTER}network: {{ extraSans: [api.example.com] }}\n"
    ))?;
    program.says(&["up"])?;
    check(program, "a new name")?;

    let before = on_m1("sha256sum /root/.kube/config")?;
    on_m1(SOON)?;
    program.says(&["up"])?;
    check(program, "a renewal")?;
    let after = on_m1("sha256sum /root/.kube/config")?;
    expect(before != after, "root's kubeconfig has changed")?;
    on_m1("cmp /root/.kube/config /etc/kubernetes/admin.conf && kubectl get nodes")?;

    program.says(&["replace", "m2"])?;
    check(program, "a replacement")?;
    Ok("a new name, a renewal and a replacement".to_owned())
}

/// Both API servers verify against the old CA under the new name, and m1's certificate is valid for 90 days.
fn check(program: &Program, after: &str) -> Result {
    for node in ["m1", "m2"] {
        let ask = format!(
            "curl -sS --max-time 20 --cacert /root/old-ca.crt --connect-to ::{node}: https://api.example.com:6443/livez 2>&1 || true"
        );
        let answer = program.says(&["ssh", "m1", &ask])?;
        expect(
            answer.trim() == "ok",
            format!("{node} after {after}: {answer}"),
        )?;
    }
    let valid = "for days in 89 91; do \
        openssl x509 -noout -checkend $((days * 86400)) -in /etc/kubernetes/pki/apiserver.crt >/dev/null && echo $days; done; true";
    let valid = program.says(&["ssh", "m1", valid])?;
    expect(
        valid.trim() == "89",
        format!("90 days after {after}: {valid}"),
    )
}
