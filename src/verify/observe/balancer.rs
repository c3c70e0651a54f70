//! Reads a load balancer's journal: haproxy's health checks, and keepalived's virtual IP changes.

use std::time::Duration;

use jiff::Timestamp;
use regent_infra::node::Node;
use serde::Deserialize;

use super::recorder::Recorder;
use crate::observation::{Occurrence, ServerState};

/// The polling interval. The journal's timestamps are exact, however late they are read.
const PAUSE: Duration = Duration::from_secs(2);

/// A poll takes tens of milliseconds. If the load balancer is down, a later poll catches up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Polls one load balancer's journal from `since` on, until it is dropped. A container shares this host's clock; for
/// other nodes, `offset` corrects the timestamps.
pub(super) struct Journal {
    node: Node,
    recorder: Recorder,
    since: Timestamp,
    cursor: Option<String>,
    offset: jiff::SignedDuration,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "__CURSOR")]
    cursor: String,
    #[serde(rename = "__REALTIME_TIMESTAMP")]
    micros: String,
    /// Not a string if it is not UTF-8, which is never true of haproxy's or keepalived's lines.
    #[serde(rename = "MESSAGE")]
    message: serde_json::Value,
}

impl Journal {
    pub(super) async fn open(node: Node, recorder: Recorder) -> Self {
        let offset = offset(&node).await.unwrap_or_default();
        let since = recorder.clock.wall() + offset;
        Self {
            node,
            recorder,
            since,
            cursor: None,
            offset,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            self.poll().await;
            node_time::sleep(PAUSE).await;
        }
    }

    async fn poll(&mut self) {
        let from = match &self.cursor {
            Some(cursor) => format!("--after-cursor={cursor}"),
            None => format!("--since=@{}", self.since.as_second()),
        };
        let argv = [
            "journalctl",
            "--unit=haproxy",
            "--unit=keepalived",
            "--unit=regent-haproxy",
            "--unit=regent-keepalived",
            "--output=json",
            "--output-fields=MESSAGE",
            "--quiet",
            "--no-pager",
            &from,
        ];
        let Ok(text) = self
            .node
            .command(argv)
            .deadline(REQUEST_TIMEOUT)
            .run()
            .await
        else {
            return;
        };
        for line in text.lines() {
            let Ok(entry) = serde_json::from_str::<Entry>(line) else {
                continue;
            };
            self.cursor = Some(entry.cursor);
            let stamp = entry
                .micros
                .parse()
                .ok()
                .and_then(|micros| Timestamp::from_microsecond(micros).ok());
            let (Some(stamp), Some(message)) = (stamp, entry.message.as_str()) else {
                continue;
            };
            if stamp < self.since {
                continue; // journalctl rounds down to the second
            }
            if let Some(what) = parse(self.node.name().as_str(), message) {
                let at = self.recorder.clock.at_wall(stamp - self.offset);
                self.recorder.note(at, Duration::ZERO, what);
            }
        }
    }
}

/// Measures how far the node's clock is ahead of this host's, using the fastest of three round trips.
async fn offset(node: &Node) -> Option<jiff::SignedDuration> {
    let mut best: Option<(Duration, jiff::SignedDuration)> = None;
    for _ in 0..3 {
        let (sent, before) = (std::time::Instant::now(), Timestamp::now());
        let answer = node
            .command(["date", "+%s%N"])
            .deadline(REQUEST_TIMEOUT)
            .run()
            .await
            .ok()?;
        let took = sent.elapsed();
        let theirs = Timestamp::from_nanosecond(answer.trim().parse().ok()?).ok()?;
        let middle = before + took / 2;
        if best.is_none_or(|(quickest, _)| took < quickest) {
            best = Some((took, theirs.duration_since(middle)));
        }
    }
    // An offset below the round-trip time means the same clock.
    let (took, offset) = best?;
    let same = offset.unsigned_abs() < took;
    Some(if same {
        jiff::SignedDuration::ZERO
    } else {
        offset
    })
}

