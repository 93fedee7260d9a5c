//! How `floe chaos` ends where it could not do what it was asked, and that what it breaks is all that
//! stands still.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::launcher;
use crate::process::{refused, stdout};
use crate::signal;

const NS_PER_S: u64 = 1_000_000_000;

#[track_caller]
fn leaves_nothing(cluster: &Cluster) {
    for what in ["topic", "group"] {
        let left = stdout(&cluster.floe(&[what, "list", "-o", "json"]));
        assert!(!left.contains("floe-chaos"), "{left}");
    }
}

#[test]
fn a_run_in_which_no_fault_is_possible_names_it_and_shows_nothing() {
    let cluster = Cluster::up_breakable(1);
    let home = TempDir::new().unwrap();
    let report = home.path().join("report");
    let chaos = |report: &str| {
        let words = ["--seconds", "2", "--faults", "partition", "-o", "json"];
        cluster.floe(&[&["chaos", "--report", report], &words[..]].concat())
    };
    let output = chaos(report.to_str().unwrap());
    refused(&output, 5, &["0 faults landed"]);
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(found["verdict"], "unknown", "{found}");
    assert_eq!(found["skipped"][0]["fault"], "partition", "{found}");
    leaves_nothing(&cluster);
    // And where there is no room for a report, nothing begins.
    let file = report.join("history.jsonl");
    let output = chaos(file.to_str().unwrap());
    refused(&output, 2, &["cannot write", "--report DIR"]);
    assert!(output.stdout.is_empty());
    leaves_nothing(&cluster);
}

#[test]
fn a_run_that_is_interrupted_twice_reports_an_unknown_outcome() {
    let cluster = Cluster::up_breakable(1);
    let report = TempDir::new().unwrap();
    let mut chaos = launcher::floe()
        .args([
            "chaos", "--seed=1", "--faults", "clock", "-o", "json", "--report",
        ])
        .arg(report.path())
        .env("FLOE_SERVER", cluster.servers())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let interrupt = |process: u32| signal::send("INT", &process.to_string());
    let mut said = BufReader::new(chaos.stderr.take().unwrap()).lines();
    let mut until = |word: &str| {
        let mut lines = said.by_ref().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(word)), "no {word:?}");
    };
    until("clock on node");
    // It cannot be healed before it is interrupted again.
    cluster.pause(1);
    interrupt(chaos.id());
    until("healing");
    interrupt(chaos.id());
    until("interrupted");
    cluster.resume(1);
    until("error:");
    let output = chaos.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(5));
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(found["verdict"], "unknown", "{found}");
    leaves_nothing(&cluster);
}

/// When records of each partition were acknowledged, and when somebody was broken, in ns.
fn times(history: &str) -> (BTreeMap<String, Vec<u64>>, Vec<[u64; 2]>) {
    let (mut acks, mut faults) = (BTreeMap::<String, Vec<u64>>::new(), Vec::new());
    let mut begun = 0;
    for line in history.lines().skip(1) {
        let event: Value = serde_json::from_str(line).unwrap();
        let now = event["t"].as_u64().unwrap();
        match (
            event["f"].as_str().unwrap(),
            event["type"].as_str().unwrap(),
        ) {
            ("fault", "invoke") => begun = now,
            ("fault", _) => faults.push([begun, now]),
            ("send", "ok") => {
                let key = event["v"][0]["k"].as_str().unwrap();
                acks.entry(key.to_owned()).or_default().push(now);
            }
            _ => {}
        }
    }
    (acks, faults)
}

#[test]
fn partitions_of_healthy_nodes_are_written_while_another_node_is_paused() {
    let cluster = Cluster::up_breakable_for_failover(3);
    let create = [
        "topic",
        "create",
        "t",
        "--partitions",
        "3",
        "--replication",
        "1",
    ];
    assert!(cluster.floe(&create).status.success());
    let report = TempDir::new().unwrap();
    let words = [
        "chaos",
        "--seconds",
        "15",
        "--faults",
        "pause",
        "--topic",
        "t",
    ];
    let place = ["--seed", "1", "--report", report.path().to_str().unwrap()];
    let output = cluster.floe(&[&words[..], &place].concat());
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let history = fs::read_to_string(report.path().join("history.jsonl")).unwrap();
    let (acks, faults) = times(&history);
    assert_eq!(acks.len(), 3);
    let [from, until] = *faults
        .iter()
        .max_by_key(|[from, until]| until - from)
        .unwrap();
    assert!(until - from > NS_PER_S, "{faults:?}");
    // The last half of it: whoever waits for the paused node does so by now.
    let late = from.midpoint(until)..until;
    let is_written = |times: &&Vec<u64>| times.iter().any(|time| late.contains(time));
    let written = acks.values().filter(is_written).count();
    assert!(written >= 2, "{written} of 3: {faults:?}");
}
