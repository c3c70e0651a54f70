//! Derivations: the description of one store path.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Builder, Download, Encoding, StorePath, StorePathError};

/// Describes how to produce one store path. The path is known before it is built.
#[derive(Debug, Clone)]
pub struct Derivation {
    path: StorePath,
    pub(super) how: How,
}

#[derive(Debug, Clone)]
pub(super) enum How {
    /// The path is a hash of the builder and its inputs.
    Build(Arc<dyn Builder>),
    /// The path is a hash of the content.
    Fetch(Download),
}

impl Derivation {
    /// Creates a derivation that builds. Its hash covers the name, the builder and the paths of its inputs.
    ///
    /// # Errors
    /// When `name` is not valid in a store path.
    pub fn build(name: &str, builder: impl Builder + 'static) -> Result<Arc<Self>, StorePathError> {
        let mut encoding = Encoding::new("derivation/1");
        encoding.text(name);
        encoding.list(builder.inputs().iter(), |encoding, input| {
            _ = encoding.text(input.path().as_str());
        });
        builder.encode(&mut encoding);
        let path = StorePath::new(encoding.hash(), name)?;
        Ok(Arc::new(Self {
            path,
            how: How::Build(Arc::new(builder)),
        }))
    }

    /// Creates a derivation that downloads a file. Its hash covers the name and the content's hash, but not the URL.
    ///
    /// # Errors
    /// When `name` is not valid in a store path.
    pub fn fetch(name: &str, download: Download) -> Result<Arc<Self>, StorePathError> {
        let mut encoding = Encoding::new("fixed/1");
        encoding.text(name).bytes(download.sha256.as_bytes());
        let path = StorePath::new(encoding.hash(), name)?;
        Ok(Arc::new(Self {
            path,
            how: How::Fetch(download),
        }))
    }

    /// Returns the output path.
    pub fn path(&self) -> &StorePath {
        &self.path
    }

    /// Returns the human-readable name.
    pub fn name(&self) -> &str {
        self.path.name()
    }

    /// Returns the direct inputs.
    pub fn inputs(&self) -> Vec<Arc<Self>> {
        match &self.how {
            How::Build(builder) => builder.inputs(),
            How::Fetch(_) => Vec::new(),
        }
    }

    /// Returns `tops` and their transitive inputs, each once and inputs first.
    pub fn closure<'a>(tops: impl IntoIterator<Item = &'a Arc<Self>>) -> Vec<Arc<Self>> {
        fn visit(
            derivation: &Arc<Derivation>,
            seen: &mut BTreeSet<StorePath>,
            into: &mut Vec<Arc<Derivation>>,
        ) {
            if seen.insert(derivation.path.clone()) {
                derivation
                    .inputs()
                    .iter()
                    .for_each(|input| visit(input, seen, into));
                into.push(Arc::clone(derivation));
            }
        }
        let (mut seen, mut closure) = Default::default();
        tops.into_iter()
            .for_each(|top| visit(top, &mut seen, &mut closure));
        closure
    }
}
