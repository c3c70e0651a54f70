//! Applies changed timers, flags, patches, volumes, files and kubelet settings to a node that keeps running.
//!
//! kubeadm [renders](render) the node's files from the old and from the new settings, and only the [difference](change)
//! is applied to the files that the node has. Everything else in them stays, whoever wrote it. The node is not drained:
//! its pods keep running while the changed components [restart](restart).

mod change;
mod render;
mod restart;

use std::collections::BTreeMap;

use regent_clients::kubernetes::retry;
use regent_infra::node::{NodeFile, script_file};
use regent_infra::site::Site;
use regent_model::config::yaml;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_model::plan::render::kubeadm::KUBELET_TIMERS;
use regent_store::image::NodeImage;
use serde_json::{Value, json};

use self::render::Rendering;
use crate::ReconcileError;
use crate::actions::encryption;
use crate::actions::in_place::programs::KUBEADM_FLAGS;
use crate::actions::in_place::{merge, programs, sandbox, static_pods};
use crate::actions::restart::{ETCD, clear_staging, components, stage, staged};
use crate::lookup::{
    connect_api, node_file, planned, read_text, run_script, script_succeeds, session,
};
use crate::observe::state::kubeadm::KUBELET as KUBELET_CONFIG;

/// What a reconfiguration changes on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    All,
    /// Only etcd's static pod. etcd alone then shows whether the change has worked.
    Etcd,
}

impl Part {
    /// The static pods that it may change.
    fn components(self, node: &NodePlan) -> Vec<&'static str> {
        match self {
            Self::All => components(node),
            Self::Etcd => vec![ETCD],
        }
    }
}

/// The pending changes of one node.
#[derive(Debug, Default)]
struct Changes {
    /// The files to replace, by their final paths.
    files: Vec<NodeFile>,
    /// The static pods whose manifests are among them.
    pods: Vec<&'static str>,
    /// Flags that make a trial kubelet use the new settings. Empty if kubelet's settings stay.
    kubelet_trial: Vec<String>,
}

impl Changes {
    fn replace(&mut self, path: &str, text: String) {
        self.files.push(node_file(path, 0o600, text.into()));
    }
}

/// Brings a node from the settings that the lab has recorded for it to the planned ones. Restarts nothing if its files
/// have them already. If a component does not come up, the node returns to its previous files.
pub(crate) async fn reconfigure(
    site: &Site,
    image: &NodeImage,
    name: &NodeName,
    part: Part,
) -> Result<(), ReconcileError> {
    let node = planned(site, name)?;
    let wanted = site.plan.component_settings(node);
    let mut earlier = site.lab.possible_settings(name);
    if part == Part::All && earlier.iter().all(|it| it.secrets.is_none()) {
        provide_secrets_key(site, node).await?;
    }
    earlier.retain(|it| *it != wanted);
    if earlier.is_empty() {
        earlier.push(wanted.clone());
    }
    site.lab.may_have_settings(name, &wanted)?;
    let applied = async {
        let (before, mut after) = render::all(site, image, node, &earlier, &wanted).await?;
        let mut changes = Changes::default();
        if part == Part::Etcd {
            after.pods.retain(|component, _| *component == ETCD);
            change_pods(site, node, (&before, &after), &mut changes).await?;
            return install(site, node, &changes, part).await;
        }
        change_files(site, node, &mut changes).await?;
        change_pods(site, node, (&before, &after), &mut changes).await?;
        change_kubelet(site, node, (&before, &after), &mut changes).await?;
        install(site, node, &changes, part).await?;
        update_kubelet_config_map(site, &before, &after).await
    };
    let applied = applied.await;
    // Leftovers are harmless, and the next change removes them.
    let _ = clear_staging(site, node).await;
    applied
}

/// Puts the changed files in place, if there are any.
async fn install(
    site: &Site,
    node: &NodePlan,
    changes: &Changes,
    part: Part,
) -> Result<(), ReconcileError> {
    if changes.files.is_empty() {
        return Ok(());
    }
    stage_and_try(site, node, changes).await?;
    restart::with_new_files(site, node, changes, part).await
}

/// Gives a control-plane node the key for Secrets before its API server first reads it.
async fn provide_secrets_key(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    if node.secrets.is_none() {
        return Ok(());
    }
    let mut others = site.plan.control_plane();
    let is_first = others.all(|other| other.name == node.name || other.secrets.is_none());
    // The first node's key is the only copy.
    let has_key = format!("test -s {}", site.plan.layout.secrets_key());
    if is_first && script_succeeds(site, &node.name, has_key).await? {
        return Ok(());
    }
    encryption::copy(site, node).await
}

