//! Finds what an argument of `regent load` means, and fetches it.

use std::fs::File;
use std::io::{self, IsTerminal as _};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Registries;
use regent_model::event::Events;
use regent_model::file::PARTIAL;
use regent_model::plan::ImageArchive;
use regent_store::oci::{Client, OciError, Reference};
use regent_store::{at, remove};

use super::engine::Engine;
use super::{LoadError, archive};
use crate::referenced_files::qualified_image_name;

const STANDARD_INPUT: &str = "standard input";

/// A place to take a named image from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Docker,
    Podman,
    Registry,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    StandardInput,
    File(Utf8PathBuf),
    Image {
        /// The name as the user typed it, which an engine may resolve in its own way.
        typed: String,
        reference: Reference,
        from: Option<Origin>,
    },
}

impl Source {
    /// Parses the arguments, without repetitions. With `from`, each is an image name.
    pub(super) fn parse_all(
        arguments: &[String],
        from: Option<Origin>,
    ) -> Result<Vec<Self>, LoadError> {
        let mut sources = Vec::new();
        for argument in arguments {
            let source = Self::parse(argument, from)?;
            if !sources.contains(&source) {
                sources.push(source);
            }
        }
        Ok(sources)
    }

    fn parse(argument: &str, from: Option<Origin>) -> Result<Self, LoadError> {
        let path = Utf8Path::new(argument);
        // A mistyped file name must not be looked up on Docker Hub.
        let is_path = argument.starts_with(['/', '.'])
            || matches!(path.extension(), Some("tar" | "gz" | "tgz")) && !argument.contains(':');
        if from.is_none() && argument == "-" {
            return Ok(Self::StandardInput);
        }
        if from.is_none() && (is_path || path.is_file()) {
            path.metadata().map_err(LoadError::cannot_read(argument))?;
            return Ok(Self::File(path.to_owned()));
        }
        let reference = argument.parse();
        Ok(Self::Image {
            reference: reference.map_err(|_| LoadError::Unknown(argument.to_owned()))?,
            typed: argument.to_owned(),
            from,
        })
    }

    /// Saves the source as a checked archive in `directory`.
    pub(super) fn fetch(
        &self,
        directory: &Utf8Path,
        registries: &Registries,
        events: &Events,
    ) -> Result<ImageArchive, LoadError> {
        match self {
            Self::StandardInput if io::stdin().is_terminal() => Err(LoadError::Unusable {
                from: STANDARD_INPUT.to_owned(),
                why: "it is a terminal; pipe an archive into the command".to_owned(),
            }),
            Self::StandardInput => {
                archive::save(io::stdin().lock(), STANDARD_INPUT, None, directory)
            }
            Self::File(path) => {
                let file = File::open(path).map_err(LoadError::cannot_read(path.as_str()))?;
                archive::save(file, path.as_str(), None, directory)
            }
            Self::Image {
                typed,
                reference,
                from,
            } => {
                let mut local = Vec::new();
                if let Some((engine, name)) = find_locally(typed, reference, *from, &mut local) {
                    events.note(format!("taking {name} from {engine}"));
                    let (from, alias) =
                        (format!("{name} from {engine}"), qualified_image_name(&name));
                    return engine.save(&name, |output| {
                        archive::save(output, &from, Some(&alias), directory)
                    });
                }
                let image = reference.to_string();
                // Podman's name for local images is no registry.
                if from.map_or(reference.registry == "localhost", |origin| {
                    origin != Origin::Registry
                }) {
                    return Err(LoadError::NotFound { image, local });
                }
                events.note(format!("pulling {image}"));
                pull(reference, registries, directory, local)
            }
        }
    }
}

/// Returns the first engine that has the image, and the name to ask it for. Adds the other answers to `answers`.
fn find_locally(
    typed: &str,
    reference: &Reference,
    from: Option<Origin>,
    answers: &mut Vec<String>,
) -> Option<(Engine, String)> {
    if reference.digest.is_some() {
        answers.push("an image with a digest can come only from a registry".to_owned());
        return None;
    }
    // Without a tag, Docker would save every tag of the repository.
    let name = match typed.rsplit('/').next().is_some_and(|it| it.contains(':')) {
        true => typed.to_owned(),
        false => format!("{typed}:latest"),
    };
    for (origin, program) in [(Origin::Docker, "docker"), (Origin::Podman, "podman")] {
        if from.is_some_and(|from| from != origin) {
            continue;
        }
        let engines = Engine::all(program);
        if engines.is_empty() {
            answers.push(format!("{program} is not installed"));
        }
        for engine in engines {
            match engine.find(&name) {
                Ok(()) => return Some((engine, name)),
                Err(answer) => answers.push(format!("{engine}: {answer}")),
            }
        }
    }
    None
}

fn pull(
    reference: &Reference,
    registries: &Registries,
    directory: &Utf8Path,
    local: Vec<String>,
) -> Result<ImageArchive, LoadError> {
    // containerd looks up a name that has a digest without its tag.
    let name = reference.name();
    let tagged = reference.tag.iter().map(|tag| format!("{name}:{tag}"));
    let exact = reference.digest.iter().map(|it| format!("{name}@{it}"));
    let names: Vec<_> = tagged.chain(exact).collect();
    let image = reference.to_string();
    let download = directory.join(format!("{PARTIAL}pull"));
    remove(&download)?;
    match Client::new(registries).pull_archive(reference, &names, &download, &|_| ()) {
        Ok(_) => {}
        Err(OciError::File(error)) => return Err(error.into()),
        Err(source) => {
            let source = Box::new(source);
            return Err(LoadError::Pull {
                image,
                local,
                source,
            });
        }
    }
    let file = File::open(&download).map_err(at(&download))?;
    remove(&download)?;
    archive::save(file, &image, None, directory)
}
