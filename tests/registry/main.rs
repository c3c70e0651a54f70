//! The registry client and binary caches, against Debian's `docker-registry` on loopback.

#![expect(unreachable_pub, reason = "the harness is shared with vmtests")]

#[cfg(test)]
mod client;
#[path = "../../vmtests/harness/registry.rs"]
mod registry;
