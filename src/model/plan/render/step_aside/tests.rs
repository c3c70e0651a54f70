//! The script's decisions, with stand-ins for its sensors, its clock and its actions.

use std::process::Command;

use super::SCRIPT;

/// Each line of the file `clock` has the time and the idle time at which the line of `sensors` arrives.
const STAND_INS: &str = r#"
exec 3<clock
read_clock() { read -r now idle <&3; }
nft() { :; }
refuse_probes() { :; }
hand_over() { : >handed-over; }
read_resent() { resent=0; }
readings=/dev/null
sensor() { :; }
find_relief() { :; }
find_excuse() { :; }
{ judge <sensors; wait; } | sed 's/^this node //'
[ ! -e handed-over ] || echo hands over
[ ! -e yielded ] || echo "keepalived reads $(cat yielded)"
"#;

const ANSWER: &str = "quorum 0 200 0.003";
const SLOW_ANSWER: &str = "quorum 0 200 0.17";
const TIMEOUT: &str = "quorum 28 000 0.4";
const PULSE: &str = "pulse 0 200";

/// Returns what a master with two peers does. Each event has the hundredths of a second since the last one.
fn decisions(is_busy: bool, events: &[Vec<(u32, &str)>]) -> Vec<String> {
    replay(is_busy, events, STAND_INS)
}

fn replay(is_busy: bool, events: &[Vec<(u32, &str)>], commands: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let (mut clock, mut sensors, mut now) = (vec!["0 0".to_owned()], Vec::new(), 0);
    for (after, line) in events.concat() {
        now += after;
        clock.push(format!("{now} {}", if is_busy { 0 } else { now }));
        sensors.push(line.to_owned());
    }
    for (name, lines) in [("clock", clock), ("sensors", sensors)] {
        std::fs::write(directory.path().join(name), lines.join("\n") + "\n").unwrap();
    }
    run(directory.path(), commands)
}

/// Returns what some commands print after the script's definitions.
fn run(directory: &std::path::Path, commands: &str) -> Vec<String> {
    let (definitions, _start) = SCRIPT.split_once("refuse_probes no &&").unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{definitions}{commands}"), "sh"]);
    shell.args(["10.0.0.1", "6443", "1-9", "/pki", "yielded", "stacked"]);
    shell.args(["10.0.0.2 10.0.0.3"; 2]).arg("1");
    shell.current_dir(directory).env("RUNTIME_DIRECTORY", ".");
    let output = shell.output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    let output = String::from_utf8(output.stdout).unwrap();
    output.lines().map(str::to_owned).collect()
}

fn healthy(seconds: usize) -> Vec<(u32, &'static str)> {
    [(20, ANSWER)].repeat(5 * seconds)
}

#[test]
fn a_short_election_is_no_reason_to_step_aside() {
    let election = [(10, "quorum 0 503")].repeat(3);
    assert_eq!(
        decisions(false, &[healthy(1), election, healthy(1)]),
        [""; 0]
    );
}

#[test]
fn a_node_without_etcd_steps_aside_until_the_next_answer() {
    for failure in [vec![(55, TIMEOUT)], [(10, "quorum 7 000")].repeat(5)] {
        assert_eq!(
            decisions(false, &[healthy(1), failure, vec![(10, ANSWER)]]),
            ["steps aside: it gets no answer from etcd", "serves again"]
        );
    }
}

#[test]
fn a_follower_of_a_failed_leader_serves_for_as_long_as_an_election_takes() {
    let aside = "steps aside: it gets no answer from etcd";
    let after = |timeouts| {
        let excused = vec![(55, TIMEOUT), (30, "excuse")];
        decisions(
            false,
            &[healthy(1), excused, [(40, TIMEOUT)].repeat(timeouts)],
        )
    };
    assert_eq!(after(3), [aside, "serves again"]);
    assert_eq!(after(4), [aside, "serves again", aside]);
}

/// curl exits with 7 for a refusal, and with 28 for silence.
#[test]
fn only_a_follower_whose_peers_all_answer_is_excused_by_their_refusal() {
    let is_excused = |ids: &str, [first, second]: [u8; 2]| {
        let commands = format!(
            "sleep() {{ :; }}; member() {{ echo {ids}; }}
            request() {{ case $* in *10.0.0.2*) return {first} ;; *) return {second} ;; esac; }}
            find_excuse"
        );
        run(&std::env::temp_dir(), &commands) == ["excuse"]
    };
    assert!(is_excused("1 2", [7, 0]) && is_excused("1 2", [0, 7]));
    for peers in [[0, 0], [7, 28], [28, 7]] {
        assert!(!is_excused("1 2", peers), "{peers:?}");
    }
    assert!(!is_excused("1 1", [7, 7]) && !is_excused("", [7, 7]));
}

#[test]
fn an_excuse_that_comes_after_the_election_delays_nothing() {
    let late = vec![(55, TIMEOUT), (10, ANSWER), (10, "excuse"), (45, TIMEOUT)];
    assert_eq!(decisions(false, &[healthy(1), late]).len(), 3);
}

#[test]
fn a_busy_node_waits_longer_for_etcd() {
    let timeouts = |count| decisions(true, &[healthy(2), [(50, TIMEOUT)].repeat(count)]);
    assert_eq!(timeouts(2), [""; 0]);
    assert_eq!(timeouts(3), ["steps aside: it gets no answer from etcd"]);
}

