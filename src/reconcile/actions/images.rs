//! Archives of images, to a node's containerd.

use std::fs::File;
use std::io;

use crate::infra::node::sending;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::ImageArchive;
use crate::reconcile::ReconcileError;
use crate::reconcile::lookup::{holds, planned, session};
use crate::reconcile::observe::{ObserveTimeouts, look};
use crate::reconcile::operations::upgrade;
use crate::sha256::Sha256;

/// Takes an archive from standard input, checks its hash, imports it, and leaves a mark. Nothing of it stays but that.
/// Arguments: its hash, and the names that its images have then; without one of them the next look would load it again.
///
/// A node answers before its containerd does, and somebody may have stopped that. Since 2.0 an import takes five times as long unless it is
/// `--local`, which earlier ones do not know (measured with 89 MB: 12 s, 2.4 s).
const IMPORT: &str = r#"
sum=$1
shift
[ -d /var/lib/regent/images ] || mkdir -p /var/lib/regent/images
cd /var/lib/regent
trap 'rm -f archive.part' EXIT
cat >archive.part
sha256sum --check --strict --quiet - <<END
$sum  archive.part
END
systemctl start containerd
ctr --namespace k8s.io images import --local archive.part 2>/dev/null || ctr --namespace k8s.io images import archive.part
there=$(ctr --namespace k8s.io images list --quiet)
for name; do
for image in $there; do [ "$image" != "$name" ] || continue 2; done
echo "containerd does not have $name after the import" >&2
exit 1
done
: >"images/$sum"
"#;

/// Loads the archives that the node does not have.
pub(in crate::reconcile) async fn load(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let patience = ObserveTimeouts::to_act(site.plan.driver);
    let seen = look::at(
        session(site, name)?,
        planned(site, name)?,
        &site.plan,
        patience,
    )
    .await;
    for archive in &site.plan.images {
        if !seen.as_ref().is_ok_and(|guest| guest.loaded(archive)) {
            import(site, name, archive).await?;
        }
    }
    Ok(())
}

/// Has a node that somebody else has set up have an image of regent's own.
///
/// # Errors
/// When the store or the node does not have it afterwards.
pub async fn give_image(
    site: &Site,
    name: &NodeName,
    reference: &str,
) -> Result<(), ReconcileError> {
    let there = format!("ctr --namespace k8s.io images list --quiet | grep -Fqx {reference}");
    if holds(site, name, there).await? {
        return Ok(());
    }
    let image = site.lab.record().image;
    let path = image.as_ref().and_then(|image| image.archive(reference));
    let none = || ReconcileError::Mismatch(format!("the store has no image {reference}"));
    let archive = upgrade::archive(path.ok_or_else(none)?, reference)?;
    import(site, name, &archive).await
}

/// Refuses to go on where a new node could not have its images: an archive is gone, or is another one by now.
pub(in crate::reconcile) fn check(archives: &[ImageArchive]) -> Result<(), ReconcileError> {
    for archive in archives {
        let found = File::open(&archive.source).and_then(Sha256::of_all);
        let found = found.map_err(|error| unreadable(archive, error))?;
        if found.to_string() != archive.sha256 {
            let other = io::Error::other("it is another one than the nodes have");
            return Err(unreadable(archive, other));
        }
    }
    Ok(())
}

fn unreadable(archive: &ImageArchive, source: io::Error) -> ReconcileError {
    let (path, source) = match archive.source.as_str() {
        // It is there, as far as anybody knows.
        "" => (
            &archive.file,
            io::Error::other("an earlier regent has not recorded where it is; `regent up` does"),
        ),
        _ => (&archive.source, source),
    };
    ReconcileError::Archive {
        path: path.clone(),
        source,
    }
}

async fn import(
    site: &Site,
    name: &NodeName,
    archive: &ImageArchive,
) -> Result<(), ReconcileError> {
    let unreadable = |error| unreadable(archive, error);
    let file = tokio::fs::File::open(&archive.source).await;
    let file = file.map_err(unreadable)?;
    let length = file.metadata().await.map_err(unreadable)?.len();
    let words = ["sh", "-eu", "-c", IMPORT, "import", &archive.sha256];
    let words = words
        .into_iter()
        .chain(archive.names.iter().map(String::as_str));
    let import = session(site, name)?.command(words);
    import
        .stdin_file(file)
        .deadline(sending(length))
        .run()
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::chain;

    /// The archive lay beside the file, and `replace` said that there was none.
    #[test]
    fn what_an_earlier_regent_has_recorded_is_told() {
        let archive = ImageArchive {
            file: "app.tar".into(),
            source: Default::default(),
            sha256: String::new(),
            names: Default::default(),
            versioned: false,
        };
        let told = chain(&check(&[archive]).unwrap_err());
        let told_all = told.contains("app.tar") && told.contains("`regent up`");
        assert!(told_all, "{told}");
    }
}
