//! The cluster file, the plan that follows from it, and the helpers that every layer uses.

pub mod config;
pub mod plan;

pub mod certificate;
pub mod event;
pub mod fan_out;
pub mod file;
pub mod fixture;
pub mod name;
pub mod program;
pub mod redact;
pub mod sha256;
#[cfg(test)]
mod testing;
pub mod text;
pub mod url;
pub mod wait;
pub mod xml;
