//! Makes one attempt of a check.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ipnet::Ipv4Net;
use regent_infra::host::user::PrivateListener;
use regent_model::config::{HostPort, Limit};
use regent_model::name::NodeName;
use tokio::io::copy_bidirectional;
use tokio::task::JoinSet;

use super::command::{Commands, MAX_OUTPUT};
use super::record::{Attempt, Failure, GOOD, UNOBSERVED};
use super::route::Route;
use super::vantage::Vantages;
use super::{Check, http};
use crate::clock::Clock;

/// The variable that holds the number of a ledger's record.
const RECORD: &str = "REGENT_RECORD";

/// The most that a ledger's `list` command may print, in bytes: about a million records.
const MAX_LIST: usize = 16 << 20;

/// The least time limit of a ledger's `list` command.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The most connections that one attempt has open through one forwarded port. Further ones wait.
const MAX_FORWARDED: usize = 16;

/// What the attempts of all checks share.
pub(super) struct Shared {
    pub(super) clock: Clock,
    pub(super) vantages: Vantages,
    /// The addresses that the host reaches only in the lab's network.
    pub(super) lab: Option<Ipv4Net>,
    /// None if no check has a command.
    pub(super) commands: Option<Commands>,
}

/// A check, with everything that it needs to make attempts.
pub(super) struct Attempter {
    pub(super) check: Check,
    /// The nodes on which its connections may start.
    pub(super) origins: Vec<NodeName>,
    pub(super) shared: Arc<Shared>,
}

/// What an attempt does.
#[derive(Clone, Copy)]
enum Task {
    /// The check's request, connection or command. A ledger writes the record of this number.
    Regular(Option<u64>),
    List,
}

impl Attempter {
    /// Makes one attempt. A ledger check writes the record `number`.
    pub(super) async fn attempt(&self, number: Option<u64>) -> Attempt {
        let (attempt, _) = self.perform(Task::Regular(number)).await;
        attempt
    }

    /// Runs a ledger's `list` command. Also returns the numbers among `issued` that it printed.
    pub(super) async fn list(&self, issued: Range<u64>) -> (Attempt, Vec<u64>) {
        let (attempt, output) = self.perform(Task::List).await;
        (attempt, numbers(&output, &issued))
    }

    async fn perform(&self, task: Task) -> (Attempt, Vec<u8>) {
        let (shared, spec) = (&*self.shared, &self.check.spec);
        let route = match spec.needs_node() {
            true => shared.vantages.route(&self.origins).await,
            false => Ok(Route::Host { lab: shared.lab }),
        };
        let start = shared.clock.now();
        let mut attempt = Attempt {
            check: spec.name.clone(),
            from: String::new(),
            start,
            end: start,
            outcome: GOOD.to_owned(),
            detail: String::new(),
            number: None,
        };
        let failure = match route {
            Err(failure) => failure,
            Ok(route) => {
                route.origin().clone_into(&mut attempt.from);
                if let Task::Regular(number) = task {
                    attempt.number = number;
                }
                let result = self.execute(task, &route).await;
                attempt.end = shared.clock.now();
                match result {
                    Ok(output) => return (attempt, output),
                    Err(failure) => shared.vantages.attribute(&route, start, failure).await,
                }
            }
        };
        (attempt.outcome, attempt.detail) = (failure.outcome, failure.detail);
        (attempt, Vec::new())
    }

    async fn execute(&self, task: Task, route: &Route) -> Result<Vec<u8>, Failure> {
        let spec = &self.check.spec;
        let url = spec.http.as_ref();
        let Some(address) = url.map(|url| &url.address).or(spec.tcp.as_ref()) else {
            return self.command(task, route).await;
        };
        let mut awaited = "connection to";
        let request = async {
            let stream = route.connect(address).await?;
            awaited = "response from";
            match url {
                Some(url) => http::get(stream, spec, url, self.check.tls.clone()).await,
                None => Ok(()),
            }
        };
        let result = node_time::timeout(spec.time_limit(), request).await;
        match result {
            Ok(result) => result.map(|()| Vec::new()),
            Err(_) => {
                let limit = Limit(spec.time_limit());
                let detail = format!("no {awaited} {address} within {limit}");
                Err(Failure::new("timeout", detail))
            }
        }
    }

