//! `regent reboot`: reboots nodes one at a time.

use regent_infra::site::{Overrides, Site};
use regent_model::name::NodeName;
use regent_reconcile::{self as reconcile, Reboot, Refusal};

use super::{CommandError, LockMode, NOTHING_CHANGED, Session, known_nodes};

const INTERRUPTED: &str =
    "progress is kept, and a node may still be cordoned; run the same command to resume";

/// The options of `regent reboot`.
#[derive(Debug)]
pub struct Options {
    /// Empty for every node.
    pub nodes: Vec<NodeName>,
    /// A shell command to run on each drained node.
    pub command: Option<String>,
    pub overrides: Overrides,
}

impl Options {
    fn for_site(self, site: &mut Site) -> Result<Reboot, CommandError> {
        site.overrides = self.overrides;
        let named = known_nodes(&site.plan, self.nodes)?;
        let all = site.plan.nodes.iter().map(|node| node.name.clone());
        Ok(Reboot {
            nodes: all
                .filter(|it| named.is_empty() || named.contains(it))
                .collect(),
            command: self.command,
        })
    }
}

/// Reboots the nodes, and returns their resolved names.
pub fn run(session: &Session, options: Options) -> Result<Vec<NodeName>, CommandError> {
    session.on_site(INTERRUPTED, LockMode::Change, async |mut site| {
        let request = options.for_site(&mut site)?;
        Box::pin(reconcile::reboot(&site, &request)).await?;
        Ok(request.nodes)
    })
}

/// Runs the preflight, and returns the nodes that [`run`] would take, and its refusals.
pub fn preview(
    session: &Session,
    options: Options,
) -> Result<(Vec<NodeName>, Vec<Refusal>), CommandError> {
    session.on_site(NOTHING_CHANGED, LockMode::Look, async |mut site| {
        let request = options.for_site(&mut site)?;
        Ok(Box::pin(reconcile::preview_reboot(&site, &request)).await?)
    })
}
