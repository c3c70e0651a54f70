//! Compares regent's linearizability checker with porcupine (`github.com/anishathalye/porcupine`) on 1000 generated
//! histories and on those in the evidence directories given as arguments. Fails if the two disagree. Also measures the
//! search on one history of 100 000 calls.

#![expect(
    clippy::print_stdout,
    reason = "a program of its own, whose output is its result"
)]

use std::error::Error;
use std::fs;
use std::io::Write as _;
use std::process::Command;
use std::time::Instant;

use regent_linearizable::{Finding, Model, Operation, linearize};
use serde_json::{Value, json};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// A register with create, read, write, compare-and-swap and delete, which is how `regent verify` uses ConfigMaps.
struct Register;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ask {
    Read,
    Create(u64),
    Write(u64),
    Swap(u64, u64),
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Done,
    Holds(u64),
    Absent,
    Conflict,
    Unknown,
}

impl Model for Register {
    type State = Option<u64>;
    type Call = (Ask, Answer);

    fn step(held: &Option<u64>, call: &(Ask, Answer)) -> Option<Option<u64>> {
        let held = *held;
        match *call {
            (Ask::Delete, Answer::Absent) => Some(None),
            (_, Answer::Absent) => held.is_none().then_some(None),
            (Ask::Read, Answer::Holds(value)) => (held == Some(value)).then_some(held),
            (Ask::Read, _) => None,
            (Ask::Create(value), Answer::Conflict) => Some(held.or(Some(value))),
            (Ask::Create(value), _) => held.is_none().then_some(Some(value)),
            (Ask::Write(value), _) => held.map(|_| Some(value)),
            (Ask::Swap(from, to), Answer::Conflict) => {
                Some(if held == Some(from) { Some(to) } else { held })
            }
            (Ask::Swap(from, to), _) => (held == Some(from)).then_some(Some(to)),
            (Ask::Delete, _) => held.map(|_| None),
        }
    }
}

type History = Vec<Operation<(Ask, Answer)>>;

/// The number of calls that a run's clients make in three hours.
const LONG: u64 = 100_000;

/// The memory limit for the long history, in KiB: its calls, plus a few times as much for the search's cache.
const MOST: u64 = 256 << 10;

/// A deterministic pseudo-random generator (Marsaglia's xorshift).
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}

/// Generates a history of eight clients on a correct register. Each call takes effect at a random instant in its
/// interval. Unless `well` is set, some responses are lost, and about half of the histories contain false reads.
fn generated(numbers: &mut Numbers, calls: u64, well: bool) -> History {
    let mut happened: Vec<(u64, u64, u64, Ask)> = Vec::new();
    for client in 0..8 {
        let mut now = client;
        for _ in 0..calls / 8 {
            let start = now + numbers.below(20);
            let end = start + 1 + numbers.below(40);
            let (one, other) = (numbers.below(6), numbers.below(6));
            let ask = match numbers.below(10) {
                0 => Ask::Create(one),
                1 => Ask::Delete,
                2 | 3 => Ask::Write(one),
                4 | 5 => Ask::Swap(one, other),
                _ => Ask::Read,
            };
            happened.push((start + numbers.below(end - start + 1), start, end, ask));
            now = end + 1;
        }
    }
    happened.sort_by_key(|(at, ..)| *at);
    let mut held = None;
    let lie = numbers.below(2 * happened.len() as u64);
    let answer = |(place, (_, start, end, ask)): (usize, (u64, u64, u64, Ask))| {
        let before = held;
        let answer = match ask {
            Ask::Read => before.map_or(Answer::Absent, Answer::Holds),
            Ask::Create(value) if before.is_none() => {
                held = Some(value);
                Answer::Done
            }
            Ask::Create(_) => Answer::Conflict,
            _ if before.is_none() => Answer::Absent,
            Ask::Write(value) => {
                held = Some(value);
                Answer::Done
            }
            Ask::Swap(from, to) if before == Some(from) => {
                held = Some(to);
                Answer::Done
            }
            Ask::Swap(..) => Answer::Conflict,
            Ask::Delete => {
                held = None;
                Answer::Done
            }
        };
        let answer = match answer {
            answer if well => answer,
            Answer::Holds(value) if place as u64 >= lie => Answer::Holds(value + 1),
            _ if ask != Ask::Read && numbers.below(50) == 0 => Answer::Unknown,
            answer => answer,
        };
        Operation {
            call: (ask, answer),
            start,
            end: (answer != Answer::Unknown).then_some(end),
        }
    };
    let all = happened.into_iter().enumerate().map(answer);
    all.collect()
}