    /// Runs the task's command, with a local port for each entry of `forward`.
    async fn command(&self, task: Task, route: &Route) -> Result<Vec<u8>, Failure> {
        let spec = &self.check.spec;
        let Some(commands) = &self.shared.commands else {
            return Err(Failure::new(UNOBSERVED, "commands were not set up"));
        };
        let (mut variables, mut relays) = (Vec::new(), JoinSet::new());
        let relayed = Arc::new(Relayed::default());
        for (name, to) in &spec.forward {
            let listener = PrivateListener::bind(0);
            let bound = listener.and_then(|listener| Ok((listener.local_addr()?, listener)));
            let (address, listener) = bound.map_err(|error| {
                Failure::new(UNOBSERVED, format!("cannot listen on loopback: {error}"))
            })?;
            variables.extend([
                (name.clone(), address.to_string()),
                (format!("{name}_HOST"), address.ip().to_string()),
                (format!("{name}_PORT"), address.port().to_string()),
            ]);
            let relayed = Arc::clone(&relayed);
            relays.spawn(relay(listener, route.clone(), to.clone(), relayed));
        }
        let limit = spec.time_limit();
        let (words, limit, max_output) = match task {
            Task::List => (spec.ledger.list.clone(), limit.max(LIST_TIMEOUT), MAX_LIST),
            Task::Regular(None) => (spec.exec.clone(), limit, MAX_OUTPUT),
            Task::Regular(Some(number)) => {
                let mut words = spec.ledger.write.clone();
                if !words.iter().any(|word| word.contains(RECORD)) {
                    words.push(number.to_string());
                }
                variables.push((RECORD.to_owned(), number.to_string()));
                (words, limit, MAX_OUTPUT)
            }
        };
        let result = commands.run(&words, &variables, limit, max_output).await;
        relayed.amend(result)
    }
}

/// What became of the connections that one command made to its forwarded ports.
#[derive(Default)]
struct Relayed {
    any_accepted: AtomicBool,
    any_connected: AtomicBool,
    first_failure: OnceLock<Failure>,
}

impl Relayed {
    /// Adds to a command's result what it could not see. A forwarded port accepts a connection even if its destination
    /// does not, and a client may then exit with 0.
    fn amend(&self, result: Result<Vec<u8>, Failure>) -> Result<Vec<u8>, Failure> {
        let reached_nothing = self.any_accepted.load(Ordering::Relaxed)
            && !self.any_connected.load(Ordering::Relaxed);
        match (result, self.first_failure.get()) {
            (Ok(output), _) if !reached_nothing => Ok(output),
            (Ok(_), None) => Err(Failure::new(
                "closed",
                "the command exited before its forwarded connection was established",
            )),
            (Ok(_), Some(cause)) => Err(cause.clone()),
            (Err(_), Some(cause)) if !cause.is_observed() => Err(cause.clone()),
            (Err(failure), Some(cause)) => {
                let detail = format!("{}; {}", cause.detail, failure.detail);
                Err(Failure::new(failure.outcome, detail))
            }
            (Err(failure), None) => Err(failure),
        }
    }
}

/// Forwards the listener's connections to `to`, until it is dropped.
async fn relay(
    mut listener: PrivateListener,
    route: Route,
    to: HostPort,
    relayed: Arc<Relayed>,
) -> std::io::Result<Infallible> {
    let mut connections = JoinSet::new();
    loop {
        while connections.len() >= MAX_FORWARDED {
            connections.join_next().await;
        }
        let mut local = listener.accept().await?;
        relayed.any_accepted.store(true, Ordering::Relaxed);
        let (route, to, relayed) = (route.clone(), to.clone(), Arc::clone(&relayed));
        connections.spawn(async move {
            // The command sees any error as a closed connection.
            let _ = local.set_nodelay(true);
            let connected = route.connect(&to).await;
            match connected {
                Ok(mut remote) => {
                    relayed.any_connected.store(true, Ordering::Relaxed);
                    let _ = copy_bidirectional(&mut local, &mut remote).await;
                }
                Err(failure) => {
                    let _ = relayed.first_failure.set(failure);
                }
            }
        });
    }
}

/// The numbers among `issued` in a list of any layout, in order.
fn numbers(output: &[u8], issued: &Range<u64>) -> Vec<u64> {
    let words = output.split(|byte| !byte.is_ascii_digit());
    let all = words.filter_map(|digits| std::str::from_utf8(digits).ok()?.parse::<u64>().ok());
    let own: BTreeSet<u64> = all.filter(|number| issued.contains(number)).collect();
    own.into_iter().collect()
}
