//! The objects that `kubeadm init` creates, and the control plane endpoint in them.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::api::Api;
use kube::config::Kubeconfig;
use regent_model::config::{Endpoint, yaml};
use regent_model::plan::Plan;
use regent_model::url;
use serde_json::json;

use super::addons::patched;
use super::kubeconfig::{parse, plain};
use super::{KubeadmSettings, Kubernetes, KubernetesError, SYSTEM, configuration, failed};

/// The state of the objects that `kubeadm init` creates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Founded {
    /// The missing objects, for example after an interrupted `init`.
    pub missing: Vec<String>,
    /// The endpoint in the existing objects.
    pub endpoint: Named,
    /// The settings in kubeadm's configuration.
    pub told: Option<KubeadmSettings>,
    /// The images of CoreDNS and kube-proxy, by the names of their containers.
    pub addons: BTreeMap<String, String>,
}

impl Founded {
    /// The phases of `kubeadm init` whose objects all exist, and that would only overwrite a user's edits. Empty if
    /// kubeadm's last object is missing, because an interrupted `init` may have left a phase half done.
    pub fn completed_phases(&self) -> Vec<&'static str> {
        const PHASES: [(&str, &str); 4] = [
            ("upload-config/kubeadm", "kubeadm-config"),
            ("upload-config/kubelet", "kubelet-config"),
            ("addon/coredns", "dns"),
            ("addon/kube-proxy", PROXY),
        ];
        let lacks = |object: &str| self.missing.iter().any(|missing| missing.contains(object));
        let phases = PHASES.into_iter();
        let phases = phases.filter(|(_, makes)| !lacks("DaemonSet") && !lacks(makes));
        phases.map(|(phase, _)| phase).collect()
    }
}

/// The control plane endpoint, as kubeadm's objects name it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Named {
    /// `controlPlaneEndpoint` of kubeadm's configuration, `ADDRESS:6443`. Without one kubeadm joins no further
    /// control-plane node.
    pub configuration: Option<String>,
    /// The server of `cluster-info`, which a node that joins takes into its kubelet's kubeconfig.
    pub discovery: Option<String>,
    /// kube-proxy's server.
    pub proxy: Option<String>,
}

impl Named {
    /// The values for a plan.
    pub fn of(plan: &Plan) -> Self {
        let server = Some(server(plan));
        Self {
            configuration: plan.control_plane_endpoint(),
            discovery: server.clone(),
            proxy: server,
        }
    }

    /// True if the values match a plan. A plan without an endpoint also accepts its only API server as
    /// `controlPlaneEndpoint`. kube-proxy may be absent, and an owner's [local proxies](is_loopback) stay in use.
    pub fn fits(&self, plan: &Plan) -> bool {
        let planned = Self::of(plan);
        let is_local = |named: &Option<String>| {
            plan.may_be_adopted() && named.as_deref().is_some_and(is_loopback)
        };
        let is_as_found = |named| plan.endpoint == Endpoint::None && is_local(named);
        let is_needless =
            planned.configuration.is_none() && self.configuration == Some(plan.called_endpoint());
        let configuration = self.configuration == planned.configuration
            || is_needless
            || is_as_found(&self.configuration);
        let discovery = self.discovery == planned.discovery || is_as_found(&self.discovery);
        let proxy = self.proxy == planned.proxy || self.proxy.is_none() || is_local(&self.proxy);
        configuration && discovery && proxy
    }
}

/// Whether a server, as a URL or `HOST[:PORT]`, is on the client's own node: its API server, or a proxy in front of all
/// API servers, as Kubespray runs on workers.
pub fn is_loopback(server: &str) -> bool {
    url::parse_server(server).is_some_and(|server| {
        let host = url::host(&server);
        host == "localhost"
            || host
                .parse()
                .is_ok_and(|address: std::net::IpAddr| address.is_loopback())
    })
}

/// The server URL in the kubeconfigs of a plan's nodes.
pub fn server(plan: &Plan) -> String {
    format!("https://{}", plan.called_endpoint())
}

