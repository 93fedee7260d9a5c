//! Undoing a reset or a deletion of a group, from a backup and from the audit log.

use std::fs;
use std::process::Output;

use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Node, refused};

fn run(node: &Node, line: &str) -> Output {
    node.floe(&line.split(' ').collect::<Vec<_>>(), b"")
}

fn json(node: &Node, line: &str) -> Value {
    let output = run(node, &format!("{line} -o json"));
    refused(&output, 0, &[]);
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The committed offsets of the group `g`, by partition.
fn offsets(node: &Node, topic: &str) -> Vec<i64> {
    let rows = json(node, &format!("group reset g -t {topic} --to 0 --dry-run"));
    let rows = rows.as_array().unwrap().iter();
    rows.filter_map(|row| row["previous_offset"].as_i64())
        .collect()
}

/// Waits until the audit log has this many entries for an event and an action, and returns the lines that list them.
fn audited(node: &Node, event: &str, action: &str, count: usize) -> Vec<String> {
    let listed = || -> Vec<String> {
        let log = node.log();
        let lines = log
            .lines()
            .filter_map(|it| serde_json::from_str::<Value>(it).ok());
        let lines = lines.filter(|it| it["event"] == event && it["action"] == action);
        lines
            .map(|it| it["details"].as_str().unwrap().to_owned())
            .collect()
    };

    eventually_blocking("the audit records", || {
        listed().join(" ").split_whitespace().count() == count
    });
    listed()
}

fn put_back(node: &Node, lines: &[String]) {
    let arguments = ["group", "reset", "g", "--from-file", "-"];
    refused(&node.floe(&arguments, lines.join("\n").as_bytes()), 0, &[]);
}

#[test]
fn the_audit_log_has_all_offsets_that_a_reset_or_deletion_replaces() {
    const PARTITIONS: usize = 20;
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);

    // With such a name, the offsets do not fit into one line.
    let topic = "t".repeat(240);
    json(
        &node,
        &format!("topic create {topic} --partitions {PARTITIONS}"),
    );
    let records =
        (0..400).map(|n| format!("{{\"partition\":{},\"value\":\"v\"}}\n", n % PARTITIONS));
    let produce = ["produce", &topic, "--input", "json"];
    refused(
        &node.floe(&produce, records.collect::<String>().as_bytes()),
        0,
        &[],
    );
    json(&node, &format!("group reset g -t {topic} --to 5"));

    json(&node, &format!("group reset g -t {topic} --to end"));
    let replaced = audited(&node, "replaced_offsets", "reset_offsets", PARTITIONS);
    assert!(replaced.len() > 1);
    audited(&node, "new_offsets", "reset_offsets", 2 * PARTITIONS);
    put_back(&node, &replaced);
    assert_eq!(offsets(&node, &topic), [5; PARTITIONS]);

    json(&node, "group delete g");
    put_back(
        &node,
        &audited(&node, "replaced_offsets", "delete_group", PARTITIONS),
    );
    assert_eq!(offsets(&node, &topic), [5; PARTITIONS]);

    let mixed = format!("{topic},0,1 {topic},0,2");
    let arguments = ["group", "reset", "g", "--from-file", "-"];
    refused(
        &node.floe(&arguments, mixed.as_bytes()),
        2,
        &["two different offsets"],
    );
    refused(
        &run(&node, "group restore g"),
        1,
        &["no bucket", "--from-file"],
    );
}

#[test]
fn the_audit_log_has_the_positions_that_a_queue_loses() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    json(&node, "topic create jobs --partitions 1");
    json(&node, "queue create q --topic jobs");
    refused(&node.floe(&["produce", "jobs"], b"a\nb\nc\nd\n"), 0, &[]);

    for (line, action, expected) in [
        ("queue reset q --to 2 --yes", "reset_offsets", "jobs,0,0"),
        ("queue purge q --yes", "purge_queue", "jobs,0,2"),
        ("queue delete q --yes", "delete_group", "jobs,0,4"),
    ] {
        refused(&run(&node, "group restore q"), 3, &["floe queue reset"]);
        json(&node, line);
        assert_eq!(audited(&node, "replaced_offsets", action, 1), [expected]);
    }
}

#[test]
fn a_group_is_restored_from_the_backup_that_the_user_chooses() {
    let home = TempDir::new().unwrap();
    let bucket = home.path().join("bucket");
    fs::create_dir(&bucket).unwrap();
    let set = [
        format!("remote.url={}", bucket.display()),
        "remote.new_topics=true".to_owned(),
    ];
    let node = Node::start_set(home.path(), &set);

    json(&node, "topic create t --partitions 1");
    refused(
        &node.floe(&["produce", "t"], "v\n".repeat(10).as_bytes()),
        0,
        &[],
    );
    json(&node, "group reset g -t t --to 4");
    let good = json(&node, "remote backup")["time"]
        .as_str()
        .unwrap()
        .to_owned();

    json(&node, "group delete g");
    json(&node, "remote backup");
    assert_eq!(json(&node, "group restore g --dry-run")["restored"], false);
    assert!(offsets(&node, "t").is_empty());
    json(&node, "group restore g");
    assert_eq!(offsets(&node, "t"), [4]);

    // The newest backup now contains the mistake.
    json(&node, "group reset g -t t --to 1");
    json(&node, "remote backup");
    refused(
        &run(&node, "group restore g"),
        1,
        &["--at", "sum of offsets: 4"],
    );
    let restored = json(&node, &format!("group restore g --at {good}"));
    assert_eq!(restored["skipped_offsets"], 3);
    assert_eq!(restored["offsets"][0]["previous_offset"], 1);
    assert_eq!(offsets(&node, "t"), [4]);

    json(&node, "topic delete-records t --before 6 --yes");
    let clamped = run(&node, &format!("group restore g --at {good}"));
    refused(&clamped, 0, &["6 instead of 4"]);
    refused(&run(&node, "group restore g -t other"), 1, &["no backup"]);
    refused(&run(&node, "group restore g --at @-1h"), 1, &["no backup"]);
}
