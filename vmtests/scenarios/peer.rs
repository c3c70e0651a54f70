//! A recreated or added node works like its peers.

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::Program;
use crate::scenarios::expect;

const EXCLUDE_LB: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The kubelet flag has the same effect as `serverTLSBootstrap: true`.
fn cluster(control_plane: u8) -> String {
    format!(
        "\
apiVersion: regent/v1
name: omicron
hypervisor: {{ driver: lxc }}
controlPlane: {{ count: {control_plane} }}
workers: {{ count: 1 }}
kubeadm: {{ extraArgs: {{ kubelet: {{ rotate-server-certificates: \"true\" }} }} }}
"
    )
}

/// Annotations, a cordon and a removed label reach recreated and added nodes, and `kubectl logs` works there although kubelets need approved
/// serving certificates.
pub fn new_nodes_work_like_their_peers(_: &NodeImage) -> Seen {
    let program = Program::with(&cluster(1))?;
    program.down_after(edit_then_replace(&program))
}

fn edit_then_replace(program: &Program) -> Seen {
    let kubectl = |line: &str| {
        let args: Vec<_> = ["kubectl"].into_iter().chain(line.split(' ')).collect();
        program.says(&args)
    };
    let logs_work = |node: &str| -> Result {
        let pods = "get pods -n kube-system -l k8s-app=kube-proxy -o name --field-selector";
        let pod = kubectl(&format!("{pods} spec.nodeName={node},status.phase=Running"))?;
        let logs = kubectl(&format!("logs -n kube-system {}", pod.trim()))?;
        expect(!logs.is_empty(), format!("logs of kube-proxy on {node}"))
    };
    program.says(&["up"])?;
    logs_work("m1")?;

    kubectl("annotate node w1 example.com/owner=a flannel.alpha.coreos.com/public-ip=192.0.2.1")?;
    kubectl("cordon w1")?;
    program.says(&["replace", "w1"])?;
    let w1 = kubectl("get node w1 -o jsonpath={.spec.unschedulable},{.metadata.annotations}")?;
    let kept = w1.starts_with("true,") && w1.contains(r#""example.com/owner":"a""#);
    expect(kept, format!("w1 is cordoned and annotated: {w1}"))?;
    let stale = w1.contains("flannel") || w1.contains("regent/");
    expect(!stale, format!("no state of the old w1: {w1}"))?;
    logs_work("w1")?;

    kubectl(&format!("label node m1 {EXCLUDE_LB}-"))?;
    program.write(&cluster(2))?;
    for command in [&["up"][..], &["replace", "m2"]] {
        program.says(command)?;
        let labels = kubectl("get node m2 -o jsonpath={.metadata.labels}")?;
        expect(
            !labels.contains(EXCLUDE_LB),
            format!("after {command:?}: {labels}"),
        )?;
        let spec = kubectl("get node m2 -o jsonpath={.spec}")?;
        let default = spec.contains("control-plane") && !spec.contains("unschedulable");
        expect(
            default,
            format!("m2 has kubeadm's taint and no cordon: {spec}"),
        )?;
        logs_work("m2")?;
    }
    program.is_as_planned()?;
    Ok("w1 and m2 recreated, m2 added".to_owned())
}
