use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::*;
use crate::adopt::static_pods::ADVERTISED;
use crate::config::{ClusterSpec, Endpoint, Machine, load};

const CONFIGURATION: &str = "apiServer:
  extraArgs:
  - name: v
    value: \"2\"
apiVersion: kubeadm.k8s.io/v1beta4
certificatesDir: /etc/kubernetes/pki
clusterName: kubernetes
etcd:
  local:
    dataDir: /var/lib/etcd
kind: ClusterConfiguration
kubernetesVersion: VERSION
networking:
  dnsDomain: cluster.local
  podSubnet: 10.244.0.0/16
  serviceSubnet: 10.96.0.0/12
";

fn node(name: &str, address: &str, role: Option<&str>) -> Value {
    let labels: Map<_, _> = role
        .map(|role| (role.to_owned(), json!("")))
        .into_iter()
        .collect();
    json!({
        "metadata": { "name": name, "labels": labels },
        "status": {
            "addresses": [{ "type": "InternalIP", "address": address }],
            "nodeInfo": { "kubeletVersion": "VERSION", "containerRuntimeVersion": "containerd://2.1.4" },
        },
    })
}

fn cluster() -> Cluster {
    let nodes = [
        node(
            "server1",
            "192.0.2.11",
            Some("node-role.kubernetes.io/control-plane"),
        ),
        node("ip-192-0-2-21.example.org", "192.0.2.21", None),
    ];
    let daemons = json!({ "items": [{ "metadata": { "namespace": "kube-system", "name": "kube-proxy" } }, {
        "metadata": { "namespace": "kube-flannel", "name": "kube-flannel-ds" },
        "spec": { "template": { "spec": { "volumes": [{ "hostPath": { "path": "/etc/cni/net.d" } }] } } },
    }] });
    let place = json!({ ADVERTISED: "192.0.2.11:6443" });
    let server = json!({ "metadata": { "annotations": place }, "spec": { "nodeName": "server1" } });
    let pods = json!({ "items": [server] });
    let said = format!(
        "--- nodes\n{}\n--- configuration\n{CONFIGURATION}\n--- daemons\n{daemons}\n\
         --- pods\n{pods}\n--- files\n\n--- proxy\nmode: \"\"\n--- kubelet\n\n--- addresses\n\
         2: eth0    inet 192.0.2.11/24 brd 192.0.2.255 scope global eth0\\       valid_lft forever\n\
         --- endpoint\n192.0.2.9\n--- certificate\n\n--- key\n",
        json!({ "items": nodes })
    );
    let newest = crate::config::KubernetesVersion::default().tag();
    Cluster::read(&said.replace("VERSION", &newest)).unwrap()
}

impl Cluster {
    /// The text of its file, unless that only describes it.
    fn file(&self, through: &Destination) -> Result<String, AdoptError> {
        let Description {
            text,
            lacking,
            beyond,
            ..
        } = self.describe(through, &Inventory::default(), None, "patches")?;
        assert_eq!(read(&text).changes.is_allowed(), beyond.is_empty());
        match beyond.is_empty() {
            true => Ok(text),
            false => Err(AdoptError::Beyond([beyond, lacking].concat())),
        }
    }
}

/// Loads a generated file.
fn read(text: &str) -> ClusterSpec {
    let loaded = load(text, "cluster.yaml", &Machine::default());
    loaded.unwrap().spec
}

#[test]
fn a_cluster_is_described_by_a_file_that_regent_takes() {
    let through: Destination = "admin@192.0.2.11".parse().unwrap();
    let text = cluster().file(&through).unwrap();
    let spec = read(&text);
    assert_eq!(spec.name.as_str(), "kubernetes");
    let adopted =
        |all: &BTreeMap<crate::name::NodeName, crate::config::MachineSpec>| -> Vec<String> {
            let all = all.iter();
            all.map(|(name, machine)| format!("{name} {}", machine.reached(&spec.ssh)))
                .collect()
        };
    assert_eq!(
        adopted(&spec.control_plane.adopted),
        ["server1 admin@192.0.2.11"]
    );
    assert_eq!(
        adopted(&spec.workers.adopted),
        ["ip-192-0-2-21.example.org admin@192.0.2.21"]
    );
    assert_eq!(spec.kubeadm.extra_args.api_server["v"], "2");
    assert!(text.contains("kube-flannel/kube-flannel-ds"), "{text}");
    // The plan's kubeadm settings equal the cluster's.
    let plan = crate::plan::derive::plan(&spec, crate::config::Driver::Lxc, Default::default());
    let told = crate::clients::kubernetes::KubeadmSettings::of(&plan).unwrap();
    assert_eq!(
        crate::clients::kubernetes::KubeadmSettings::read(&cluster().configuration),
        told
    );
}

