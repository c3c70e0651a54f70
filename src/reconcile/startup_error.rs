//! Finds the reason for which a Kubernetes component or etcd has exited, in what it printed.

use regent_model::text::printable;
use serde_json::Value;

/// The most characters of a reason.
const MAX_LENGTH: usize = 400;

/// Returns the message of the line that is marked as the cause, or else the first line: etcd prints a flag's error
/// before its usage.
pub fn startup_error(stderr: &str) -> Option<String> {
    // ctr's own warnings begin like this.
    let mut lines = stderr.lines().filter(|line| !line.starts_with("time=\""));
    let marked = lines.clone().find_map(cause);
    let reason = marked.or_else(|| Some(lines.find(|line| !line.is_empty())?.to_owned()))?;
    Some(printable(&reason, MAX_LENGTH))
}

fn cause(line: &str) -> Option<String> {
    if let Ok(entry) = serde_json::from_str::<Value>(line) {
        let message = entry["msg"].as_str()?;
        let is_last = ["command failed", "failed to verify flags"].contains(&message)
            || entry["level"] == "fatal";
        let error = entry["err"].as_str().or(entry["error"].as_str());
        return is_last.then(|| error.unwrap_or(message).to_owned());
    }
    if let Some((_, quoted)) = line.split_once(r#""command failed" err="#) {
        let unquoted = serde_json::from_str(quoted);
        return Some(unquoted.unwrap_or_else(|_| quoted.trim_matches('"').to_owned()));
    }
    // klog's header is the severity and the date, as in `F0105 03:00:19.692546 29213 instance.go:226] `.
    let fatal = line
        .strip_prefix('F')
        .filter(|rest| rest.starts_with(['0', '1']));
    let fatal = fatal.and_then(|rest| Some(rest.split_once("] ")?.1));
    let plain = ["Error: ", "panic: "].map(|mark| line.strip_prefix(mark));
    plain
        .into_iter()
        .flatten()
        .chain(fatal)
        .next()
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Shortened from the output of Kubernetes 1.34.3 and etcd 3.7.0.
    #[test]
    fn each_components_reason_is_found() {
        for (stderr, reason) in [
            (
                "Usage:\n  kube-scheduler [flags]\n\nError: unknown flag: --foo\n",
                "unknown flag: --foo",
            ),
            (
                "I0105 03:00:31.387496 1816 options.go:263] external host was not specified\n\
                 E0105 03:00:31.387945 1816 run.go:72] \"command failed\" err=\"plugin \\\"Old\\\" is unknown\"\n",
                "plugin \"Old\" is unknown",
            ),
            (
                "I0105 03:00:19.692417 29213 instance.go:233] Using reconciler: lease\n\
                 F0105 03:00:19.692546 29213 instance.go:226] Error creating leases\n",
                "Error creating leases",
            ),
            (
                "{\"msg\":\"Generated self-signed cert\"}\n{\"msg\":\"command failed\",\"err\":\"no kind\"}\n",
                "no kind",
            ),
            (
                "panic: unrecognized feature gate: Ended\n\ngoroutine 1 [running]:\n",
                "unrecognized feature gate: Ended",
            ),
            (
                "time=\"2027-01-05T03:03:52Z\" level=warning msg=\"DEPRECATION\"\n\
                 flag provided but not defined: -foo\nUsage:\n\n  etcd [flags]\n",
                "flag provided but not defined: -foo",
            ),
            (
                "{\"level\":\"info\",\"msg\":\"failed to detect default host\",\"error\":\"no route\"}\n\
                 {\"level\":\"warn\",\"msg\":\"failed to verify flags\",\"error\":\"too short\"}\n",
                "too short",
            ),
        ] {
            assert_eq!(startup_error(stderr).as_deref(), Some(reason));
        }
        assert_eq!(startup_error("\n"), None);
    }

    proptest! {
        #[test]
        fn any_output_gives_one_line(
            parts in prop::collection::vec(r#"F0|\] |"command failed" err=|Error: |\\n|["{}\n é]"#, 0..12),
        ) {
            let reason = startup_error(&parts.concat()).unwrap_or_default();
            prop_assert!(!reason.contains('\n'));
        }
    }
}
