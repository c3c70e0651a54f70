//! Lets kubeadm render a node's files from several settings, in dry runs on that node.

use std::collections::BTreeMap;

use regent_infra::node::{NodeFile, script_file};
use regent_infra::site::Site;
use regent_model::config::{PodFailover, yaml};
use regent_model::plan::custom::KUBELET_PATCH;
use regent_model::plan::render::kubeadm::{KUBELET_TIMERS, restored};
use regent_model::plan::{ComponentSettings, NodePlan, NodeRole, Plan};
use regent_store::image::NodeImage;
use serde_json::{Value, json};

use super::change;
use crate::ReconcileError;
use crate::actions::control_plane::random_secrets;
use crate::actions::restart::{STAGING, components};
use crate::actions::{in_place, kubeadm};
use crate::lookup::{node_file, read_text, session};

/// A worker's stand-in for the certificate directory. kubeadm would take its CA, which has no key, for an incomplete
/// external one.
const NO_CERTIFICATES: &str = "/var/lib/regent/settings/no-certificates";

/// The files that kubeadm writes on a node for some settings.
#[derive(Debug)]
pub(super) struct Rendering {
    /// The static pods, by component.
    pub(super) pods: BTreeMap<&'static str, Value>,
    /// kubelet's configuration.
    pub(super) kubelet: Value,
    /// kubelet's flags.
    pub(super) flags: Value,
    /// The fields of `kubeadm.kubeletConfig`.
    pub(super) given: Value,
    pub(super) pod_failover: PodFailover,
}

/// Renders each of the `earlier` settings, and the `wanted` ones.
pub(super) async fn all(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
    earlier: &[ComponentSettings],
    wanted: &ComponentSettings,
) -> Result<(Vec<Rendering>, Rendering), ReconcileError> {
    let (name, session) = (&node.name, session(site, &node.name)?);
    let prepare = format!(
        "rm -rf {STAGING}; mkdir -p {STAGING}; chmod 700 {STAGING}; kubeadm version --output short 2>/dev/null || true"
    );
    let mut program = "kubeadm".to_owned();
    if session.script(prepare).run().await?.trim() != site.plan.kubernetes.tag() {
        program = format!("{STAGING}/kubeadm");
        in_place::copy_binary_to_node(site, image, name, "kubeadm", &program).await?;
    }
    let directory = |number: usize| format!("{STAGING}/{number}");
    let mut files = Vec::new();
    for (number, settings) in [wanted].into_iter().chain(earlier).enumerate() {
        let plan = site.plan.with_component_settings(settings);
        files.extend(inputs(&plan, node, &directory(number))?);
    }
    session.push(&files).await?;
    let runs = match (node.role, node.has_member()) {
        (NodeRole::ControlPlane, true) => "stacked",
        (NodeRole::ControlPlane, false) => "external",
        (NodeRole::Etcd, _) => "etcd",
        _ => "worker",
    };
    let arguments = [program, runs.to_owned()].into_iter();
    let arguments = arguments.chain((0..=earlier.len()).map(directory));
    let script = script_file!("../../scripts/render-settings.sh").with_arguments(arguments);
    kubeadm::run_detached(site, name, "kubeadm init phase --dry-run", &script).await?;
    let after = read(site, node, &directory(0), wanted).await?;
    let mut before = Vec::new();
    for (number, settings) in (1..).zip(earlier) {
        let mut rendering = read(site, node, &directory(number), settings).await?;
        rendering.forget_what_is_set_anew(settings, wanted, &after.given);
        before.push(rendering);
    }
    Ok((before, after))
}

impl Rendering {
    fn forget_what_is_set_anew(
        &mut self,
        own: &ComponentSettings,
        wanted: &ComponentSettings,
        given: &Value,
    ) {
        let flags = own.extra_args.components().into_iter();
        for ((_, program, before), (.., after)) in flags.zip(wanted.extra_args.components()) {
            let rendered = match self.pods.get_mut(program) {
                Some(pod) => pod.pointer_mut("/spec/containers/0/command"),
                None => (program == "kubelet").then_some(&mut self.flags),
            };
            if let Some(rendered) = rendered {
                change::forget_flags(rendered, before, after);
            }
        }
        change::forget_fields(&mut self.kubelet, &self.given, given);
    }
}