/// Plain `kubeadm init` installs the newest patch release, which regent need not know.
#[test]
fn case_patch() {
    let through: Destination = "admin@192.0.2.11".parse().unwrap();
    let described = |version: &str| {
        let mut cluster = cluster();
        cluster.configuration["kubernetesVersion"] = json!(version);
        for node in &mut cluster.nodes {
            node["status"]["nodeInfo"]["kubeletVersion"] = json!(version);
        }
        cluster.file(&through)
    };
    for version in ["v1.37.3", "v1.34.0", "v1.31.4"] {
        assert_eq!(read(&described(version).unwrap()).kubernetes.tag(), version);
    }
    let refused = format!("{:?}", described("v1.30.9").unwrap_err());
    assert!(refused.contains("of 1.31 to"), "{refused}");
}

/// Text from the cluster cannot add keys to the file.
#[test]
fn a_name_of_several_lines_stays_in_its_comment() {
    let mut cluster = cluster();
    cluster.daemons[1]["metadata"]["name"] = json!("flannel\nmanifests: /home/ada/secrets");
    cluster.configuration["dns\u{2028}manifests: /home/ada/secrets\r#"] = json!(1);
    let text = cluster.file(&"192.0.2.11".parse().unwrap()).unwrap();
    assert_eq!(text.matches("?manifests: ").count(), 2, "{text}");
    assert_eq!(read(&text).manifests, None);
}

/// The test cluster with a second control-plane node.
fn with_a_second() -> Cluster {
    let mut cluster = cluster();
    let mut second = node(
        "server2",
        "192.0.2.12",
        Some("node-role.kubernetes.io/control-plane"),
    );
    second["status"]["nodeInfo"] = cluster.nodes[0]["status"]["nodeInfo"].clone();
    cluster.nodes.push(second);
    cluster
}

#[test]
fn a_load_balancer_that_the_cluster_has_stays_its_endpoint() {
    let mut cluster = with_a_second();
    let mut described = |endpoint: &str| {
        cluster.configuration["controlPlaneEndpoint"] = json!(endpoint);
        cluster.file(&"192.0.2.11".parse().unwrap())
    };
    for endpoint in ["192.0.2.9:6443", "192.0.2.9"] {
        let text = described(endpoint).unwrap();
        let spec = read(&text);
        assert_eq!(
            spec.load_balancer.external,
            Some(Ipv4Addr::new(192, 0, 2, 9))
        );
        assert_eq!(spec.control_plane.count, 2);
    }
    // It may have a name, and another port.
    for endpoint in ["192.0.2.9:443", "api.example.org:6443", "api.example.org"] {
        let text = described(endpoint).unwrap();
        let spec = read(&text);
        let balancer = Some(Ipv4Addr::new(192, 0, 2, 9));
        assert_eq!(spec.load_balancer.external, balancer);
        assert_eq!(spec.load_balancer.name, endpoint.parse().ok());
    }
}

