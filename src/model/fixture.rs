//! Specs and plans for the tests of this crate and those above it.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::config::{ClusterSpec, Driver, Endpoint, MachineSpec, PodNetwork, Tuning};
use crate::plan::derive::{self, ReferencedFiles};
use crate::plan::{EtcdClient, Plan};

/// Returns the default spec with these numbers of nodes. It has `tuning: fast`, so that it can be a new cluster on
/// servers too, and one load balancer.
pub fn spec(control_plane: u8, workers: u8) -> ClusterSpec {
    let mut spec = ClusterSpec::new("demo".parse().unwrap());
    (spec.load_balancer.tuning, spec.load_balancer.count) = (Tuning::Fast, 1);
    spec.control_plane.count = control_plane;
    spec.workers.count = workers;
    spec
}

/// Returns the plan of [`spec`] with the default numbers of nodes, and one change.
pub fn planned(change: impl FnOnce(&mut ClusterSpec)) -> Plan {
    let mut spec = spec(3, 2);
    change(&mut spec);
    derive::plan(&spec, Driver::Lxc, ReferencedFiles::default())
}

/// Returns the plan of one adopted server without an endpoint, with one change.
pub fn adopted_server(change: impl FnOnce(&mut ClusterSpec)) -> Plan {
    planned(|spec| {
        let own = &mut spec.control_plane;
        own.adopted = [("server1".parse().unwrap(), "192.0.2.11".parse().unwrap())].into();
        (own.count, own.endpoint) = (1, Endpoint::None);
        spec.workers.count = 0;
        change(spec);
    })
}

/// Gives a cluster another port and other directories.
pub fn unusual(spec: &mut ClusterSpec) {
    spec.kubeadm.bind_port = 8443;
    spec.kubeadm.certificates_dir = "/etc/cluster/keys".into();
    spec.kubeadm.etcd_data_dir = "/var/lib/cluster-data".into();
}

/// Adds two adopted nodes.
pub fn adopted(spec: &mut ClusterSpec) {
    let machine = |address: &str| address.parse::<MachineSpec>().unwrap();
    let named = |name: &str, address| [(name.parse().unwrap(), machine(address))].into();
    spec.network.cidr = "192.0.2.0/24".parse().unwrap();
    spec.network.cni = PodNetwork::None;
    spec.control_plane.endpoint = Endpoint::None;
    spec.control_plane.count = 1;
    spec.control_plane.adopted = named("server1", "192.0.2.11");
    spec.workers.count = 1;
    spec.workers.adopted = named("ip-192-0-2-1.example.org", "192.0.2.1");
    spec.load_balancer.tuning = Tuning::KubeadmDocs;
    let flags = [
        ("v", "2"),
        ("audit-policy-file", "/etc/kubernetes/audit.yaml"),
    ];
    let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned()));
    spec.kubeadm.extra_args.api_server = flags.into();
}

/// Referenced files with only an etcd client certificate, given by its SHA-256.
pub fn etcd_client(certificate: &str) -> ReferencedFiles {
    ReferencedFiles {
        etcd_client: Some(EtcdClient {
            certificate: certificate.to_owned(),
            files: None,
        }),
        ..ReferencedFiles::default()
    }
}
