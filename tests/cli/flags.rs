//! Flags that several commands share.

use crate::{code, regent, scratch, stderr};

/// A run that does nothing would pass.
#[test]
fn counts_and_durations_of_zero_are_refused() {
    let scratch = scratch();
    for nothing in [
        &["verify", "--times", "0"][..],
        &["verify", "--fault", "packet-delay", "--milliseconds", "0"],
        &["verify", "--fault", "clock-ahead", "--seconds", "0"],
        &["verify", "--fault", "clock-behind", "--seconds", "0"],
        &["node", "packet-delay", "m1", "--milliseconds", "0"],
        &["node", "clock-ahead", "m1", "--seconds", "0"],
        &["probe", "--for", "0s"],
        &["probe", "--for", "999ms"],
    ] {
        let refused = regent(scratch.path(), nothing);
        assert_eq!(code(&refused), 2, "{}", stderr(&refused));
        let flag = nothing[nothing.len() - 2];
        assert!(stderr(&refused).contains(flag), "{}", stderr(&refused));
    }
}

/// Otherwise the result would be lost after the work, or a device would be replaced by a file.
#[test]
fn an_unwritable_output_file_is_refused_first() {
    let scratch = scratch();
    for command in [["backup", "--out"], ["verify", "--save"]] {
        for wrong in ["/dev/null", ".", "none/file", ""] {
            let refused = regent(scratch.path(), &[&command[..], &[wrong]].concat());
            assert_eq!(code(&refused), 2, "{wrong}: {}", stderr(&refused));
            assert!(stderr(&refused).contains(command[1]), "{wrong}");
        }
    }
}

/// Each command gets past its flags, and stops at the missing `cluster.yaml`.
#[test]
fn flags_take_go_durations() {
    let scratch = scratch();
    for args in [
        &["verify", "--hold", "1m30s"][..],
        &["verify", "--hold", "90"],
        &[
            "verify",
            "--during=true",
            "--budget=1.5s",
            "--timeout=1h30m",
        ],
        &["kubeconfig", "--user", "ada", "--ttl", "24h0m0s"],
    ] {
        let error = stderr(&regent(scratch.path(), args)).to_owned();
        assert!(error.contains("`regent init`"), "{args:?}: {error}");
    }
}

/// `-v` and `--verbose` after these subcommands belong to the other program, as in `kubectl -v=6`.
#[test]
fn verbose_after_a_wrapping_command_is_passed_on() {
    use clap::Parser as _;
    use regent_cli::args::Cli;

    for command in [&["kubectl"][..], &["exec"], &["exec", "ls"], &["ssh", "m1"]] {
        for flag in ["-v", "-v=6", "-v6", "--verbose", "--v=6"] {
            for own in [&[][..], &["-v"], &["--verbose"]] {
                let args = [&["regent"], own, command, &[flag, "last"]].concat();
                let cli = Cli::try_parse_from(&args).unwrap();
                let parsed = format!("{:?}", cli.command);
                assert!(
                    parsed.contains(&format!("\"{flag}\", \"last\"]")),
                    "{args:?}: {parsed}"
                );
                assert_eq!(cli.global.verbose, !own.is_empty(), "{args:?}");
            }
        }
    }
    assert!(
        Cli::try_parse_from(["regent", "up", "-v"])
            .unwrap()
            .global
            .verbose
    );
}
