//! Parses the probe's log.

use regent_model::name::NodeName;

use super::alignment::Alignment;
use super::{Event, Record, What};
use crate::clock::Moment;
use crate::evidence::Phases;
use crate::history::Write;

/// Why a log gives no measurements.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LogError {
    #[error("the start of its log is missing")]
    NoStart,
    #[error("its container restarted")]
    Restarted,
    #[error("its informers delivered none of the writes before the fault")]
    NoDeliveries,
    #[error("its log ends before the run does")]
    Incomplete,
}

/// A probe's log, with the probe's own times.
#[derive(Debug, Default)]
pub(super) struct Log {
    starts: usize,
    /// Whether every controller has started.
    pub(super) is_ready: bool,
    /// The last line of standard error that the probe itself wrote.
    pub(super) last_error: Option<String>,
    until: Moment,
    events: Vec<Event>,
}

impl Log {
    /// Parses lines in the container runtime's format, `TIME STREAM F TEXT`. Skips whatever is malformed. The log numbers
    /// controllers and API servers by their place in `servers`.
    pub(super) fn parse(text: &str, servers: &[NodeName]) -> Self {
        let mut log = Self::default();
        for line in text.lines() {
            if let Some((_, error)) = line.split_once(" stderr F client-go-probe: ") {
                log.last_error = Some(error.to_owned());
            } else if let Some((_, records)) = line.split_once(" stdout F ") {
                for record in records.split(';') {
                    log.add(record, servers);
                }
            }
        }
        // Rotated files are read after the current one.
        log.events.sort_by_key(|event| event.at);
        log
    }

    fn add(&mut self, record: &str, servers: &[NodeName]) -> Option<()> {
        let mut words = record.split(' ');
        let (at, kind) = (Moment(words.next()?.parse().ok()?), words.next()?);
        let server = |word: &str| servers.get(word.parse::<usize>().ok()?).cloned();
        match kind {
            "start" => self.starts += 1,
            "ready" => self.is_ready = true,
            "alive" => self.until = self.until.max(at),
            _ => {
                let (controller, number) = (server(words.next()?)?, words.next()?);
                let replica = number.parse().ok();
                let what = match kind {
                    "seen" => What::Seen {
                        version: number.parse().ok()?,
                    },
                    "renew" => What::Renew { replica: replica? },
                    "resign" => What::Resign { replica: replica? },
                    "connect" => What::Connect {
                        replica: replica?,
                        server: server(words.next()?),
                    },
                    _ => return None,
                };
                self.events.push(Event {
                    at,
                    controller,
                    what,
                });
            }
        }
        Some(())
    }

    /// Returns the lines of `client-go.jsonl` for the pod on `node`.
    pub(super) fn records(
        self,
        node: &NodeName,
        servers: &[NodeName],
        writes: &[Write],
        phases: Phases,
    ) -> Result<Vec<Record>, LogError> {
        match self.starts {
            0 => return Err(LogError::NoStart),
            1 => {}
            _ => return Err(LogError::Restarted),
        }
        let alignment = Alignment::of(&self.events, writes, phases);
        let alignment = alignment.ok_or(LogError::NoDeliveries)?;
        let until = alignment.convert(self.until);
        if until < phases.end {
            return Err(LogError::Incomplete);
        }
        let probe = Record::Probe {
            node: node.clone(),
            controllers: servers.to_vec(),
            until,
            clock_error_us: alignment.error_us,
        };
        let events = self.events.into_iter().map(|event| {
            let at = alignment.convert(event.at);
            Record::Event(Event { at, ..event })
        });
        Ok(std::iter::once(probe).chain(events).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fixture::evidence;
    use crate::history::Fate;

    fn servers() -> Vec<NodeName> {
        ["m1", "m2"].map(|name| name.parse().unwrap()).to_vec()
    }

    fn line(records: &str) -> String {
        format!("2026-11-26T18:00:00.1Z stdout F {records}\n")
    }

    /// Writes of 4 ms each: two in the fixture's baseline, and one just before its end.
    fn records(log: &str) -> Result<Vec<Record>, LogError> {
        let writes = [(7, 2_000_000), (8, 3_000_000), (9, 64_000_000)];
        let writes = writes.map(|(version, start)| Write {
            name: String::new(),
            content: String::new(),
            start: Moment(start),
            end: Moment(start + 4_000),
            fate: Fate::Acknowledged(version),
        });
        let (node, phases) = ("w1".parse().unwrap(), evidence().run.phases);
        Log::parse(log, &servers()).records(&node, &servers(), &writes, phases)
    }

    #[test]
    fn the_log_is_aligned_by_its_quickest_delivery() {
        // The probe started 1.5 s after the run's clock.
        let log = [
            line("62502000 seen 0 9;64000000 alive"),
            line("1 start;10 connect 1 0 1;20 connect 1 2 -1;30 renew 1 0;40 ready"),
            line("530000 seen 0 7;1502000 seen 1 8;1600000 resign 1 0"),
            line("soon seen 0 7;5 seen 2 7;5 seen 0;5 renew 0 x;5 other 0 0"),
            "now stderr F client-go-probe: no route\nnow stderr F I0101 klog\ncut sh".to_owned(),
        ]
        .concat();
        let parsed = Log::parse(&log, &servers());
        assert!(parsed.is_ready);
        assert_eq!(parsed.last_error.as_deref(), Some("no route"));
        let records = records(&log).unwrap();
        let lines = records.iter().map(|it| serde_json::to_string(it).unwrap());
        let lines: Vec<_> = lines.collect();
        assert_eq!(
            lines,
            [
                r#"{"record":"probe","node":"w1","controllers":["m1","m2"],"until_us":65500000,"clock_error_us":4000}"#,
                r#"{"record":"event","at_us":1500010,"controller":"m2","event":"connect","replica":0,"server":"m2"}"#,
                r#"{"record":"event","at_us":1500020,"controller":"m2","event":"connect","replica":2,"server":null}"#,
                r#"{"record":"event","at_us":1500030,"controller":"m2","event":"renew","replica":0}"#,
                r#"{"record":"event","at_us":2030000,"controller":"m1","event":"seen","version":7}"#,
                r#"{"record":"event","at_us":3002000,"controller":"m2","event":"seen","version":8}"#,
                r#"{"record":"event","at_us":3100000,"controller":"m2","event":"resign","replica":0}"#,
                r#"{"record":"event","at_us":64002000,"controller":"m1","event":"seen","version":9}"#,
            ]
        );
        let read = |line: &String| serde_json::from_str::<Record>(line).unwrap();
        assert_eq!(Vec::from_iter(lines.iter().map(read)), records);
    }

    #[test]
    fn a_log_that_does_not_cover_the_run_is_refused() {
        for (log, error) in [
            ("5 seen 0 7", LogError::NoStart),
            ("1 start;5 seen 0 7;1 start", LogError::Restarted),
            ("1 start;5 seen 0 9", LogError::NoDeliveries),
            ("1 start;5 seen 0 7;9 alive", LogError::Incomplete),
        ] {
            assert_eq!(records(&line(log)), Err(error));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 50, ..regent_testing::seeded(1) })]

        #[test]
        fn any_log_gives_events_in_time_order(
            log in "((18446744073709551615|[0-9]{1,8}) (seen|renew|connect|alive|.)( -?[0-9]){0,3};){0,20}"
        ) {
            let records = records(&line(&format!("1 start;5 seen 0 7;999999999 alive;{log}"))).unwrap();
            let times = records.iter().filter_map(Record::event).map(|event| event.at);
            prop_assert!(times.is_sorted());
        }
    }
}