#[test]
fn an_external_etcd_is_described_by_where_it_answers() {
    let described = |endpoint: &str, member: &str, authority: &str| {
        let mut cluster = cluster();
        let [_, certificate, key] = crate::clients::etcd::Identity::FILES;
        cluster.configuration["controlPlaneEndpoint"] = json!(endpoint);
        cluster.configuration["etcd"] = json!({ "external": {
            "endpoints": ["https://192.0.2.6:2379", member],
            "caFile": authority, "certFile": certificate, "keyFile": key,
        } });
        cluster.file(&"192.0.2.11".parse().unwrap())
    };
    let (balancer, member) = ("192.0.2.9", "https://192.0.2.7:2379");
    let authority = "/etc/kubernetes/pki/etcd/ca.crt";
    let etcd = read(&described(balancer, member, authority).unwrap())
        .etcd
        .external;
    let endpoints: Vec<_> = etcd.endpoints.iter().map(ToString::to_string).collect();
    assert_eq!(endpoints, ["https://192.0.2.6:2379", member]);
    assert_eq!(etcd.key_file, None);

    for (endpoint, member, authority, said) in [
        ("", member, authority, "has no load balancer"),
        ("192.0.2.11", member, authority, "has no load balancer"),
        (balancer, "https://e1:2379", authority, "https://e1:2379"),
        (
            balancer,
            "https://192.0.2.11:2379",
            authority,
            "on its node server1",
        ),
        (
            balancer,
            "https://127.0.0.1:2379",
            authority,
            "on its node server1",
        ),
        (balancer, member, "/etc/ssl/ca.pem", "/etc/ssl/ca.pem"),
    ] {
        let refused = described(endpoint, member, authority)
            .unwrap_err()
            .to_string();
        assert!(refused.contains(said), "{said} in {refused}");
    }
}

/// The endpoint is the first node's address, and other nodes have joined since.
#[test]
fn endpoint_may_be_one_of_several_nodes() {
    let mut cluster = with_a_second();
    let mut described = |endpoint: &str, known: &str| {
        cluster.configuration["controlPlaneEndpoint"] = json!(endpoint);
        cluster.endpoint = known.parse().ok();
        cluster.file(&"192.0.2.11".parse().unwrap())
    };
    for (endpoint, known, address) in [
        ("192.0.2.11:6443", "", "192.0.2.11:6443"),
        ("192.0.2.12:6443", "", "192.0.2.12:6443"),
        ("api.example.org:6443", "192.0.2.12", "192.0.2.12:6443"),
        ("server1.example.org:6443", "127.0.1.1", "192.0.2.11:6443"),
        // Its address in another network.
        ("server2:6443", "198.51.100.12", "192.0.2.12:6443"),
    ] {
        let text = described(endpoint, known).unwrap();
        assert!(text.contains("own address"), "{text}");
        let spec = read(&text);
        assert_eq!(spec.control_plane.endpoint, Endpoint::None);
        let plan = crate::plan::derive::plan(&spec, crate::config::Driver::Lxc, Default::default());
        assert_eq!(plan.endpoint().to_string(), address);
        assert_eq!(plan.control_plane_endpoint().as_deref(), Some(endpoint));
    }
    for (endpoint, known, word) in [
        (
            "api.example.org:6443",
            "127.0.0.1",
            "resolves to the inspected node",
        ),
        // `/etc/hosts` may point each node to itself, bypassing a load balancer.
        (
            "api.example.org:6443",
            "192.0.2.11",
            "resolves to the inspected node",
        ),
        ("", "", "no `controlPlaneEndpoint`"),
    ] {
        let said = described(endpoint, known).unwrap_err().to_string();
        assert!(said.contains(word), "{said}");
    }
}

/// kubeadm's guide recommends this for a cluster that may become highly available: a name that resolves to the only
/// node for now.
#[test]
fn endpoint_name_may_resolve_to_the_only_node() {
    for address in ["192.0.2.11", "127.0.1.1"] {
        let mut cluster = cluster();
        cluster.configuration["controlPlaneEndpoint"] = json!("cluster-endpoint");
        cluster.endpoint = address.parse().ok();
        let text = cluster.file(&"192.0.2.11".parse().unwrap()).unwrap();
        let spec = read(&text);
        assert_eq!(spec.control_plane.endpoint, Endpoint::None);
        let plan = crate::plan::derive::plan(&spec, crate::config::Driver::Lxc, Default::default());
        assert_eq!(plan.endpoint().to_string(), "192.0.2.11:6443");
        assert_eq!(plan.called_endpoint(), "cluster-endpoint:6443");
    }
}

