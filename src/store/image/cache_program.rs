//! The program that serves a lab's image cache: `images/go/image-cache`.

use std::collections::BTreeMap;
use std::sync::Arc;

use regent_model::config::Architecture;

use super::lock::Lock;
use super::node_image::ImageError;
use super::parts::{binaries, binary_in};
use super::recipe::ModuleRecipe;
use crate::Derivation;

const MODULE: &str = "image-cache";

/// Derives the program. It runs on the host, and is no part of a node image.
pub fn cache_program(lock: &Lock) -> Result<Arc<Derivation>, ImageError> {
    let module = ModuleRecipe::own(MODULE);
    let modules = BTreeMap::from([(MODULE.to_owned(), module)]);
    binary_in(&binaries(lock, &modules, Architecture::Amd64)?, MODULE)
}
