//! A cluster that scenarios drive through the library, with helpers to inject faults and wait for conditions.

use std::error::Error;
use std::fmt::Display;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use jiff::Timestamp;
use regent::clients::kubernetes::Kubernetes;
use regent::config::Driver;
use regent::event::{Event, Events};
use regent::infra::fault::{Impairment, Reach};
use regent::infra::lab::Lab;
use regent::infra::node::Node;
use regent::infra::provider::Fault;
use regent::infra::site::Site;
use regent::name::NodeName;
use regent::plan::Plan;
use regent::reconcile::{self, Outcome, UpOptions};
use regent::store::image::NodeImage;
use regent::verify::{self, Ruling, Scenario, Verdict};

use crate::harness::place::{FILE, Place};
use crate::harness::retry::Retries;

/// A scenario's result: a one-line summary of what it observed, or the reason why it failed.
pub type Seen = Result<String, Box<dyn Error>>;

/// A handle to a cluster under test.
pub struct Cluster {
    pub site: Site,
    image: NodeImage,
}

impl Cluster {
    /// Opens the cluster of a lab that was already entered. Its nodes need not be running.
    pub async fn new(
        place: &Place,
        lab: Arc<Lab>,
        events: &Events,
    ) -> Result<Self, Box<dyn Error>> {
        let parts = place.image.parts.clone();
        let site = Site::open(place.plan.clone(), lab, parts, events.clone()).await?;
        Ok(Self::on(site, place.image.clone()))
    }

    /// Wraps a site whose nodes boot this image.
    pub fn on(site: Site, image: NodeImage) -> Self {
        Self { site, image }
    }

    /// Returns the same cluster with a modified plan.
    pub fn wanted(&self, change: impl FnOnce(&mut Plan)) -> Self {
        let mut site = self.site.clone();
        change(&mut site.plan);
        Self::on(site, self.image.clone())
    }

    /// Runs `up`, which reconciles the cluster with its plan.
    pub async fn up(&self) -> Result<Outcome, Box<dyn Error>> {
        self.site.lab.boots(&self.image, None)?;
        Ok(reconcile::up(&self.site, &self.image, &UpOptions::default()).await?)
    }