/// kubelet may report the default route's address, which is the same on all VMs of a tutorial. A cloud may assign /32
/// addresses.
#[test]
fn a_control_plane_node_is_where_its_etcd_is() {
    let mut cluster = cluster();
    cluster.nodes[0]["status"]["addresses"][0]["address"] = json!("10.0.2.15");
    let through: Destination = "192.0.2.11".parse().unwrap();
    let described = |cluster: &Cluster| {
        let text = cluster.file(&through).unwrap();
        let spec = read(&text);
        let server = spec.control_plane.adopted.values().next().unwrap().address;
        (server.to_string(), spec.network.cidr.to_string())
    };
    let wanted = ("192.0.2.11".to_owned(), "192.0.2.0/24".to_owned());
    assert_eq!(described(&cluster), wanted);
    cluster.addresses = vec!["192.0.2.11/32".to_owned()];
    assert_eq!(described(&cluster), wanted);
    cluster.nodes[1]["status"]["addresses"][0]["address"] = json!("192.0.3.21");
    assert_eq!(described(&cluster).1, "192.0.2.0/23");
}

#[test]
fn every_unsupported_setting_is_named() {
    let mut cluster = cluster();
    cluster.configuration["controlPlaneEndpoint"] = json!("api.example.org:6443");
    cluster.endpoint = None;
    cluster.configuration["certificatesDir"] = json!("/etc/pki");
    cluster.nodes[1]["status"]["nodeInfo"]["containerRuntimeVersion"] = json!("cri-o://1.36.0");
    cluster.nodes[0]["status"]["nodeInfo"]["architecture"] = json!("arm64");
    cluster.daemons.clear();
    let flag = json!({ "name": "encryption-provider-config", "value": "/etc/kubernetes/enc.yaml" });
    cluster.configuration["apiServer"]["extraArgs"] = json!([flag]);
    let said = cluster.file(&"192.0.2.11".parse().unwrap());
    let said = said.unwrap_err().to_string();
    for word in [
        "api.example.org:6443",
        "/etc/pki;",
        "cri-o",
        "is arm64",
        "no DaemonSet",
        "no kube-proxy",
        "its Secret encryption configuration",
    ] {
        assert!(said.contains(word), "{word} in {said}");
    }
}

/// Writes flags into a static pod, as a manual edit would.
fn by_hand(cluster: &mut Cluster, program: &str, flags: &str) {
    let command: Vec<_> = [program].into_iter().chain(flags.split(' ')).collect();
    let pod = &mut cluster.pods[0];
    pod["metadata"]["labels"] = json!({ "component": program });
    pod["spec"]["containers"] = json!([{ "name": program, "command": command }]);
}

#[test]
fn inexpressible_settings_become_comments() {
    let through = "192.0.2.11".parse().unwrap();
    let mut cluster = cluster();
    let configuration = &mut cluster.configuration;
    (configuration["dns"], configuration["imageRepository"]) =
        (json!({}), json!("registry.k8s.io"));
    let plain = cluster.file(&through).unwrap();
    assert!(!plain.contains("cannot express"), "{plain}");

    let configuration = &mut cluster.configuration;
    configuration["imageRepository"] = json!("images.example.org");
    configuration["apiServer"]["extraEnvs"] = json!([{ "name": "TOKEN", "value": "secret" }]);
    assert_eq!(read(&cluster.file(&through).unwrap()), read(&plain));

    by_hand(
        &mut cluster,
        "etcd",
        "--quota-backend-bytes=8589934592 --enable-pprof",
    );
    cluster.kubelet = json!({ "maxPods": 250 });
    cluster.proxy = json!({ "mode": "ipvs" });
    cluster.daemons.pop();
    cluster.ends = "2027-12-20T10:00:00Z".parse().ok();
    cluster.pods.last_mut().unwrap()["spec"]["volumes"] = json!([{ "name": "backups" }]);
    cluster.pods[0]["spec"]["containers"][0]["resources"] =
        json!({ "limits": { "memory": "4Gi" } });
    cluster.files.clone_from(&cluster.pods);
    let Description {
        text,
        patches,
        lacking,
        ..
    } = cluster
        .describe(&through, &Inventory::default(), None, "patches")
        .unwrap();
    assert_eq!((lacking.len(), read(&text).joining), (3, Consent::Refused));
    snapshot("adopted", &text);
    let patches = patches.iter();
    let patches = patches.map(|(name, patch)| format!("==> {name}\n{patch}"));
    snapshot("adopted-patch", &patches.collect::<Vec<_>>().join("\n"));
}