/// Reads a line that a node has logged; none if it is not about a server's health or the endpoint's address.
///
/// `Server control-plane/m2 is DOWN, reason: Layer4 timeout, check duration: 300ms. 2 active and …` or
/// `Health check for server control-plane/m2 failed, reason: Layer4 timeout, check duration: 300ms, status: 2/3 UP.`
fn parse(node: &str, message: &str) -> Option<Occurrence> {
    if message == "(endpoint) Entering MASTER STATE" {
        let node = node.to_owned();
        return Some(Occurrence::VirtualIp { node });
    }
    // haproxy's warnings repeat the same information.
    if message.starts_with('[') {
        return None;
    }
    let (rest, check) = match message.split_once("Health check for server ") {
        Some((_, rest)) => (rest, true),
        None => (message.split_once("Server ")?.1, false),
    };
    let (name, rest) = rest.split_once(' ')?;
    // The servers of the other backend are never checked.
    let server = name.strip_prefix("control-plane/")?;
    let state = match (check, rest) {
        (true, rest) if rest.starts_with("failed") => ServerState::Failing,
        (false, rest) if rest.starts_with("is DOWN") => ServerState::Down,
        (false, rest) if rest.starts_with("is UP") => ServerState::Up,
        _ => return None,
    };
    let reason = rest
        .split_once("reason: ")
        .map_or(rest, |(_, reason)| reason);
    let reason = reason
        .split(". ")
        .next()
        .unwrap_or(reason)
        .trim_end_matches('.');
    Some(Occurrence::Server {
        server: server.to_owned(),
        state,
        reason: reason.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn haproxys_lines_about_servers_are_read() {
        for (line, server, state, reason) in [
            (
                "<133>Server control-plane/m2 is DOWN, reason: Layer4 timeout, check duration: 301ms. 2 active and 0 \
                 backup servers left. 3 sessions active, 0 requeued, 0 remaining in queue.",
                "m2",
                ServerState::Down,
                "Layer4 timeout, check duration: 301ms",
            ),
            (
                "Server control-plane/m2 is UP, reason: Layer7 check passed, code: 200, check duration: 4ms. 3 active \
                 and 0 backup servers online. 0 sessions requeued, 0 total in queue.",
                "m2",
                ServerState::Up,
                "Layer7 check passed, code: 200, check duration: 4ms",
            ),
            (
                "Health check for server control-plane/m3 failed, reason: Layer6 timeout, check duration: 2000ms, \
                 status: 2/3 UP.",
                "m3",
                ServerState::Failing,
                "Layer6 timeout, check duration: 2000ms, status: 2/3 UP",
            ),
        ] {
            let (server, reason) = (server.to_owned(), reason.to_owned());
            let expected = Occurrence::Server {
                server,
                state,
                reason,
            };
            assert_eq!(parse("lb1", line), Some(expected));
        }
        for other in [
            "Health check for server control-plane/m3 succeeded, reason: Layer7 check passed, status: 3/3 UP.",
            "backend control-plane has no server available!",
            "Server unchecked/m1 is UP (leaving forced drain).",
            "(endpoint) Receive advertisement timeout",
            "[WARNING]  (340) : Server control-plane/m1 is DOWN. 2 active and 0 backup servers left.",
            "198.18.0.1:40112 [22/Nov/2026:20:00:00.000] kubernetes control-plane/m1 1/0/5 100 -- 4/4/3/1/0 0/0",
            "",
        ] {
            assert_eq!(parse("lb1", other), None, "{other}");
        }
        let node = "lb1".to_owned();
        let taken = parse("lb1", "(endpoint) Entering MASTER STATE");
        assert_eq!(taken, Some(Occurrence::VirtualIp { node }));
        assert_eq!(parse("lb1", "(endpoint) Entering BACKUP STATE"), None);
    }
}
