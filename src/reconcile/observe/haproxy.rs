//! Reads haproxy's statistics.

use std::collections::{BTreeMap, BTreeSet};

use regent_model::name::NodeName;

/// Parses haproxy's statistics, CSV with a header line, into each server's fields by name.
pub(crate) fn statistics(csv: &str) -> impl Iterator<Item = BTreeMap<&str, &str>> {
    let mut lines = csv.lines();
    let header = lines.next().unwrap_or_default().trim_start_matches("# ");
    lines.map(move |line| header.split(',').zip(line.split(',')).collect())
}

/// The servers that haproxy reports as `UP` after a completed health check. At startup haproxy treats all servers as
/// up, with the check status `INI`.
pub(crate) fn servers(csv: &str) -> BTreeSet<NodeName> {
    let up = |server: BTreeMap<&str, &str>| {
        let up = server.get("status")?.starts_with("UP");
        // An asterisk marks a check in progress.
        let check = server.get("check_status")?.trim_start_matches("* ");
        let done = !check.is_empty() && check != "INI";
        (up && done).then(|| server.get("svname")?.parse().ok())?
    };
    statistics(csv).filter_map(up).collect()
}

/// Whether haproxy's frontend for the API is paused or stopped. Its servers stay `UP` then.
pub(crate) fn is_closed(csv: &str) -> bool {
    statistics(csv).any(|row| {
        let [proxy, part, status] = ["pxname", "svname", "status"].map(|it| row.get(it).copied());
        (proxy, part) == (Some("kubernetes"), Some("FRONTEND"))
            && matches!(status, Some("PAUSED" | "STOP"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::strings;

    #[test]
    fn servers_are_those_with_a_good_check_that_was_done() {
        let csv = "# pxname,svname,qcur,status,weight,check_status\n\
                   masters,m1,0,UP,1,L7OK\nmasters,m2,0,DOWN 1/2,1,L4CON\nmasters,m3,0,UP 2/3,1,* L7OK\n\
                   masters,m4,0,UP,1,INI\nany,m2,0,no check,1,\n";
        assert_eq!(strings(servers(csv)), ["m1", "m3"]);
        assert!(servers("").is_empty());
        assert!(servers("# pxname,other\nmasters,m1\n").is_empty());
    }
}