    /// Checks that `up` has nothing to do. Otherwise `up` repairs the cluster, so that only one scenario fails, and the
    /// error lists its actions.
    pub async fn is_as_planned(&self) -> Result<(), Box<dyn Error>> {
        let done = Arc::new(Mutex::new(Vec::new()));
        let mut watched = Self::on(self.site.clone(), self.image.clone());
        watched.site.events = {
            let (done, events) = (Arc::clone(&done), self.site.events.clone());
            Events::new(move |event| {
                let line = match &event {
                    Event::StepStarted { step, node: None } => Some(step.clone()),
                    Event::StepStarted {
                        step,
                        node: Some(node),
                    } => Some(format!("{step} {node}")),
                    Event::Observed { subject, what } => Some(format!("{subject}: {what}")),
                    _ => None,
                };
                let mut done = done.lock().unwrap_or_else(PoisonError::into_inner);
                done.extend(line);
                events.emit(event);
            })
        };
        let outcome = watched.up().await?;
        let done = done.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Outcome::Unchanged => Ok(()),
            Outcome::Changed => {
                Err(format!("`up` had something to do: {}", done.join("; ")).into())
            }
        }
    }

    /// Runs a scenario under load. Requires the verdict `pass`, and a healthy cluster afterwards.
    pub async fn survives(&self, scenario: Scenario) -> Seen {
        Ok(verify::headline(&self.passes(scenario).await?))
    }

    /// Like [`Self::survives`], but returns the full verdict.
    pub async fn passes(&self, scenario: Scenario) -> Result<Verdict, Box<dyn Error>> {
        let verdict = self.verdict(&scenario).await?;
        if verdict.verdict != Ruling::Pass {
            return Err(verify::summary(&verdict).into());
        }
        self.healthy(RECOVERED).await?;
        Ok(verdict)
    }

    /// Runs a scenario under load and returns its verdict. A void run is retried.
    pub async fn verdict(&self, scenario: &Scenario) -> Result<Verdict, Box<dyn Error>> {
        let mut retries = Retries::default();
        loop {
            let verdict = self.run(scenario).await?;
            if !retries.again(verdict.verdict, verdict.reasons.join("; ")) {
                return Ok(verdict);
            }
            self.healthy(RECOVERED).await?;
        }
    }

    async fn run(&self, scenario: &Scenario) -> Result<Verdict, Box<dyn Error>> {
        let run = verify::run_name(Timestamp::now(), &self.site.plan, scenario);
        let out = Utf8PathBuf::from("evidence").join(run);
        println!("        evidence: {out}/report.html");
        Ok(verify::run(&self.site, scenario, None, &out).await?)
    }

    /// Waits until every health check passes.
    pub async fn healthy(&self, deadline: Duration) -> Result<(), Box<dyn Error>> {
        let kubernetes = self.answers().await?;
        until(
            "the cluster is healthy",
            self.within(deadline),
            async || {
                let (checks, _) = reconcile::health(&self.site, &kubernetes).await;
                let missing: Vec<_> = checks
                    .into_iter()
                    .filter_map(|check| Some(format!("{}: {}", check.name, check.missing?)))
                    .collect();
                if missing.is_empty() {
                    Ok(())
                } else {
                    Err(missing.join("; "))
                }
            },
        )
        .await
    }

    /// Waits until all checks of `status` pass. `status` gives etcd 0.7 s, then 2 s, and a busy machine sometimes needs
    /// longer.
    pub async fn until_whole(&self) -> Result<(), Box<dyn Error>> {
        until(
            "nothing is missing".to_owned(),
            self.within(Duration::from_secs(30)),
            async || {
                let status = self.regent(&["status", "--json"], 0);
                let status = status.map_err(|error| error.to_string())?;
                let status: serde_json::Value =
                    serde_json::from_str(&status).map_err(|error| error.to_string())?;
                let checks = status["checks"].as_array().ok_or("no checks")?;
                let missing = checks.iter().filter(|check| !check["missing"].is_null());
                match missing.collect::<Vec<_>>().as_slice() {
                    [] => Ok(()),
                    missing => Err(format!("{missing:?}")),
                }
            },
        )
        .await
    }

    /// Waits until the API shows a node as Ready, or as not Ready. Returns how long that took.
    pub async fn until_ready(
        &self,
        node: &NodeName,
        wanted: bool,
        deadline: Duration,
    ) -> Result<Duration, Box<dyn Error>> {
        let begin = Instant::now();
        let what = if wanted { "is Ready" } else { "is not Ready" };
        until(
            format!("{node} {what}"),
            self.within(deadline),
            async || {
                let kubernetes = self.answers().await?;
                let nodes = kubernetes
                    .nodes()
                    .await
                    .map_err(|error| error.to_string())?;
                match nodes.iter().find(|status| status.name == node.as_str()) {
                    Some(status) if status.ready == wanted => Ok(()),
                    Some(_) => Err(format!("it {}", if wanted { "is not" } else { "still is" })),
                    None => Err("the API does not know it".to_owned()),
                }
            },
        )
        .await?;
        Ok(begin.elapsed())
    }

    /// Returns the node with this name, for running commands.
    pub fn node(&self, name: &str) -> Result<&Node, Box<dyn Error>> {
        Ok(self.site.node(&name.parse()?).ok_or("no such node")?)
    }

    /// Kills a node's processes.
    pub async fn kill(&self, node: &NodeName) -> Result<(), Box<dyn Error>> {
        self.site.provider.inject(node, Fault::Kill).await?;
        Ok(())
    }

    /// Cuts a node's power.
    pub async fn cut(&self, node: &NodeName) -> Result<(), Box<dyn Error>> {
        self.site.provider.inject(node, Fault::PowerCut).await?;
        Ok(())
    }

    /// Waits until an in-node fault has taken effect.
    pub async fn until_impaired(
        &self,
        node: &NodeName,
        impairment: Impairment,
        deadline: Duration,
    ) -> Result<(), Box<dyn Error>> {
        let session = self.node(node.as_str())?;
        let plan = &self.site.plan;
        let reach = Reach::of(plan, plan.node(node).ok_or("no such node")?);
        until(
            format!("{node} is impaired"),
            self.within(deadline),
            async || match impairment.seen(session, reach).await {
                Ok((_, true)) => Ok(()),
                Ok((seen, false)) => Err(seen),
                Err(error) => Err(error.to_string()),
            },
        )
        .await
    }

    /// Stores a marker word in the `NOTES` ConfigMap.
    pub async fn note(&self, word: &str) -> Result<(), Box<dyn Error>> {
        until(
            format!("`{word}` is stored"),
            self.within(RECOVERED),
            async || {
                let kubernetes = self.answers().await?;
                let stored = kubernetes.set_config_value(NOTES.0, NOTES.1, word, word);
                stored.await.map_err(|error| error.to_string())
            },
        )
        .await
    }

    /// Waits until a stored marker word can be read.
    pub async fn until_noted(&self, word: &str, deadline: Duration) -> Result<(), Box<dyn Error>> {
        until(
            format!("`{word}` is there"),
            self.within(deadline),
            async || {
                let kubernetes = self.answers().await?;
                match kubernetes.config_value(NOTES.0, NOTES.1, word).await {
                    Ok(Some(_)) => Ok(()),
                    Ok(None) => Err("it is not".to_owned()),
                    Err(error) => Err(error.to_string()),
                }
            },
        )
        .await
    }

    /// Waits until a node's kubelet passes its own health check. The API may still show a dead kubelet's last status.
    pub async fn until_kubelet_lives(
        &self,
        node: &NodeName,
        deadline: Duration,
    ) -> Result<(), Box<dyn Error>> {
        let session = self.node(node.as_str())?;
        until(
            format!("kubelet lives on {node}"),
            self.within(deadline),
            async || {
                let asked = session.script("curl -sf --max-time 5 http://127.0.0.1:10248/healthz");
                match asked.run().await {
                    Ok(_) => Ok(()),
                    Err(error) => Err(error.to_string()),
                }
            },
        )
        .await
    }

    /// Starts a node that is off.
    pub async fn start(&self, node: &NodeName) -> Result<(), Box<dyn Error>> {
        Ok(self.site.provider.heal(node).await?)
    }

    /// Runs `regent -f FILE ARGS…`. Requires the exit code `code` and returns the standard output.
    pub fn regent(&self, args: &[&str], code: i32) -> Seen {
        let mut command = Command::new(env!("CARGO_BIN_EXE_regent"));
        command.args(["-f", FILE]).args(args).stdin(Stdio::null());
        let output = crate::harness::process::finish(command)?;
        if output.status.code() == Some(code) {
            return Ok(String::from_utf8(output.stdout)?);
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("regent {args:?}: {}, not {code}: {stderr}", output.status).into())
    }

    /// Returns the load balancers' haproxy log for the last `time`.
    pub async fn balancer_log(&self, time: Duration) -> Seen {
        let mut log = String::new();
        for planned in self.site.plan.load_balancers() {
            let node = self.node(planned.name.as_str())?;
            let since = time.as_secs();
            let journal = format!("journalctl --unit haproxy --output cat --since '-{since} s'");
            log += &node.script(journal).run().await?;
        }
        Ok(log)
    }

    /// Returns the polling interval for this kind of node, paired with the deadline.
    fn within(&self, deadline: Duration) -> (Duration, Duration) {
        let pause = match self.site.plan.driver {
            Driver::Lxc => LOOK.0,
            Driver::Qemu => LOOK.1,
        };
        (pause, deadline)
    }

    /// Connects to the cluster's API, or describes why that failed.
    async fn answers(&self) -> Result<Kubernetes, String> {
        let connected = Kubernetes::connect(&self.site.kubeconfig()).await;
        connected.map_err(|error| error.to_string())
    }
}

/// The namespace and name of the ConfigMap for marker words.
const NOTES: (&str, &str) = ("default", "notes");

/// How long a healed cluster may take to pass every check. A started node is Ready within 30 s, and CoreDNS then rolls
/// out again. A shared machine takes several times as long.
pub const RECOVERED: Duration = Duration::from_secs(270);

/// The polling intervals for containers and for virtual machines. Each poll costs a request, which takes an emulated
/// API server a second.
const LOOK: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(3));

/// Polls until `condition` holds. At the deadline, the error includes the last observation.
async fn until(
    what: impl Display,
    (pause, deadline): (Duration, Duration),
    mut condition: impl AsyncFnMut() -> Result<(), String>,
) -> Result<(), Box<dyn Error>> {
    let begin = Instant::now();
    loop {
        match condition().await {
            Ok(()) => return Ok(()),
            Err(seen) if begin.elapsed() > deadline => {
                return Err(format!("not within {deadline:?}: {what} ({seen})").into());
            }
            Err(_) => tokio::time::sleep(pause).await,
        }
    }
}
