//! A cluster whose admission policy denies the verifier's objects.

use std::time::Duration;

use regent_load::Endpoint;
use regent_model::event::{Events, chain};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::fake::{DENIED, Fake, Mode};
use crate::api::{Api, ApiError, deployment};
use crate::fixture::evidence;
use crate::{History, Probed, VerifyError, Watched, judge, probe, summary};

async fn with_policy() -> (Fake, Endpoint) {
    let fake = Fake::start().await;
    fake.set(Mode::RequiresOwner);
    let endpoint = fake.endpoint();
    (fake, endpoint)
}

async fn probed(endpoint: &Endpoint) -> Result<Probed, VerifyError> {
    let watched = Watched::Time(Duration::from_secs(2));
    let (events, never) = (Events::none(), CancellationToken::new());
    probe(endpoint, &watched, Duration::from_secs(2), &events, &never).await
}

#[tokio::test]
async fn a_denial_names_the_policy_and_leaves_no_namespace() {
    let (fake, endpoint) = with_policy().await;
    let error = chain(&probed(&endpoint).await.unwrap_err());
    assert!(
        error.starts_with("cannot create ConfigMap regent-"),
        "{error}"
    );
    let expected = format!("/anchor: {DENIED} (HTTP 422)");
    assert!(error.ends_with(&expected), "{error}");
    assert!(fake.objects("Namespace").is_empty(), "it was left behind");
}

fn owned(endpoint: Endpoint) -> Endpoint {
    let labels = [("owner", "ada"), ("app", "mine")];
    endpoint.with_labels(labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into())
}

#[tokio::test]
async fn with_the_label_no_write_is_denied() {
    let (_fake, endpoint) = with_policy().await;
    let probed = probed(&owned(endpoint)).await.unwrap();
    assert!(probed.ledger.acknowledged > 0, "{probed:?}");
    assert_eq!(probed.ledger.rejected, 0);
}

#[tokio::test]
async fn pods_get_the_labels_and_keep_those_of_their_selector() {
    let (fake, endpoint) = with_policy().await;
    let api = Api::new(owned(endpoint), Duration::from_secs(30));
    api.make_namespace("test", "verify").await.unwrap();
    api.make("test", deployment(1)).await.unwrap();
    assert_eq!(
        fake.objects("Namespace")[0]["metadata"]["labels"]["owner"],
        "ada"
    );
    let deployment = &fake.objects("Deployment")[0];
    assert_eq!(
        deployment["metadata"]["labels"],
        json!({"app": "mine", "owner": "ada"})
    );
    assert_eq!(
        deployment["spec"]["template"]["metadata"]["labels"],
        json!({"app": "regent-verify", "owner": "ada"})
    );
}

#[tokio::test]
async fn denied_pods_end_the_wait_with_the_api_server_s_message() {
    let (_fake, endpoint) = with_policy().await;
    let api = Api::new(endpoint, Duration::from_secs(30));
    let wait = api.await_pods::<ApiError>("test", std::future::pending());
    let waited = tokio::time::timeout(Duration::from_secs(60), wait).await;
    let error = waited.unwrap().unwrap_err().to_string();
    assert_eq!(
        error,
        format!("cannot create the pods of DaemonSet test/inside: {DENIED}")
    );
}

#[test]
fn a_run_that_could_not_start_prints_the_reason_once_and_no_table() {
    let mut evidence = evidence();
    (evidence.samples, evidence.inside) = (Vec::new(), Vec::new());
    evidence.history = History::default();
    evidence.run.phases.fault = None;
    evidence.run.trouble.push(DENIED.to_owned());
    let text = summary(&judge(&evidence));
    let lines: Vec<_> = text.lines().collect();
    assert!(lines[0].starts_with("VOID ") && lines[0].ends_with(DENIED));
    assert_eq!(lines[1..], ["  no fault was injected"]);
}
