//! Failpoints for tests of interruptions: `up` kills itself, as a power cut would.
//!
//! * `REGENT_FAILPOINT='join worker w1/after'` kills it right after that action, `…/before` right before it, and
//!   `…/during:1500` 1500 ms after its start.
//! * `each:FILE` kills it at the first point that the file does not list yet, after adding that point to the file.
//! * `sample:N:SEED:FILE` is like `each`, for about one point in N. The seed decides which.
//! * `list:FILE` never kills it, and adds every point that it reaches to the file.
//!
//! A CA rotation is not an action of `up`, but has a point after each of its steps, such as `show authorities
//! m1/after`. So has the installation of a host node, such as `install containerd server1/after`.

use std::fmt;
use std::fs::{self, File};
use std::io::Write as _;
use std::num::NonZeroU8;
use std::sync::LazyLock;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_store::Sha256;
use tokio_util::task::AbortOnDropHandle;

use crate::Action;

/// The environment variable that sets a failpoint.
const VARIABLE: &str = "REGENT_FAILPOINT";

/// The `during` delay of `each` and `list`: long enough for an action to start, and too short for most to finish.
const DEFAULT_DELAY: Duration = Duration::from_millis(700);

static CONFIGURED: LazyLock<Option<Failpoints>> =
    LazyLock::new(|| Failpoints::parse(&std::env::var(VARIABLE).ok()?));

/// A moment relative to an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub(super) enum Moment {
    #[display("before")]
    Before,
    #[display("during:{}", _0.as_millis())]
    During(Duration),
    #[display("after")]
    After,
}

/// Where the process is killed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Failpoints {
    /// At one moment of the action with this display name.
    At(String, Moment),
    /// At every point that this file does not list yet.
    Each(Utf8PathBuf),
    /// Like `Each`, at the points of a sample.
    Sample {
        one_in: NonZeroU8,
        seed: String,
        file: Utf8PathBuf,
    },
    /// Nowhere. The points are added to this file.
    List(Utf8PathBuf),
}

impl Failpoints {
    fn parse(text: &str) -> Option<Self> {
        match text.split_once(':') {
            Some(("each", file)) => return Some(Self::Each(file.into())),
            Some(("list", file)) => return Some(Self::List(file.into())),
            Some(("sample", rest)) => {
                let (one_in, rest) = rest.split_once(':')?;
                let (seed, file) = rest.split_once(':')?;
                let (one_in, seed, file) = (one_in.parse().ok()?, seed.to_owned(), file.into());
                return Some(Self::Sample { one_in, seed, file });
            }
            _ => {}
        }
        let (action, moment) = text.rsplit_once('/')?;
        let moment = match moment.split_once(':') {
            None if moment == "before" => Moment::Before,
            None if moment == "after" => Moment::After,
            Some(("during", millis)) => Moment::During(Duration::from_millis(millis.parse().ok()?)),
            _ => return None,
        };
        Some(Self::At(action.to_owned(), moment))
    }

    /// The delay of this action's `during` point, if it has one.
    fn delay_during(&self, action: &str) -> Option<Duration> {
        match self {
            Self::At(set, Moment::During(after)) if set == action => Some(*after),
            Self::At(..) => None,
            Self::Each(_) | Self::Sample { .. } | Self::List(_) => Some(DEFAULT_DELAY),
        }
    }

    /// Whether to kill the process here. `each`, `sample` and `list` also record the point.
    fn hit(&self, action: &str, moment: Moment) -> bool {
        match self {
            Self::At(set, when) => set == action && *when == moment,
            Self::Each(file) => append_if_new(file, &format!("{action}/{moment}")),
            Self::Sample { one_in, seed, file } => {
                let point = format!("{action}/{moment}");
                is_sampled(&format!("{seed} {point}"), *one_in) && append_if_new(file, &point)
            }
            Self::List(file) => {
                append_if_new(file, &format!("{action}/{moment}"));
                false
            }
        }
    }
}

