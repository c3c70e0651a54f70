//! The hidden `regent lab-service KIND CONFIG`. It bypasses the parser, so that neither help nor completions list it.

use std::ffi::OsString;

use regent_infra::lab::services::{SUBCOMMAND, log};
use regent_model::event::chain;

use regent_ops::lab_service;

/// Runs the service that the arguments name, and returns the exit code. Returns `None` for any other command.
pub(super) fn run(args: &[OsString]) -> Option<u8> {
    let args: Option<Vec<&str>> = args.iter().skip(1).map(|arg| arg.to_str()).collect();
    let [SUBCOMMAND, kind, config] = args?[..] else {
        return None;
    };
    let ended = lab_service::run(kind, config.into());
    Some(
        ended
            .inspect_err(|error| log(chain(error)))
            .map_or(1, |()| 0),
    )
}