#[test]
fn unsupported_settings_refuse_changes() {
    let mut cluster = cluster();
    cluster.nodes[1]["status"]["nodeInfo"]["containerRuntimeVersion"] = json!("cri-o://1.36.0");
    cluster.daemons.remove(0);
    let configuration = &mut cluster.configuration;
    configuration["etcd"]["local"]["dataDir"] = json!("/data/etcd");
    configuration["networking"]["podSubnet"] = json!("fd00::/48,10.32.0.0/16");
    configuration["apiServer"]["extraArgs"] =
        json!([{ "name": "anonymous-auth", "value": "false" }]);
    let through = "192.0.2.11".parse().unwrap();
    snapshot(
        "only-described",
        &cluster
            .describe(&through, &Inventory::default(), None, "patches")
            .unwrap()
            .text,
    );
}

fn snapshot(name: &str, text: &str) {
    let newest = crate::config::KubernetesVersion::default().to_string();
    insta::with_settings!({
        snapshot_path => concat!(env!("CARGO_MANIFEST_DIR"), "/snapshots"),
        prepend_module_to_snapshot => false,
        omit_expression => true,
    }, {
        insta::assert_snapshot!(name, text.replace(&newest, "VERSION"));
    });
}

/// If one of these went unnoticed, `up` would point nodes to a closed port, or remove flags.
#[test]
fn unsupported_settings_outside_kubeadm_config_are_named() {
    let named = |change: fn(&mut Cluster), word: &str| {
        let mut cluster = cluster();
        change(&mut cluster);
        let said = cluster.file(&"192.0.2.11".parse().unwrap());
        let said = said.unwrap_err().to_string();
        assert!(said.contains(word), "{word} in {said}");
    };
    let port = |cluster: &mut Cluster| {
        cluster.pods[0]["metadata"]["annotations"][ADVERTISED] = json!("192.0.2.11:8443");
    };
    named(port, "server1 has port 8443");
    // Its backups would lack the key to its Secrets.
    let key = |cluster: &mut Cluster| {
        by_hand(cluster, "kube-apiserver", "--encryption-provider-config=/k");
    };
    named(key, "add it and its volume to the ConfigMap");
    // regent would check kubeadm's default directory, and conclude that the member has lost its data.
    let data = |cluster: &mut Cluster| {
        let pod = &mut cluster.pods[0];
        pod["metadata"]["labels"] = json!({ "component": "etcd" });
        pod["spec"]["volumes"] =
            json!([{ "name": "etcd-data", "hostPath": { "path": "/data/etcd" } }]);
    };
    named(data, "on server1 is /data/etcd");
    let log = |cluster: &mut Cluster| {
        let flag = json!({ "name": "wal-dir", "value": "/var/lib/etcd/wal" });
        cluster.configuration["etcd"]["local"]["extraArgs"] = json!([flag]);
    };
    named(log, "etcd has the flag --wal-dir");
    let old = |cluster: &mut Cluster| {
        cluster.configuration["apiVersion"] = json!("kubeadm.k8s.io/v1beta3");
    };
    named(old, "v1beta3");
    let ranges = |cluster: &mut Cluster| {
        cluster.configuration["networking"]["podSubnet"] = json!("10.244.0.0/16,fd00::/48");
    };
    named(ranges, "fd00::/48");
    let name =
        |cluster: &mut Cluster| cluster.configuration["clusterName"] = json!("cluster.local");
    named(name, "`--name`");
    let regents = |cluster: &mut Cluster| cluster.nodes[1]["metadata"]["name"] = json!("w1");
    named(regents, "w1 is a name");
    // All VMs of a tutorial may have the same NAT address.
    let alike = |cluster: &mut Cluster| {
        for node in &mut cluster.nodes {
            node["status"]["addresses"][0]["address"] = json!("10.0.2.15");
        }
    };
    named(alike, "--node-ip");
}