fn refused(node: &NodePlan, problem: String, fix: &str) -> ReconcileError {
    ReconcileError::refused_on(
        &node.name,
        problem,
        format!(
            "the node is unchanged; {fix} and run `regent up`, or undo the change with `regent rollback`"
        ),
    )
}

/// Adds the files of `kubeadm.files` that differ on the node.
async fn change_files(
    site: &Site,
    node: &NodePlan,
    changes: &mut Changes,
) -> Result<(), ReconcileError> {
    for file in site.plan.custom.files_of(node) {
        let show = r#"[ ! -f "$1" ] || { stat -L -c %a -- "$1" && cat -- "$1"; }"#;
        let show = ["sh", "-c", show, "sh", file.path.as_str()];
        let there = session(site, &node.name)?.command(show).run_bytes().await?;
        if there != format!("{:o}\n{}", file.mode, file.content).into_bytes() {
            let planned = node_file(&file.path, file.mode, file.content.clone().into());
            changes.files.push(planned);
        }
    }
    Ok(())
}

/// Adds the static pods that change, and refuses one that would not start.
async fn change_pods(
    site: &Site,
    node: &NodePlan,
    (before, after): (&[Rendering], &Rendering),
    changes: &mut Changes,
) -> Result<(), ReconcileError> {
    for (&component, planned) in &after.pods {
        let earlier = || before.iter().filter_map(|it| it.pods.get(component));
        if earlier().all(|pod| pod == planned) {
            continue;
        }
        let path = format!("/etc/kubernetes/manifests/{component}.yaml");
        let (_, own) = static_pods::read(site, node, &path).await?;
        let pod = earlier().fold(own.clone(), |pod, it| change::pod(it, &pod, planned));
        if pod == own {
            continue;
        }
        if let Some(why) = sandbox::rejected_flag(site, node, &pod).await? {
            let problem = format!("{component} would not start with the new settings: {why}");
            return Err(refused(node, problem, "correct cluster.yaml"));
        }
        check_flag_files(site, node, component, (&own, &pod), changes).await?;
        changes.replace(&path, yaml::to_string(&pod)?);
        changes.pods.push(component);
    }
    Ok(())
}

/// Refuses a new flag that names a file which the pod would not find.
async fn check_flag_files(
    site: &Site,
    node: &NodePlan,
    component: &str,
    (own, pod): (&Value, &Value),
    changes: &Changes,
) -> Result<(), ReconcileError> {
    let new = merge::command(pod).filter(|flag| merge::command(own).all(|old| old != *flag));
    for (flag, file) in new.filter_map(change::file_to_read) {
        let problem = match change::host_path(pod, file) {
            change::Mounted::Elsewhere => continue,
            change::Mounted::Not => "is in none of its pod's volumes".to_owned(),
            change::Mounted::From(path) => {
                let test = session(site, &node.name)?.command(["test", "-e", path.as_str()]);
                let is_planned = changes.files.iter().any(|it| it.path == path);
                if is_planned || test.output().await?.status == 0 {
                    continue;
                }
                format!("is missing on the node as {path}")
            }
        };
        return Err(refused(
            node,
            format!("{component} would not start: {file}, which {flag} names, {problem}"),
            "supply the file with `kubeadm.files` or `kubeadm.extraVolumes`",
        ));
    }
    Ok(())
}

