//! Waits in the nodes' time, which `hypervisor.slowdown` slows. Use these instead of tokio's for anything on a node.

pub use regent_load::node_time::{enter, now, on_host, since, sleep, slowdown, timeout};

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use regent_load::{Clock, Moment};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timeout_lasts_longer_in_slowed_time() {
        let waited = |limit| {
            timeout(
                Duration::from_millis(limit),
                tokio::time::sleep(Duration::from_millis(100)),
            )
        };
        enter(30);
        assert!(waited(20).await.is_ok());
        enter(1);
        assert!(
            timeout(Duration::from_millis(20), std::future::pending::<()>())
                .await
                .is_err()
        );
    }

    #[test]
    fn a_run_is_measured_in_the_nodes_time() {
        enter(20);
        let clock = Clock::start();
        enter(1);
        let (epoch, minute) = (clock.instant(Moment(0)), Duration::from_secs(60));
        let three_seconds = Moment(3_000_000);
        assert_eq!(clock.at(epoch + minute), three_seconds);
        assert_eq!(clock.at_wall(clock.wall() + minute), three_seconds);
        assert_eq!(clock.instant(three_seconds), epoch + minute);
    }
}
