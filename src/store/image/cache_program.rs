//! The program that serves a lab's image cache: `images/go/image-cache`.

use std::collections::BTreeMap;
use std::sync::Arc;

use regent_model::config::Architecture;

use super::golang::{GoBinary, GoModules, GoToolchain};
use super::lock::Lock;
use super::node_image::ImageError;
use crate::Derivation;

const MODULE: &str = "image-cache";

/// Derives the program. It runs on the host, and is no part of a node image.
pub fn cache_program(lock: &Lock) -> Result<Arc<Derivation>, ImageError> {
    let toolchain = GoToolchain(lock.go.clone());
    let toolchain = Derivation::build(&format!("go-{}", lock.go.version), toolchain)?;
    let modules = GoModules::new(&toolchain, MODULE)?;
    let binary = GoBinary {
        toolchain,
        modules: Derivation::build(&format!("go-modules-{MODULE}"), modules)?,
        package: ".".to_owned(),
        tags: Vec::new(),
        variables: BTreeMap::new(),
        architecture: Architecture::Amd64,
    };
    Ok(Derivation::build(&format!("{MODULE}-1"), binary)?)
}