/// Adapts a node's kubeconfig for use on other machines. An endpoint name or a loopback address is replaced by the
/// endpoint's address, because it may work only on the nodes. Settings that run a program, read a file or skip TLS verification are removed.
///
/// # Errors
/// When the text is not a kubeconfig.
pub fn kubeconfig_with_endpoint_address(kubeconfig: &str, plan: &Plan) -> Result<String, String> {
    let mut file = parse(kubeconfig).map_err(|error| error.to_string())?;
    let clusters = file.clusters.iter().filter_map(|it| it.cluster.as_ref());
    let mut servers = clusters.filter_map(|it| it.server.as_deref());
    if plan.called_host().is_some() || servers.any(is_loopback) {
        lead(&mut file, plan.endpoint(), plan.called_host());
    }
    let file = plain(&file).map_err(|error| error.to_string())?;
    yaml::to_string(&file).map_err(|error| error.to_string())
}

/// Points a kubeconfig to a server. Its certificate must have `name`, or else the server's address.
pub(super) fn lead(file: &mut Kubeconfig, server: SocketAddrV4, name: Option<&str>) {
    let clusters = file.clusters.iter_mut();
    for cluster in clusters.filter_map(|named| named.cluster.as_mut()) {
        cluster.server = Some(format!("https://{server}"));
        cluster.tls_server_name = name.map(str::to_owned);
    }
}

const PROXY: &str = "kube-proxy";
const DISCOVERY: &str = "cluster-info";

impl Kubernetes {
    /// Reads the objects that `kubeadm init` creates.
    pub async fn init_objects(&self) -> Result<Founded, KubernetesError> {
        let maps = |namespace| self.api::<ConfigMap>(namespace);
        let error = failed("return kubeadm's objects");
        let deployments: Api<Deployment> = self.api(SYSTEM);
        let daemons: Api<DaemonSet> = self.api(SYSTEM);
        let services: Api<Service> = self.api(SYSTEM);
        let (system, public) = (maps(SYSTEM), maps("kube-public"));
        // On two connections, not eight.
        let own = async {
            Ok::<_, kube::Error>((
                system.get_opt(configuration::MAP).await?,
                system.get_opt("kubelet-config").await?,
                public.get_opt(DISCOVERY).await?,
                system.get_opt(PROXY).await?,
            ))
        };
        let addons = async {
            Ok((
                deployments.get_opt("coredns").await?,
                system.get_opt("coredns").await?,
                services.get_opt("kube-dns").await?,
                daemons.get_opt(PROXY).await?,
            ))
        };
        let ((config, kubelet, info, proxy_config), (dns, dns_config, dns_service, proxy)) =
            futures::try_join!(own, addons).map_err(error)?;
        let there = [
            ("ConfigMap kube-system/kubeadm-config", config.is_some()),
            ("ConfigMap kube-system/kubelet-config", kubelet.is_some()),
            ("ConfigMap kube-public/cluster-info", info.is_some()),
            ("Deployment kube-system/coredns", dns.is_some()),
            ("ConfigMap kube-system/coredns", dns_config.is_some()),
            ("Service kube-system/kube-dns", dns_service.is_some()),
            ("DaemonSet kube-system/kube-proxy", proxy.is_some()),
            ("ConfigMap kube-system/kube-proxy", proxy_config.is_some()),
        ];
        let missing = there.into_iter().filter(|(_, there)| !there);
        let kubeadms = config
            .as_ref()
            .and_then(|map| configuration::parsed(value(map, configuration::KEY)?));
        let pods = [
            dns.and_then(|dns| dns.spec?.template.spec),
            proxy.and_then(|proxy| proxy.spec?.template.spec),
        ];
        let containers = pods.into_iter().flatten().flat_map(|pod| pod.containers);
        let discovery = info.and_then(|map| named_in(value(&map, "kubeconfig")?));
        let endpoint = |kubeadms| configuration::endpoint(kubeadms, discovery.as_deref());
        let configuration = kubeadms.as_ref().and_then(endpoint);
        Ok(Founded {
            missing: missing.map(|(what, _)| what.to_owned()).collect(),
            endpoint: Named {
                configuration,
                discovery,
                proxy: proxy_config.and_then(|map| named_in(value(&map, "kubeconfig.conf")?)),
            },
            told: kubeadms.as_ref().map(KubeadmSettings::read),
            addons: containers
                .filter_map(|container| Some((container.name, container.image?)))
                .collect(),
        })
    }