#[test]
fn a_slowed_machine_has_its_idle_time_in_its_own_seconds() {
    let commands =
        r#"read() { now=7.08 idle=120.00; }; slowdown=20; read_clock; echo "$now $idle""#;
    assert_eq!(run(&std::env::temp_dir(), commands), ["708 600"]);
}

#[test]
fn a_node_that_loses_packets_to_both_peers_stays_aside_for_ten_seconds() {
    let losses = [(15, "loss 0"), (15, "loss 1")].repeat(3);
    let aside = "steps aside: it loses packets";
    assert_eq!(
        decisions(false, &[losses.clone(), healthy(9)]),
        [aside, "hands over"]
    );
    assert_eq!(
        decisions(false, &[losses, healthy(11)]),
        [aside, "serves again", "hands over"]
    );
}

#[test]
fn the_peers_take_turns_as_successors() {
    let losses = vec![(15, "loss 0"), (15, "loss 1")];
    let commands = STAND_INS.replace(": >handed-over", "echo $successors");
    let mut turns = replay(false, &[losses, [(50, ANSWER)].repeat(3)], &commands);
    turns.retain(|line| line.starts_with("10."));
    turns.sort();
    let (first, second) = ("10.0.0.2 10.0.0.3", "10.0.0.3 10.0.0.2");
    assert_eq!(turns, [first, first, second, second]);
}

/// The second peer serves. The first gives these answers to its probes, as curl's exit codes.
#[test]
fn a_leader_hands_over_to_a_voter_that_serves_although_probes_are_lost() {
    let successor = |answers: &str, is_learner: bool| {
        let member = |id: u8, is_learner| {
            let urls = format!(r#""clientURLs":["https://10.0.0.{id}:2379"]"#);
            format!(r#"{{"ID":"{id}",{urls},"isLearner":{is_learner}}}"#)
        };
        let members = [member(1, false), member(2, is_learner), member(3, false)].join(",");
        let commands = format!(
            r#"member() {{ echo 1 1; }}; exec 3>&1
            call_etcd() {{ case $1 in *list) echo '{{"members":[{members}]}}' ;; *) echo "$2" >&3 ;; esac; }}
            answers='{answers}' successors=$peers
            probe() {{ [ $1 = 10.0.0.2 ] || return 0; code=${{answers%% *}} answers=${{answers#* }}; return $code; }}
            hand_over"#
        );
        run(&std::env::temp_dir(), &commands)
    };
    let to = |id: u8| {
        [
            format!(r#"{{"targetID":"{id}"}}"#),
            format!("handed etcd's leadership over to 10.0.0.{id}"),
        ]
    };
    assert_eq!(successor("28 28 28 0", false), to(2));
    for (answers, is_learner) in [("7", false), ("28", false), ("0", true)] {
        assert_eq!(successor(answers, is_learner), to(3), "{answers}");
    }
}

#[test]
fn the_virtual_ip_is_left_only_while_another_load_balancer_serves() {
    let losses = [(15, "loss 0"), (15, "loss 1")].repeat(3);
    let last = |then: &[Vec<(u32, &str)>]| {
        let events = [std::slice::from_ref(&losses), then].concat();
        decisions(false, &events).pop().unwrap()
    };
    let (relief, none) = (vec![(1, "relief yes")], vec![(1, "relief no")]);
    assert_eq!(last(&[none.clone(), healthy(1)]), "hands over");
    assert_eq!(last(&[relief.clone(), healthy(9)]), "keepalived reads 1");
    assert_eq!(last(&[relief.clone(), healthy(11)]), "keepalived reads 0");
    assert_eq!(last(&[relief, none]), "keepalived reads 0");
}

#[test]
fn a_lossy_peer_and_rare_losses_are_no_reason_to_step_aside() {
    let of_one_peer = [(15, "loss 1")].repeat(50);
    let rare = [(110, "loss 0"), (110, "loss 1")].repeat(20);
    for losses in [of_one_peer, rare] {
        assert_eq!(decisions(false, &[losses]), [""; 0]);
    }
}

#[test]
fn repeated_stalls_count_unless_the_cpus_are_busy() {
    let slow = vec![(20, SLOW_ANSWER)];
    let stalls = [slow.clone(), [(25, PULSE)].repeat(19)];
    assert_eq!(
        decisions(false, &stalls),
        ["steps aside: its etcd stalls again and again", "hands over"]
    );
    assert_eq!(decisions(true, &stalls), [""; 0]);
    let once = [slow, vec![(100, PULSE)], [(10, PULSE)].repeat(10)];
    assert_eq!(decisions(false, &once), [""; 0]);
}

#[test]
fn an_api_server_that_stays_unready_steps_aside_but_a_restart_does_not() {
    let asked = |answer, times| decisions(false, &[[(50, answer)].repeat(times)]);
    assert_eq!(
        asked("ready 0 500", 6),
        ["steps aside: its API server is not ready"]
    );
    assert_eq!(asked("ready 0 500", 5), [""; 0]);
    assert_eq!(asked("ready 7 000", 20), [""; 0]);
    assert_eq!(asked("ready 0 401", 20), [""; 0]);
}
