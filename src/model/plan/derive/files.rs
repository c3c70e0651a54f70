//! The generated files of each node.

use crate::plan::render::network::{MASQUERADE, PodRoutes, ROUTES};
use crate::plan::{NodePlan, NodeRole, PATCHES, Plan, PlannedFile, image_cache, render};

/// The texts that list every node. They are rendered once per plan.
pub(super) struct Listings<'a> {
    hosts: String,
    lab_routes: PodRoutes<'a>,
    server_routes: PodRoutes<'a>,
}

impl<'a> Listings<'a> {
    pub(super) fn of(plan: &'a Plan) -> Self {
        Self {
            hosts: render::network::hosts(plan),
            lab_routes: PodRoutes::for_networkd(plan),
            server_routes: PodRoutes::for_shell(plan),
        }
    }
}

/// Returns the files that `up` writes on a node, sorted by path. A host node keeps its server's names, resolver and
/// containerd settings.
pub(super) fn node_files(
    plan: &Plan,
    node: &NodePlan,
    listings: &Listings<'_>,
) -> Vec<PlannedFile> {
    let mut files = Vec::from_iter(render::haproxy::script(plan, node));
    if plan.gives_proxy_to(node) {
        files.extend(render::node_proxy::files(plan, node));
    }
    if plan.lets_step_aside(node) {
        files.extend(render::step_aside::files(plan, node));
    }
    if render::renewal::runs_on(plan, node) {
        files.extend(render::renewal::files(plan, node));
    }
    if node.kind().is_installed_by_regent() {
        add_installation(plan, node, listings, &mut files);
    } else if !files.is_empty() {
        files.push(render::removal());
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// Adds the files that an adopted node has its owner's version of.
fn add_installation(
    plan: &Plan,
    node: &NodePlan,
    listings: &Listings<'_>,
    files: &mut Vec<PlannedFile>,
) {
    let file = PlannedFile::new;
    let has_image = node.kind().has_regent_image();
    if has_image {
        files.push(file("/etc/hosts", listings.hosts.clone()));
    }
    if plan.is_slowed() {
        let service = render::node_clock::SERVICE.to_owned();
        files.push(file(render::node_clock::PATH, service));
    }
    if node.balances() {
        files.extend(render::balancer::files(plan, node));
    }
    if node.balances() && node.joins() {
        let [path, text] = render::network::ENDPOINT_SYSCTL;
        files.push(file(path, text.to_owned()));
    }
    if let Some(subnet) = node.pod_subnet {
        let conflist = render::cni::conflist(&plan.network, subnet);
        // containerd uses the first file by name. Restoring a backup briefly adds the original cluster's file, such as
        // `00-multus.conf`.
        let path = match plan.network.stands_in {
            true => "/etc/cni/net.d/00-0-regent.conflist",
            false => "/etc/cni/net.d/10-regent.conflist",
        };
        files.push(file(path, conflist));
    }
    // The timer's script reads only a stacked etcd.
    if let (Some(backup), NodeRole::ControlPlane, false) =
        (&plan.backup, node.role, node.external_etcd)
    {
        let [script, service, timer] = render::backup::FILES;
        let own = plan
            .control_plane()
            .filter(|node| node.kind().is_installed_by_regent());
        let position = own.take_while(|other| other.name != node.name).count();
        let text = render::backup::script(&plan.layout, &plan.cluster, backup);
        files.push(file(script, text).with_mode(0o755));
        files.push(file(service, render::backup::service()));
        files.push(file(timer, render::backup::timer(backup, position as u64)));
    }
    if render::etcd_weight::is_needed(plan, node) {
        files.extend(render::etcd_weight::files());
    }
    if plan.image_cache.is_some() && node.joins() {
        files.push(file(image_cache::HOSTS_FILE, image_cache::hosts_file(plan)));
    }
    let [config, environment, runtime] = render::kubelet::FILES;
    let without_network = has_image && node.joins() && !plan.network.cni.is_bridge();
    if without_network || node.role == NodeRole::Etcd {
        files.push(file(runtime, render::kubelet::runtime()));
    }
    if node.role == NodeRole::Etcd {
        files.push(file(config, render::kubelet::config(plan)));
        files.push(file(environment, render::kubelet::environment()));
    }
    if node.role != NodeRole::LoadBalancer {
        for (name, text) in &plan.patches {
            files.push(file(&format!("{PATCHES}/{name}"), text.clone()).with_mode(0o600));
        }
    }
    match node.machine {
        // A server has its own address and DNS configuration.
        Some(_) if has_image || plan.network.cni.is_bridge() => {
            files.push(file(
                ROUTES,
                render::network::routes(node, &listings.server_routes),
            ));
            let rules = render::network::masquerade(plan, node);
            files.extend(rules.map(|rules| file(MASQUERADE, rules)));
        }
        Some(_) => {}
        None => {
            files.push(file("/etc/resolv.conf", render::network::resolver(plan)));
            let interface = render::network::interface(plan, node, &listings.lab_routes);
            files.push(file("/etc/systemd/network/10-lab.network", interface));
        }
    }
    plan.custom.add_files(node, files);
}