    /// Points kube-proxy and joining nodes to `server`. The DaemonSet replaces the running kube-proxy pods node by
    /// node.
    pub async fn point_to(&self, server: &str) -> Result<(), KubernetesError> {
        let to = |text: &str| {
            let named = named_in(text)?;
            Some(text.replace(&format!("server: {named}"), &format!("server: {server}")))
        };
        self.rewrite(SYSTEM, PROXY, "kubeconfig.conf", to).await?;
        // kube-proxy reads its kubeconfig only at startup.
        let annotation = json!({ "metadata": { "annotations": { "regent/endpoint": server } } });
        let template = json!({ "spec": { "template": annotation } });
        let proxy = self.api::<DaemonSet>(SYSTEM).get_opt(PROXY).await;
        if proxy.map_err(failed("return a DaemonSet"))?.is_some() {
            self.patch_daemons(PROXY, template).await?;
        }
        self.rewrite("kube-public", DISCOVERY, "kubeconfig", to)
            .await
    }

    /// Writes this CA certificate (PEM) into `cluster-info`, so that joining nodes trust it.
    pub async fn publish_ca(&self, ca: &[u8]) -> Result<(), KubernetesError> {
        const TRUSTED: &str = "certificate-authority-data: ";
        let ca = STANDARD.encode(ca);
        let to = |text: &str| {
            let (before, after) = text.split_once(TRUSTED)?;
            let (_, rest) = after.split_once('\n')?;
            Some(format!("{before}{TRUSTED}{ca}\n{rest}"))
        };
        self.rewrite("kube-public", DISCOVERY, "kubeconfig", to)
            .await
    }

    /// Rewrites one value of a ConfigMap, if it exists and `to` changes it.
    async fn rewrite(
        &self,
        namespace: &str,
        name: &str,
        key: &str,
        to: impl Fn(&str) -> Option<String>,
    ) -> Result<(), KubernetesError> {
        let Some(text) = self.config_value(namespace, name, key).await? else {
            return Ok(());
        };
        let Some(text) = to(&text).filter(|to| *to != text) else {
            return Ok(());
        };
        let patch = json!({ "data": { key: text } });
        patched::<ConfigMap>(self.api(namespace), name, patch, "update a ConfigMap").await?;
        Ok(())
    }
}

fn value<'a>(map: &'a ConfigMap, key: &str) -> Option<&'a str> {
    map.data.as_ref()?.get(key).map(String::as_str)
}

/// The server of a kubeconfig's first cluster.
fn named_in(kubeconfig: &str) -> Option<String> {
    let file = Kubeconfig::from_yaml(kubeconfig).ok()?;
    file.clusters.into_iter().next()?.cluster?.server
}

#[cfg(test)]
mod tests {
    use regent_testing::assert_contains;
    use regent_testing::authority::Authority;

    use super::*;

    #[test]
    fn an_only_api_server_may_be_named_as_the_endpoint() {
        let plan = regent_model::fixture::planned(|spec| {
            (spec.control_plane.count, spec.control_plane.endpoint) = (1, Endpoint::None);
        });
        let named = |configuration: Option<&str>| Named {
            configuration: configuration.map(str::to_owned),
            ..Named::of(&plan)
        };
        assert!(named(None).fits(&plan));
        assert!(named(Some("198.18.0.21:6443")).fits(&plan));
        assert!(!named(Some("198.18.0.10:6443")).fits(&plan));
    }

    /// Without `controlPlaneEndpoint`, kubeadm joins no control-plane node.
    #[test]
    fn several_api_servers_need_a_control_plane_endpoint() {
        let plan = regent_model::fixture::planned(|spec| {
            spec.control_plane.endpoint = Endpoint::None;
        });
        let named = Named::of(&plan);
        assert_eq!(named.configuration.as_deref(), Some("198.18.0.21:6443"));
        assert!(named.fits(&plan));
        let without = Named {
            configuration: None,
            ..named
        };
        assert!(!without.fits(&plan));
    }

