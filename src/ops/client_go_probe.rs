//! Gets the image of the client-go probe. Only a budget makes a command depend on it, because bundles and caches from
//! earlier releases lack it.

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::chain;
use regent_model::plan::Plan;
use regent_store::image::{ClientGoProbe, realise_client_go_probe};

use super::store::{finish_building, on_store};
use super::{CommandError, Session};

/// Builds or downloads the image's archives. If that fails and no budget needs the probe, warns and returns none.
pub(super) fn build(
    session: &Session,
    store: &Utf8Path,
    plan: &Plan,
) -> Result<Vec<Utf8PathBuf>, CommandError> {
    let (store, plan) = (store.to_owned(), plan.clone());
    on_store(session, move |_, events| {
        match realise_client_go_probe(&store, &plan, events) {
            Ok(archives) => Ok(archives),
            Err(error) if plan.budgets.needs_client_go() => {
                events.warn("the budgets in cluster.yaml need the client-go probe");
                Err(error.into())
            }
            Err(error) => {
                events.warn(format!(
                    "`regent verify` will not measure client-go, because its probe is missing. Run `regent store build` with network \
                     access, or import a bundle that this version of regent exported. The cause: {}",
                    chain(&error).trim_end()
                ));
                Ok(Vec::new())
            }
        }
    })
}

/// Gets the image for a verification. Call it before the thread enters a lab's network.
pub(super) fn ensure(session: &Session, store: &Utf8Path, plan: &Plan) -> Result<(), CommandError> {
    let is_stored = |it| matches!(ClientGoProbe::stored(store, it), Ok(Some(_)));
    let was_stored = ClientGoProbe::architectures(plan)
        .into_iter()
        .all(is_stored);
    if !build(session, store, plan)?.is_empty() && !was_stored {
        finish_building(session);
    }
    Ok(())
}
