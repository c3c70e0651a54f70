//! `regent load`

use clap::{Args, ValueEnum};
use regent_model::event::abridged;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::load::{self, Origin};

/// Load container images onto every node
///
/// Takes each image from the first place that has it: Docker, Podman, or its registry. Under `sudo`, the calling user's
/// engine is asked before root's. An archive is a tar file from `docker save` or with an OCI layout, plain or gzipped.
///
/// Nodes that are added or replaced later get the images too. Loading a name again replaces its image; running pods keep
/// the old one until they are recreated.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent load app:dev              from Docker, Podman or a registry
  regent load app.tar.gz           from an archive
  docker save app:dev | regent load -
  regent load --from registry registry.example.com/app:1.2
  regent load --list
  regent load --forget app:dev")]
pub struct Load {
    /// Image names and archives; `-` reads an archive from standard input
    #[arg(value_name = "IMAGE|ARCHIVE", required_unless_present = "list")]
    images: Vec<String>,

    /// Take the images only from this place
    #[arg(long, value_enum, value_name = "PLACE")]
    from: Option<Place>,

    /// List the loaded images
    #[arg(long, conflicts_with_all = ["images", "from", "forget"])]
    list: bool,

    /// Stop giving these loaded images to new nodes; existing nodes keep them
    #[arg(long, conflicts_with = "from")]
    forget: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Place {
    Docker,
    Podman,
    Registry,
}

impl Load {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let session = context.session();
        if self.list {
            let images = load::list(&session)?;
            let text: String = images.iter().map(|it| format!("{it}\n")).collect();
            return context.done(&text, &json!({ "images": images }));
        }
        if self.forget {
            let images = load::forget(&session, &self.images)?;
            let text: String = images.iter().map(|it| format!("forgot {it}\n")).collect();
            return context.done(&text, &json!({ "forgot": images }));
        }
        let from = self.from.map(|place| match place {
            Place::Docker => Origin::Docker,
            Place::Podman => Origin::Podman,
            Place::Registry => Origin::Registry,
        });
        let loaded = load::run(&session, &self.images, from)?;
        let nodes: Vec<_> = loaded.nodes.iter().map(ToString::to_string).collect();
        let nodes = abridged(&nodes, 8);
        let line = |image| format!("loaded {image} on {nodes}\n");
        context.done(&loaded.images.iter().map(line).collect::<String>(), &loaded)
    }
}