/// Adds kubelet's configuration file and its flags, if they change.
async fn change_kubelet(
    site: &Site,
    node: &NodePlan,
    (before, after): (&[Rendering], &Rendering),
    changes: &mut Changes,
) -> Result<(), ReconcileError> {
    let keeps_config = before.iter().all(|it| it.kubelet == after.kubelet);
    let keeps_flags = before.iter().all(|it| it.flags == after.flags);
    // The kubelet of an etcd node has a planned file instead.
    if (keeps_config && keeps_flags) || !node.joins() {
        return Ok(());
    }
    let unit = script_file!("../scripts/print-kubelet-sources.sh").plain();
    let unit = run_script(site, &node.name, unit).await?;
    let values = |key: &'static str| unit.lines().filter_map(move |it| it.strip_prefix(key));
    if !keeps_config {
        let path = values("config=").next_back().unwrap_or(KUBELET_CONFIG);
        let own = render::read_document(site, node, path).await?;
        let config = before.iter().fold(own.clone(), |config, it| {
            change::apply(&it.kubelet, &config, &after.kubelet)
        });
        if config != own {
            changes.replace(path, yaml::to_string(&config)?);
            let trial = format!("--config={}", staged(path.into()));
            changes.kubelet_trial.push(trial);
        }
    }
    if !keeps_flags {
        let files: Vec<_> = values("environment=").collect();
        if !files.is_empty() && !files.contains(&KUBEADM_FLAGS) {
            return Err(refused(
                node,
                format!(
                    "kubelet.service takes its flags from {}, and not from kubeadm's {KUBEADM_FLAGS}",
                    files.join(", ")
                ),
                "set the flags there yourself; remove the change from `kubeadm.extraArgs.kubelet`",
            ));
        }
        let own = change::kubelet_flags(&read_text(site, &node.name, KUBEADM_FLAGS).await?);
        let flags = before.iter().fold(own.clone(), |flags, it| {
            change::apply(&it.flags, &flags, &after.flags)
        });
        if flags != own {
            changes.replace(KUBEADM_FLAGS, change::kubelet_flags_file(&flags));
            let planned = site.plan.extra_args.kubelet.iter();
            let planned = planned.map(|(name, value)| format!("--{name}={value}"));
            changes.kubelet_trial.extend(planned);
        }
    }
    Ok(())
}

/// Copies the new files to the node, and refuses kubelet settings with which it would not start.
async fn stage_and_try(
    site: &Site,
    node: &NodePlan,
    changes: &Changes,
) -> Result<(), ReconcileError> {
    stage(site, node, &changes.files).await?;
    if changes.kubelet_trial.is_empty() {
        return Ok(());
    }
    let why = programs::try_kubelet(site, node, "kubelet", &changes.kubelet_trial).await?;
    // A file that the settings name may be among those that are not in place yet.
    let is_pending = |why: &String| {
        let mut files = site.plan.custom.files_of(node);
        files.any(|file| why.contains(file.path.as_str()))
    };
    match why.filter(|why| !is_pending(why)) {
        None => Ok(()),
        Some(why) => {
            let problem = format!("kubelet would not start with the new settings: {why}");
            Err(refused(node, problem, "correct cluster.yaml"))
        }
    }
}

/// Carries changes of `kubeadm.kubeletConfig` and `podFailover` into the ConfigMap from which `kubeadm join` and `kubeadm upgrade` write
/// kubelet's configuration. Other patches stay out of it, because kubeadm applies them on top.
async fn update_kubelet_config_map(
    site: &Site,
    before: &[Rendering],
    after: &Rendering,
) -> Result<(), ReconcileError> {
    const MAP: &str = "kubelet-config";
    const KEY: &str = "kubelet";
    // regent sets this field unless the user's settings turn its feature off. kubelet would then exit on it.
    const PULL_POLICY: &str = "imagePullCredentialsVerificationPolicy";
    let is_same = |it: &Rendering| {
        (&it.given, it.pod_failover) == (&after.given, after.pod_failover)
            && it.kubelet[PULL_POLICY] == after.kubelet[PULL_POLICY]
    };
    if before.iter().all(is_same) {
        return Ok(());
    }
    let kubernetes = connect_api(site).await?;
    let read = || kubernetes.config_value("kube-system", MAP, KEY);
    let text = retry(read).await?;
    let Some(own) = text.as_deref().and_then(render::mapping) else {
        site.events.warn(format!(
            "cannot read the ConfigMap {MAP}, so it does not get kubelet's new settings"
        ));
        return Ok(());
    };
    let config = before.iter().fold(own.clone(), |config, it| {
        let is_given = |key: &String| {
            let is_timer =
                it.pod_failover != after.pod_failover && KUBELET_TIMERS.contains(&&**key);
            is_timer || key == PULL_POLICY || it.given.get(key).or(after.given.get(key)).is_some()
        };
        let given = |all: &Value| {
            let fields = all.as_object().into_iter().flatten();
            let fields: BTreeMap<_, _> = fields.filter(|(key, _)| is_given(key)).collect();
            json!(fields)
        };
        change::apply(&given(&it.kubelet), &config, &given(&after.kubelet))
    });
    if config == own {
        return Ok(());
    }
    let patch = json!({ "data": { KEY: yaml::to_string(&config)? } });
    let write = || kubernetes.patch_config(MAP, patch.clone());
    Ok(retry(write).await?)
}
