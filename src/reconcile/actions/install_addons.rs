//! Installs, updates and removes the add-ons of `cluster.yaml`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::time::{Duration, Instant};

use regent_clients::kubernetes::{Kubernetes, KubernetesError, retry};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::render::addons::{LABEL, objects};
use regent_model::plan::{Addon, Plan};
use regent_model::sha256::Sha256;
use regent_model::wait::Wait;
use serde_json::Value;

use crate::observe::addons::{describe, installed, pending, record, recorded};
use crate::{ReconcileError, fingerprint};

/// How long one request is retried. The namespace of an add-on that was just removed takes longest to go.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

const PAUSE: Duration = Duration::from_millis(200);

/// Brings every add-on to the plan. The record lists an add-on for as long as any of its objects can exist, so an
/// interrupted run can go on in either direction.
pub(crate) async fn reconcile(site: &Site, kubernetes: &Kubernetes) -> Result<(), ReconcileError> {
    let plan = &site.plan;
    let installed = retry(|| installed(plan, kubernetes)).await?;
    let mut fingerprints = retry(|| recorded(kubernetes)).await?;
    let pending = pending(plan, &installed);
    for addon in &pending {
        let previous = fingerprints.insert(addon.name().to_owned(), String::new());
        if previous.is_none() {
            refuse_foreign_objects(plan, kubernetes, *addon).await?;
        }
    }
    save(kubernetes, &fingerprints).await?;
    for addon in pending {
        let name = addon.name().to_owned();
        if plan.has_addon(addon) {
            install(plan, kubernetes, addon).await?;
            fingerprints.insert(name, fingerprint::of_addon(plan, addon));
        } else {
            remove(site, kubernetes, addon).await?;
            fingerprints.remove(&name);
        }
    }
    save(kubernetes, &fingerprints).await
}

async fn save(
    kubernetes: &Kubernetes,
    fingerprints: &BTreeMap<String, String>,
) -> Result<(), ReconcileError> {
    let record = record(fingerprints);
    match fingerprints.is_empty() {
        true => retry_for_object(&record, || kubernetes.delete_object(&record)).await,
        false => retry_for_object(&record, || kubernetes.apply(&record)).await,
    }
}

/// Refuses to take over the user's own installation of the project, which switching the add-on off would then delete.
async fn refuse_foreign_objects(
    plan: &Plan,
    kubernetes: &Kubernetes,
    addon: Addon,
) -> Result<(), ReconcileError> {
    let mut objects = objects(plan, addon);
    // An add-on's own namespace stands for everything in it.
    objects.retain(|object| {
        matches!(
            object["metadata"]["namespace"].as_str(),
            None | Some("kube-system")
        )
    });
    for object in objects {
        let stored = retry_for_object(&object, || kubernetes.stored(&object)).await?;
        if stored.is_some_and(|stored| !belongs_to(&stored, addon)) {
            let problem = format!(
                "cannot install {}: {} exists, and regent did not create it",
                addon.name(),
                describe(&object)
            );
            let fix = "remove that installation, or switch the add-on off in cluster.yaml";
            return Err(ReconcileError::refused(problem, fix));
        }
    }
    Ok(())
}

fn belongs_to(object: &Value, addon: Addon) -> bool {
    object["metadata"]["labels"][LABEL] == addon.name()
}

async fn install(plan: &Plan, kubernetes: &Kubernetes, addon: Addon) -> Result<(), ReconcileError> {
    for mut object in objects(plan, addon) {
        // A Secret's values are drawn once. Running pods would not get new ones.
        let keep = object["kind"] == "Secret";
        if keep {
            let values = object["stringData"].as_object_mut().into_iter().flatten();
            for (_, value) in values {
                *value = random_key()?.into();
            }
        }
        let goes_slowly =
            object["kind"] == "Namespace" || object["kind"] == "CustomResourceDefinition";
        let apply = async || {
            if !keep && !goes_slowly {
                return kubernetes.apply(&object).await;
            }
            loop {
                let stored = kubernetes.stored(&object).await?;
                match stored.map(|it| it["metadata"]["deletionTimestamp"].is_null()) {
                    // Applying would succeed, and the object would disappear all the same.
                    Some(false) => node_time::sleep(PAUSE).await,
                    Some(true) if keep => return Ok(()),
                    _ => return kubernetes.apply(&object).await,
                }
            }
        };
        retry_for_object(&object, apply).await?;
    }
    Ok(())
}

fn random_key() -> Result<String, ReconcileError> {
    let mut bytes = [0; 32];
    let read = File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut bytes));
    read.map_err(|error| ReconcileError::Mismatch(format!("cannot read /dev/urandom: {error}")))?;
    Ok(Sha256::of(&bytes).to_string())
}

/// Deletes the add-on's own objects. Volumes, claims and Services are the user's, and stay.
async fn remove(site: &Site, kubernetes: &Kubernetes, addon: Addon) -> Result<(), ReconcileError> {
    for object in objects(&site.plan, addon).iter().rev() {
        let stored = retry_for_object(object, || kubernetes.stored(object)).await?;
        if stored.is_some_and(|stored| belongs_to(&stored, addon)) {
            retry_for_object(object, || kubernetes.delete_object(object)).await?;
        }
    }
    match addon {
        Addon::Storage => site.events.note(
            "removed local-path-provisioner; existing volumes keep their data and stay usable",
        ),
        Addon::LoadBalancer => site.events.note(
            "removed MetalLB; Services of type LoadBalancer still show their address, but no node announces it",
        ),
        Addon::Flannel | Addon::MetricsServer => {}
    }
    Ok(())
}

/// Repeats a request about `object` while its error may pass.
async fn retry_for_object<T, F: Future<Output = Result<T, KubernetesError>>>(
    object: &Value,
    request: impl Fn() -> F,
) -> Result<T, ReconcileError> {
    let (started, wait) = (Instant::now(), Wait::new(RETRY_TIMEOUT, PAUSE));
    let problem = loop {
        match node_time::timeout(RETRY_TIMEOUT, request()).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) => {
                // An API server that has just started denies every request.
                let warming_up = error.is_forbidden() && node_time::since(started) < WARM_UP;
                if !(error.is_transient() || warming_up) || !wait.pause_for_retry().await {
                    break chain(&error);
                }
            }
            Err(_) => break "it is still being deleted; check its finalizers".to_owned(),
        }
    };
    let object = describe(object);
    Err(ReconcileError::Addon { object, problem })
}

/// How long a new API server may take to load its RBAC rules.
const WARM_UP: Duration = Duration::from_secs(10);
