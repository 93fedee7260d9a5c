//! `floe cluster recover` as an operator meets it: its refusals, exit codes, report and audit line.

use std::fs;

use floe_testkit::eventually_blocking;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::{floe, refused, stdout};

/// What a node logs for each partition that it continues.
const TAKEOVER: &str = "continuing without the lost replicas";

#[test]
fn a_lost_node_is_named_and_its_loss_accepted_before_anything_changes() {
    let cluster = Cluster::up(3);
    let recover = |options: &[&str]| cluster.floe(&[&["cluster", "recover"], options].concat());
    let create = ["topic", "create", "t", "-p", "3", "--replication", "2"];
    assert!(cluster.floe(&create).status.success());

    let records = (0..3).map(|it| format!("{{\"partition\": {it}, \"value\": \"record-{it}\"}}\n"));
    let records = records.collect::<Vec<_>>().concat();
    let produce = ["produce", "t", "--input", "json"];
    let produced = floe(&cluster.servers(), &produce, records.as_bytes());
    assert!(produced.status.success());

    refused(&recover(&[]), 0, &["no partition"]);
    refused(
        &recover(&["--lost", "3", "--accept-loss"]),
        2,
        &["not lost"],
    );
    refused(&recover(&["--lost", "9"]), 2, &["no node 9"]);

    cluster.kill(3);
    eventually_blocking("the unreachable node to block the recovery", || {
        stdout(&recover(&[])).contains("blocked")
    });
    refused(&recover(&["--accept-loss"]), 1, &["--lost 3"]);

    eventually_blocking("a plan for the named node", || {
        stdout(&recover(&["--lost", "3"])).contains("replica")
    });
    let dry_run = recover(&["--lost", "3", "-o", "json"]);
    refused(&dry_run, 2, &["nothing was changed", "--lost 3"]);
    let plan: Value = serde_json::from_str(&stdout(&dry_run)).unwrap();
    assert_eq!(plan["lost_nodes"][0], 3, "{plan}");
    assert_eq!(plan["groups"][0]["from"], "replica", "{plan}");
    assert_eq!(plan["groups"][0]["end"], 1, "{plan}");

    let accepted = ["--lost", "3", "--accept-loss"];
    refused(&recover(&accepted), 0, &["recovered", "transactional"]);
    refused(&recover(&accepted), 0, &["no partition", TAKEOVER]);

    let consumed = stdout(&cluster.floe(&["consume", "t", "--until-end"]));
    let mut consumed: Vec<_> = consumed.lines().collect();
    consumed.sort_unstable();
    assert_eq!(consumed, ["record-0", "record-1", "record-2"]);

    let logs = [1, 2].map(|node| fs::read_to_string(cluster.home(node).join("log")).unwrap());
    let is_audit = |line: &str| line.contains("recover_cluster") && line.contains("success");
    assert!(logs.concat().lines().any(is_audit));

    let is_takeover = |line: &str| line.contains(TAKEOVER) && line.contains(r#""end":1,"#);
    assert!(logs.concat().lines().any(is_takeover));
}
