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
        Self::closure_without(tops, &|_| false)
    }

    /// Like [`closure`](Self::closure), but neither returns nor looks below the paths that `skip` accepts.
    pub(super) fn closure_without<'a>(
        tops: impl IntoIterator<Item = &'a Arc<Self>>,
        skip: &dyn Fn(&StorePath) -> bool,
    ) -> Vec<Arc<Self>> {
        let (mut visited, mut closure) = (BTreeSet::new(), Vec::new());
        let mut enter = |path: &StorePath| visited.insert(path.clone()) && !skip(path);
        for top in tops {
            top.visit(&mut enter, &mut closure);
        }
        closure
    }

    fn visit(
        self: &Arc<Self>,
        enter: &mut dyn FnMut(&StorePath) -> bool,
        into: &mut Vec<Arc<Self>>,
    ) {
        if enter(&self.path) {
            for input in self.inputs() {
                input.visit(enter, into);
            }
            into.push(Arc::clone(self));
        }
    }
}
