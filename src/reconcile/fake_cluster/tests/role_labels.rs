//! Labels that a kubelet may not set on its own Node.

use regent_model::plan::render::kubeadm::{InitSecrets, init};

use super::on_threads;
use crate::fake_cluster::bench::Bench;
use crate::{Action, steps};

const ROLE: &str = "node-role.kubernetes.io/worker";

/// A kubelet exits if `--node-labels` has such a label.
#[test]
fn a_role_label_is_set_through_the_api_on_new_and_recreated_nodes() {
    on_threads(async || {
        let bench = Bench::of(|spec| {
            (spec.control_plane.count, spec.workers.count) = (1, 1);
            let labels = [(ROLE, ""), ("disk", "ssd")];
            spec.workers.labels = labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        });
        let plan = &bench.truth.plan;
        let worker = plan.workers().next().unwrap();
        let config = init(plan, worker, &InitSecrets::placeholder()).unwrap();
        assert!(config.contains("disk=ssd"), "{config}");
        assert!(!config.contains(ROLE), "{config}");
        assert!(steps(plan).contains(&Action::Label(worker.name.clone())));

        let role = || bench.truth.object("/api/v1/nodes/w1")["metadata"]["labels"][ROLE].clone();
        bench.up().await.unwrap();
        assert_eq!(role(), "");
        bench.steps();
        bench.replace("w1").await.unwrap();
        assert!(bench.steps().contains("labels"));
        assert_eq!(role(), "");
    });
}
