//! Limits the request rate to what this host can sustain, so that overload is not reported as an outage.

use std::time::Duration;

use crate::host::busy_during;

/// The length of the CPU measurement. A burst of activity in it only lowers the rate.
const CPU_SAMPLE: Duration = Duration::from_secs(1);

/// Requests per second for each probe, with the highest CPU use without load that allows the rate. The load must leave
/// half of the CPUs to a returning node or a command. On two CPUs that an idle cluster kept a fifth busy, 10 per second
/// left less than that, and 20 per second made 3 of 20 runs exceed a budget. At 5 per second none of 20 did.
const RATES: [(u32, f64); 2] = [(20, 0.1), (10, 0.15)];

/// The rate on a host that is too busy for any of [`RATES`].
const SLOWEST: u32 = 5;

/// Returns the request rate that this host can sustain, and what limits it. `may_grow` says whether a command may make a
/// control plane of one node highly available. That node does not show what the load will cost on three.
pub(super) async fn choose(may_grow: bool) -> (u32, String) {
    if may_grow {
        return (SLOWEST, "the command may add nodes".to_owned());
    }
    let ((), busy) = busy_during(tokio::time::sleep(CPU_SAMPLE)).await;
    let percent = busy * 100.0;
    let reason = format!("this host's CPUs are {percent:.0} % busy before the load");
    (rate_hz(busy), reason)
}

/// Returns the request rate for a baseline and every run compared with it.
pub async fn lasting_rate_hz() -> u32 {
    choose(false).await.0
}

fn rate_hz(busy: f64) -> u32 {
    let rate = RATES.into_iter().find(|(_, most)| busy < *most);
    rate.map_or(SLOWEST, |(rate, _)| rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host that was 19 % busy began at 20 per second, and had to lower the rate twice.
    #[test]
    fn a_busy_host_gets_a_lower_rate() {
        let rates = [0.0, 0.12, 0.19, 1.0].map(rate_hz);
        assert_eq!(rates, [20, 10, 5, 5]);
    }

    /// A rate of 10 per second that one node sustained caused an 84 s outage once there were three.
    #[tokio::test]
    async fn room_is_left_for_nodes_that_may_come() {
        assert_eq!(choose(true).await, (5, "the command may add nodes".into()));
    }
}
