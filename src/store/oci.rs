//! A blocking client for OCI registries. It is the only module that uses the `oci-client` crate.
//!
//! [`Client`] applies the `registries` key and the proxy variables. It checks all content against its digest.

mod archive;
mod client;
mod error;
mod manifest;
mod reference;
mod settings;
mod transfer;

pub use client::Client;
pub use error::OciError;
pub use manifest::{Descriptor, INDEX, Image, MANIFEST, Manifest, Platform};
pub use reference::{Digest, Reference};
pub use settings::{Credentials, Endpoint, api_address, authorities, credentials, endpoints};

/// Receives the number of bytes that were transferred since its last call.
pub type Progress<'a> = &'a (dyn Fn(u64) + Sync);