    /// Only the server changes, from the endpoint's name to its address.
    #[test]
    fn admin_kubeconfig_uses_the_endpoint_address() {
        let authority = Authority::new();
        let kubeconfig =
            authority.kubeconfig("api.example.org:8443", &authority.leaf(Vec::new(), None));
        let mut plan = regent_model::fixture::planned(|_| {});
        let read = |text: &str| serde_json::to_value(parse(text).unwrap()).unwrap();
        let same = kubeconfig_with_endpoint_address(&kubeconfig, &plan).unwrap();
        assert_eq!(read(&same), read(&kubeconfig));
        plan.network.endpoint_called = "api.example.org:8443".parse().ok();
        assert_eq!(server(&plan), "https://api.example.org:8443");
        let after = kubeconfig_with_endpoint_address(&kubeconfig, &plan).unwrap();
        let mut before = parse(&kubeconfig).unwrap();
        lead(
            &mut before,
            "198.18.0.10:8443".parse().unwrap(),
            Some("api.example.org"),
        );
        assert_eq!(read(&after), serde_json::to_value(before).unwrap());
        assert_contains(&after, "server: https://198.18.0.10:8443");
        // The key comes last, so that a truncated file lacks it.
        let last = after.lines().last().unwrap().trim_start();
        assert!(last.starts_with("client-key-data: "), "{last}");
    }

    /// A compromised control-plane node must not make `regent up` run a program as root on this machine.
    #[test]
    fn node_kubeconfig_cannot_run_programs_or_read_files() {
        let text = include_str!("fixtures/hostile-kubeconfig.yaml");
        let plan = regent_model::fixture::planned(|_| {});
        let kept = kubeconfig_with_endpoint_address(text, &plan).unwrap();
        assert!(kept.contains("Y2E=") && kept.contains("Y3J0") && kept.contains("a2V5"));
        let found = ["/etc/x", "http://x", "insecure", "exec", "auth-provider"];
        assert!(found.iter().all(|word| !kept.contains(word)), "{kept}");
        kubeconfig_with_endpoint_address("clusters: [", &plan).unwrap_err();
    }

    /// Recreating a deleted DNS Service must keep the user's edits to kube-proxy's configuration.
    #[test]
    fn only_missing_objects_are_recreated() {
        let needless = |missing: &[&str]| {
            let missing = missing.iter().copied().map(str::to_owned).collect();
            let founded = Founded {
                missing,
                ..Founded::default()
            };
            founded.completed_phases()
        };
        let others = [
            "upload-config/kubeadm",
            "upload-config/kubelet",
            "addon/kube-proxy",
        ];
        for dns in [
            "Deployment kube-system/coredns",
            "ConfigMap kube-system/coredns",
            "Service kube-system/kube-dns",
        ] {
            assert_eq!(needless(&[dns]), others);
        }
        let proxy = "ConfigMap kube-system/kube-proxy";
        assert_eq!(
            needless(&[proxy, "ConfigMap kube-system/kubelet-config"]),
            ["upload-config/kubeadm", "addon/coredns"]
        );
        // The state after an interrupted `init`.
        assert_eq!(
            needless(&[proxy, "DaemonSet kube-system/kube-proxy"]),
            [""; 0]
        );
    }

    #[test]
    fn an_endpoint_is_read_as_kubeadm_writes_it() {
        let read = |text| configuration::endpoint(&configuration::parsed(text)?, None);
        let with = "clusterName: demo\ncontrolPlaneEndpoint: 198.18.0.11:6443\ndns: {}\n";
        assert_eq!(read(with).as_deref(), Some("198.18.0.11:6443"));
        let quoted = "controlPlaneEndpoint: \"api.example.com:6443\"\n";
        assert_eq!(read(quoted).as_deref(), Some("api.example.com:6443"));
        let plain = "controlPlaneEndpoint: api.example.com\n";
        assert_eq!(read(plain).as_deref(), Some("api.example.com:6443"));
        let (plain, server) = (
            configuration::parsed(plain).unwrap(),
            "https://api.example.com:8443",
        );
        let completed = configuration::endpoint(&plain, Some(server));
        assert_eq!(completed.as_deref(), Some("api.example.com:8443"));
        for without in [
            "clusterName: demo\n",
            "controlPlaneEndpoint: \"\"\n",
            "controlPlaneEndpoint:\n",
            "dns:\n  controlPlaneEndpoint: x\n",
            "",
        ] {
            assert_eq!(read(without), None, "{without}");
        }
        let kubeconfig = "apiVersion: v1\nkind: Config\nclusters:\n- name: \"\"\n  cluster:\n    server: https://198.18.0.21:6443\n";
        assert_eq!(
            named_in(kubeconfig).as_deref(),
            Some("https://198.18.0.21:6443")
        );
        assert_eq!(named_in("clusters: ["), None);
    }
}