/// Whether a text is among about one in `one_in`. Every run gives the same answer.
fn is_sampled(text: &str, one_in: NonZeroU8) -> bool {
    let hash = Sha256::of(text.as_bytes()).to_string();
    u32::from_str_radix(&hash[..8], 16).is_ok_and(|number| number % u32::from(one_in.get()) == 0)
}

/// Appends a line unless the file has it. Returns whether it was appended.
fn append_if_new(file: &Utf8Path, line: &str) -> bool {
    let noted = fs::read_to_string(file).unwrap_or_default();
    noted.lines().all(|known| known != line) && append_line(file, line).is_ok()
}

/// Appends a line to a file and syncs it.
fn append_line(file: &Utf8Path, line: &str) -> std::io::Result<()> {
    let mut file = File::options().create(true).append(true).open(file)?;
    file.write_all(format!("{line}\n").as_bytes())?;
    file.sync_all()
}

/// Kills this process if a failpoint is set at this moment of the action.
pub(super) fn kill_if_set(action: &impl fmt::Display, moment: Moment) {
    if let Some(set) = CONFIGURED.as_ref()
        && set.hit(&action.to_string(), moment)
    {
        kill();
    }
}

/// Arms the action's `during` failpoint until the returned handle is dropped.
pub(super) fn pass_during(action: &Action) -> Option<AbortOnDropHandle<()>> {
    let (set, action) = (CONFIGURED.as_ref()?, action.to_string());
    let after = set.delay_during(&action)?;
    Some(AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::time::sleep(after).await;
        if set.hit(&action, Moment::During(after)) {
            kill();
        }
    })))
}

fn kill() {
    let own = rustix::process::getpid();
    // If the signal fails, the process continues and the test notices.
    let _ = rustix::process::kill_process(own, rustix::process::Signal::KILL);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failpoint_is_an_action_and_a_moment() {
        let during = Moment::During(Duration::from_millis(1500));
        for (text, action, moment) in [
            ("join worker w1/after", "join worker w1", Moment::After),
            ("settle/before", "settle", Moment::Before),
            ("init m1/during:1500", "init m1", during),
        ] {
            let set = Failpoints::parse(text).unwrap();
            assert!(set.hit(action, moment), "{text}");
            assert!(!set.hit("start m1", moment), "{text}");
            assert_eq!(format!("{action}/{moment}"), text);
        }
        for bad in ["", "init m1", "init m1/while", "init m1/during:soon"] {
            assert_eq!(Failpoints::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_sample_depends_only_on_its_seed() {
        let hits = |seed: &str| -> Vec<u32> {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("passed");
            let set = Failpoints::parse(&format!("sample:10:{seed}:{}", file.display())).unwrap();
            let hit = |node: &u32| set.hit(&format!("start w{node}"), Moment::After);
            let hits = (0..200).filter(hit).collect();
            assert!(!(0..200).any(|node| hit(&node)), "a point is hit once");
            hits
        };
        assert!((10..30).contains(&hits("a").len()), "{:?}", hits("a"));
        assert_eq!(hits("a"), hits("a"));
        assert_ne!(hits("a"), hits("b"));
        assert_eq!(Failpoints::parse("sample:0:a:file"), None);
    }

    #[test]
    fn each_point_is_hit_once() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("passed");
        let set = Failpoints::parse(&format!("each:{}", file.display())).unwrap();
        assert!(set.hit("init m1", Moment::Before));
        assert!(!set.hit("init m1", Moment::Before));
        assert!(set.hit("init m1", Moment::After));
        assert_eq!(set.delay_during("init m1"), Some(DEFAULT_DELAY));
        assert_eq!(
            fs::read_to_string(file).unwrap(),
            "init m1/before\ninit m1/after\n"
        );
    }

    #[test]
    fn a_list_records_every_point_and_kills_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("passed");
        let set = Failpoints::parse(&format!("list:{}", file.display())).unwrap();
        for moment in [Moment::Before, Moment::After, Moment::After] {
            assert!(!set.hit("init m1", moment));
        }
        assert_eq!(
            fs::read_to_string(file).unwrap(),
            "init m1/before\ninit m1/after\n"
        );
    }
}