/// kubeadm's configuration and patches, as files in `directory`.
fn inputs(plan: &Plan, node: &NodePlan, directory: &str) -> Result<Vec<NodeFile>, ReconcileError> {
    let file =
        |name: &str, text: &str| node_file(format!("{directory}/{name}"), 0o600, text.into());
    let config = restored(plan, node, &random_secrets()?)?;
    let config = kubeadm::edit_config(&config, |document| {
        match document["kind"].as_str() {
            Some("InitConfiguration") => {
                document["patches"] = json!({ "directory": format!("{directory}/patches") });
            }
            Some("ClusterConfiguration") if node.role != NodeRole::ControlPlane => {
                document["certificatesDir"] = json!(NO_CERTIFICATES);
            }
            Some("ClusterConfiguration") => drop_guessed_volumes(document),
            // A field that leaves `cluster.yaml` returns to kubeadm's default there, and not to regent's.
            Some("KubeletConfiguration") if plan.may_be_adopted() => keep_only_timers(document),
            _ => {}
        }
    })?;
    let patches = plan.patches.iter();
    let patches = patches.map(|(name, text)| file(&format!("patches/{name}"), text));
    Ok(patches.chain([file("kubeadm.yaml", &config)]).collect())
}

fn keep_only_timers(kubelet: &mut Value) {
    if let Some(fields) = kubelet.as_object_mut() {
        fields.retain(|key, _| {
            ["apiVersion", "kind"].contains(&&**key) || KUBELET_TIMERS.contains(&&**key)
        });
    }
}

/// Removes the volumes that regent derives from flags for a restore. A running node has its owner's volumes instead.
fn drop_guessed_volumes(configuration: &mut Value) {
    for component in ["apiServer", "controllerManager", "scheduler"] {
        let volumes = configuration.pointer_mut(&format!("/{component}/extraVolumes"));
        if let Some(Value::Array(volumes)) = volumes {
            volumes.retain(|volume| {
                let name = volume["name"].as_str();
                !name.is_some_and(|it| it.starts_with("read-by-flag-"))
            });
        }
    }
}

async fn read(
    site: &Site,
    node: &NodePlan,
    directory: &str,
    settings: &ComponentSettings,
) -> Result<Rendering, ReconcileError> {
    let mut pods = BTreeMap::new();
    for component in components(node) {
        let path = format!("{directory}/{component}.yaml");
        pods.insert(component, read_document(site, node, &path).await?);
    }
    let mut kubelet = read_document(site, node, &format!("{directory}/config.yaml")).await?;
    if let Some(ca) = kubelet.pointer_mut("/authentication/x509/clientCAFile")
        && ca
            .as_str()
            .is_some_and(|it| it.starts_with(NO_CERTIFICATES))
    {
        *ca = json!(site.plan.layout.ca());
    }
    let flags = format!("{directory}/kubeadm-flags.env");
    let flags = read_text(site, &node.name, &flags).await?;
    let given = settings.patches.iter().find(|it| it.0 == KUBELET_PATCH);
    let given = given.and_then(|(_, text)| serde_json::from_str(text).ok());
    Ok(Rendering {
        pods,
        kubelet,
        flags: change::kubelet_flags(&flags),
        given: given.unwrap_or_default(),
        pod_failover: settings.timers.unwrap_or(site.plan.timers()).pod_failover,
    })
}

/// Reads a YAML mapping from a node.
pub(super) async fn read_document(
    site: &Site,
    node: &NodePlan,
    path: &str,
) -> Result<Value, ReconcileError> {
    let text = read_text(site, &node.name, path).await?;
    mapping(&text).ok_or_else(|| {
        ReconcileError::Mismatch(format!("{}: {path} is not a YAML mapping", node.name))
    })
}

/// Parses the first document of a text, if that is a mapping.
pub(super) fn mapping(text: &str) -> Option<Value> {
    yaml::first_document(text).filter(Value::is_object)
}
