//! Finds the newest patch release of Kubernetes that can be had, for `regent lock --update` and `regent init`.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use regent_model::config::{KubernetesVersion, Registries, Source, SourceSettings};
use regent_model::event::{Events, chain};
use regent_store::image::{self, Pins, Upstream, build_pins};

use super::{CommandError, Session};

/// How long `regent init` waits for upstream.
const INIT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long `regent lock --update` waits for the Go module proxy.
const PROXY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns upstream's newest patch release of the default minor version, or the built-in default if upstream does not
/// name one within a few seconds. Sends no request if `REGENT_SOURCE` is `build`.
pub(crate) fn for_init() -> KubernetesVersion {
    let (default, settings) = (KubernetesVersion::default(), SourceSettings::default());
    if !matches!(
        image::chosen_source(&settings),
        Ok(Source::Auto | Source::Upstream)
    ) {
        return default;
    }
    let (sender, receiver) = mpsc::channel();
    // A thread also bounds a name lookup that hangs.
    thread::spawn(move || {
        let upstream = Upstream::new(&settings, &Registries::new(), &Events::none());
        let newest = upstream.and_then(|upstream| upstream.quick().newest(Some(default.minor)));
        let _ = sender.send(newest.ok());
    });
    receiver
        .recv_timeout(INIT_TIMEOUT)
        .ok()
        .flatten()
        .unwrap_or(default)
}

/// The lookups of one `regent lock --update`.
pub(super) struct Update {
    /// The minor versions to move, with their pins.
    minors: BTreeMap<u16, Option<KubernetesVersion>>,
    source: Source,
    upstream: Upstream,
    events: Events,
}

impl Update {
    /// Selects the minor versions that are pinned, and the file's if it leaves the patch open. The file is optional.
    pub(super) fn new(session: &Session) -> Result<Self, CommandError> {
        let pinned = Pins::current()?.kubernetes.into_values();
        let mut minors: BTreeMap<_, _> = pinned.map(|pin| (pin.minor, Some(pin))).collect();
        let file = match session.file.exists().then(|| session.read_file_alone()) {
            Some(Err(error)) => {
                let (path, error) = (&session.file, chain(&error));
                session.events.warn(format!("ignoring {path}: {error}"));
                None
            }
            file => file.and_then(Result::ok),
        };
        let (mut settings, mut running) = (SourceSettings::default(), None);
        if let Some(file) = file {
            if file.patch_is_open {
                minors.entry(file.plan.kubernetes.minor).or_default();
            }
            let record = session.readable_record(&file.plan.cluster);
            running = record.and_then(|record| Some(image::source_of(&record.image?.parts)));
            settings = file.plan.sources;
        }
        let upstream = Upstream::new(&settings, &Registries::new(), &session.events);
        let source = image::chosen_source(&settings).map_err(image::ImageError::from)?;
        Ok(Self {
            minors,
            source: running.filter(|_| source == Source::Auto).unwrap_or(source),
            upstream: upstream.map_err(image::ImageError::from)?,
            events: session.events.clone(),
        })
    }

    /// Returns the pins that move, by minor version. A lookup that fails is a warning.
    pub(super) fn look_up(&self) -> BTreeMap<String, KubernetesVersion> {
        let mut moved = BTreeMap::new();
        for (&minor, &pin) in &self.minors {
            match self.newest(minor) {
                Ok(newest) if Some(newest) > pin => {
                    moved.insert(newest.minor_version(), newest);
                }
                Ok(_) => {}
                Err(error) => self.events.warn(format!(
                    "the patch release of Kubernetes 1.{minor} stays as it is: {}",
                    chain(&*error)
                )),
            }
        }
        moved
    }

    fn newest(&self, minor: u16) -> Result<KubernetesVersion, Box<dyn Error>> {
        let from_proxy = || {
            let newest = build_pins::newest_published(minor, PROXY_TIMEOUT)?;
            Ok(newest.ok_or("the Go module proxy lists no release")?)
        };
        let answer = match self.source {
            Source::Build => return from_proxy(),
            Source::Upstream => self.upstream.newest(Some(minor)),
            Source::Auto => match self.upstream.quick().newest(Some(minor)) {
                Err(error) if error.is_unreachable() => {
                    let why = chain(&error);
                    self.events.note(format!(
                        "asking the Go module proxy, because upstream is unreachable ({why})"
                    ));
                    return from_proxy();
                }
                answer => answer,
            },
        };
        Ok(answer?)
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::assert_contains;
    use regent_testing::http::Server;

    use super::*;

    #[test]
    fn pins_move_only_forward_and_survive_a_failed_lookup() {
        let server = Server::with(&[
            ("release/stable-1.33.txt", "v1.33.4"),
            ("release/stable-1.34.txt", "v1.34.9\n"),
            ("release/stable-1.35.txt", "v1.35.1"),
        ]);
        let mut settings = SourceSettings::default();
        settings.downloads.kubernetes = Some(server.base().parse().unwrap());
        let (sender, receiver) = mpsc::channel();
        let events = Events::new(move |event| sender.send(event).unwrap());
        let pins = [(33, ""), (34, "1.34.3"), (35, "1.35.4"), (36, "1.36.1")];
        let update = Update {
            minors: pins
                .map(|(minor, pin)| (minor, KubernetesVersion::any(pin)))
                .into(),
            source: Source::Upstream,
            upstream: Upstream::new(&settings, &Registries::new(), &events).unwrap(),
            events,
        };
        let moved = serde_json::to_string(&update.look_up()).unwrap();
        assert_eq!(moved, r#"{"1.33":"1.33.4","1.34":"1.34.9"}"#);
        let warnings = format!("{:?}", Vec::from_iter(receiver.try_iter()));
        assert_contains(&warnings, "Kubernetes 1.36 stays as it is");
    }
}