/// Reads the histories of a run's registers from its evidence directory.
fn recorded(directory: &str) -> Result<Vec<History>> {
    let mut found = std::collections::BTreeMap::<String, History>::new();
    for line in fs::read_to_string(format!("{directory}/history.jsonl"))?.lines() {
        let line: Value = serde_json::from_str(line)?;
        if line["record"] != "call" {
            continue;
        }
        let number = |value: &Value| value.as_u64().unwrap_or_default();
        let (ask, answer) = (&line["ask"], &line["answer"]);
        let ask = match ask.as_str() {
            Some("read") => Ask::Read,
            Some(_) => Ask::Delete,
            None if ask["create"].is_u64() => Ask::Create(number(&ask["create"])),
            None if ask["write"].is_u64() => Ask::Write(number(&ask["write"])),
            None => Ask::Swap(number(&ask["swap"]["from"]), number(&ask["swap"]["to"])),
        };
        let answer = match answer.as_str() {
            Some("done") => Answer::Done,
            Some("absent") => Answer::Absent,
            Some("conflict") => Answer::Conflict,
            None if answer["holds"].is_u64() => Answer::Holds(number(&answer["holds"])),
            // A failed read or a rejected call says nothing about the register.
            _ if ask == Ask::Read || !answer["rejected"].is_null() => continue,
            _ => Answer::Unknown,
        };
        let register = line["register"].as_str().unwrap_or_default();
        found
            .entry(register.to_owned())
            .or_default()
            .push(Operation {
                call: (ask, answer),
                start: number(&line["start_us"]),
                end: (answer != Answer::Unknown).then(|| number(&line["end_us"])),
            });
    }
    Ok(found.into_values().collect())
}

/// Formats a history as the JSON line that main.go reads.
fn line(history: &History) -> String {
    let calls = history.iter().map(|Operation { call, start, end }| {
        let (ask, from, to) = match call.0 {
            Ask::Read => ("read", 0, 0),
            Ask::Create(value) => ("create", 0, value),
            Ask::Write(value) => ("write", 0, value),
            Ask::Swap(from, to) => ("swap", from, to),
            Ask::Delete => ("delete", 0, 0),
        };
        let (answer, value) = match call.1 {
            Answer::Done => ("done", 0),
            Answer::Holds(value) => ("holds", value),
            Answer::Absent => ("absent", 0),
            Answer::Conflict => ("conflict", 0),
            Answer::Unknown => ("unknown", 0),
        };
        json!({"start": start, "end": end, "ask": ask, "from": from, "to": to, "answer": answer, "value": value})
    });
    Value::from_iter(calls).to_string()
}

/// Returns the peak memory of this process, in KiB.
fn peak() -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.and_then(|peak| peak.split_whitespace().next());
    Ok(peak.ok_or("no VmHWM")?.parse()?)
}

/// Searches a long history. Returns the seconds taken and the peak memory of this process so far.
fn long(numbers: &mut Numbers) -> Result<(f64, u64)> {
    let history = generated(numbers, LONG, true);
    let begun = Instant::now();
    let found = linearize::<Register>(None, &history, u64::MAX);
    let (took, memory) = (begun.elapsed().as_secs_f64(), peak()?);
    match found {
        Finding::Order(_) if memory <= MOST => Ok((took, memory)),
        Finding::Order(_) => Err(format!("{LONG} calls took {} MiB", memory >> 10).into()),
        _ => Err(format!("no order was found for {LONG} calls that have one").into()),
    }
}

fn main() -> Result {
    let mut numbers = Numbers(1);
    let mut histories: Vec<_> = (0..1000)
        .map(|_| generated(&mut numbers, 200, false))
        .collect();
    let made = histories.len();
    for directory in std::env::args().skip(1) {
        histories.extend(recorded(&directory)?);
    }
    let path = std::env::temp_dir().join(format!("regent-histories-{}", std::process::id()));
    let mut file = fs::File::create(&path)?;
    for history in &histories {
        writeln!(file, "{}", line(history))?;
    }
    let begun = Instant::now();
    let found = histories
        .iter()
        .map(|history| linearize::<Register>(None, history, u64::MAX));
    let ours: Vec<bool> = found
        .map(|found| matches!(found, Finding::Order(_)))
        .collect();
    let (took, memory) = (begun.elapsed(), peak()?);

    let beside = concat!(env!("CARGO_MANIFEST_DIR"), "/porcupine");
    let output = Command::new("go")
        .args(["run", "."])
        .arg(&path)
        .current_dir(beside)
        .output();
    fs::remove_file(&path)?;
    let output = output?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    let said = String::from_utf8(output.stdout)?;
    let said: Vec<_> = said.lines().collect();
    let [theirs @ .., nanoseconds, kib] = &said[..] else {
        return Err("porcupine said nothing".into());
    };
    let sound = ours.iter().filter(|sound| **sound).count();
    let calls: usize = histories.iter().map(Vec::len).sum();
    println!(
        "{made} generated histories and {} recorded ones, {calls} calls; {sound} are linearizable\n",
        histories.len() - made
    );
    println!("| | time | most memory |\n|---|---|---|");
    let row = |who: &str, seconds: f64, kib: u64| {
        println!("| {who} | {:.1} ms | {} MiB |", seconds * 1e3, kib >> 10);
    };
    row("regent", took.as_secs_f64(), memory);
    row("porcupine", nanoseconds.parse::<f64>()? / 1e9, kib.parse()?);
    let (seconds, kib) = long(&mut numbers)?;
    row("regent, 100 000 calls in one history", seconds, kib);
    let differ = ours
        .iter()
        .zip(theirs)
        .position(|(ours, theirs)| ours.to_string() != **theirs);
    match differ {
        None if theirs.len() == ours.len() => Ok(()),
        _ => Err(format!("they disagree about history {differ:?}").into()),
    }
}
