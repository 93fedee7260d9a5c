//! `floe node log-level` and `floe doctor --bundle`, on healthy nodes and during outages.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use floe_testkit::eventually_blocking;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::process::{Node, refused, stdout};

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// The JSON on the stdout of a command that has exited with `code`.
pub(crate) fn json_of(output: &Output, code: i32) -> Value {
    refused(output, code, &[]);
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Why `report` lacks something of a subject. The text is empty if it lacks nothing.
pub(crate) fn gap(report: &Value, kind: &str, name: Option<&str>) -> String {
    let gaps = report["incomplete"].as_array().unwrap();
    let is_meant = |gap: &&Value| gap["kind"] == kind && name.is_none_or(|it| gap["name"] == it);

    let found = gaps.iter().find(is_meant);
    found.map_or_else(String::new, |gap| gap["reason"].to_string())
}

/// Whether one of the strings in the array `lines` contains `text`.
pub(crate) fn has_line(lines: &Value, text: &str) -> bool {
    let mut lines = lines.as_array().unwrap().iter();
    lines.any(|line| line.as_str().unwrap().contains(text))
}

/// Fails a handshake, which the node logs at the level debug. Returns the text that identifies this line.
fn cause_debug_line(node: &Node) -> String {
    let mut stream = TcpStream::connect(node.client_addr()).unwrap();
    let field = format!(r#""peer_addr":"{}""#, stream.local_addr().unwrap());

    stream.write_all(&[b'?'; 64]).unwrap();
    drop(stream.shutdown(Shutdown::Write));
    drop(stream.read_to_end(&mut Vec::new()));
    field
}

#[test]
fn the_level_of_a_module_changes_at_run_time_and_reverts() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    node.until_ready();
    let run = |command: &str| node.floe(&words(command), b"");
    let shown = || json_of(&run("node log-level -o json"), 0);

    let unchanged = json!({
        "nodes": [{ "id": 1, "configured": "info", "override": null }],
        "incomplete": [],
    });
    assert_eq!(shown(), unchanged);

    let raised = run("node log-level 1 debug --module floe_broker::native --for 1h");
    refused(&raised, 0, &["floe_broker::native", "for 1h"]);
    assert_eq!(shown()["nodes"][0]["override"]["level"], "debug");
    assert!(stdout(&run("node log-level 1")).contains("floe_broker::native"));

    let while_raised = cause_debug_line(&node);
    eventually_blocking("a debug line", || node.log().contains(&while_raised));
    for line in node.log().lines().filter(|it| it.contains(r#""DEBUG""#)) {
        assert!(line.contains(r#""target":"floe_broker::native"#), "{line}");
    }

    refused(&run("node log-level 1 debug --for 1s"), 0, &["all modules"]);
    eventually_blocking("the configured level", || shown() == unchanged);

    // The log is written in order, so a debug line would precede the audit record.
    let afterwards = cause_debug_line(&node);
    refused(&run("node log-level 1 --reset"), 0, &["configured level"]);
    eventually_blocking("the audit record", || {
        node.log().contains("reset_log_level")
    });
    assert!(!node.log().contains(&afterwards));
}

#[test]
fn mistakes_in_the_debugging_commands_are_explained() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    node.until_ready();

    for (command, code, text) in [
        ("node log-level debug", 2, "floe node log-level 1 debug"),
        ("node log-level 1 trace", 2, "off, error, warn, info, debug"),
        ("node log-level 1 debug --for 2d", 2, "from 1s to 1d"),
        ("node log-level 1 debug --module raft", 2, "floe_raft"),
        ("node log-level 1 off --module audit", 2, "audit log"),
        ("node log-level 1 --module floe_raft", 2, "LEVEL"),
        ("node log-level 7 debug", 3, "no node 7"),
    ] {
        refused(&node.floe(&words(command), b""), code, &[text]);
    }

    for (path, text) in [
        (home.path().to_owned(), "not a regular file"),
        (home.path().join("missing/bundle.json"), "does not exist"),
    ] {
        let output = node.floe(&["doctor", "--bundle", path.to_str().unwrap()], b"");
        refused(&output, 2, &[text]);
    }
}

#[test]
fn the_log_level_and_the_bundle_need_no_controller() {
    let cluster = Cluster::up_for_failover(3);
    let run = |command: &str| cluster.floe(&words(command));
    let data_dir = cluster.data_dir(1);
    let run_locally = |command: &str| {
        let mut arguments = words(command);
        arguments.extend(["--local", data_dir.to_str().unwrap()]);
        cluster.floe(&arguments)
    };
    refused(&run("topic create orders -p 2"), 0, &[]);
    refused(&run_locally("user create admin --superuser"), 0, &[]);

    cluster.kill(2);
    cluster.kill(3);
    eventually_blocking("the loss of the controller", || {
        stdout(&run("cluster status -o json")).contains(r#""controller":null"#)
    });

    refused(&run("node log-level 1 debug"), 0, &["node 1 logs"]);
    let levels = json_of(&run("node log-level -o json"), 5);
    assert_eq!(levels["nodes"][0]["override"]["level"], "debug");
    assert_ne!(gap(&levels, "node", Some("3")), "");

    let file = cluster.home(1).join("bundle.json");
    let written = cluster.floe(&["doctor", "-o", "json", "--bundle", file.to_str().unwrap()]);
    let bundle: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!(json_of(&written, 5)["incomplete"], bundle["incomplete"]);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);

    assert_eq!(gap(&bundle, "node", Some("1")), "");
    assert!(gap(&bundle, "node", Some("2")).contains("could not collect anything"));
    assert!(gap(&bundle, "controller", None).contains("no controller"));
    assert_eq!(bundle["cluster"]["topics"][0]["name"], "orders");
    assert!(has_line(&bundle["nodes"][0]["log"], "node started"));
    assert!(has_line(&bundle["nodes"][0]["metrics"], "floe_build_info"));
    assert_eq!(bundle["nodes"][1]["log"], Value::Null);
    let findings = bundle["cluster"]["diagnosis"]["findings"].to_string();
    assert!(findings.contains("without_controller"), "{findings}");

    // After a restart, the node distrusts its users and ACLs until it has reached a controller.
    cluster.kill_and_start_at_once(1);
    eventually_blocking("a change by the local administrator", || {
        run_locally("node log-level 1 warn").status.success()
    });
}

#[test]
fn a_node_without_a_cluster_provides_a_bundle() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &["cluster.bootstrap=manual".to_owned()]);

    // The command waits for metadata until its timeout, which a busy node can also miss.
    let mut bundle = Value::Null;
    eventually_blocking("a bundle with log lines", || {
        let output = node.floe(&words("doctor --bundle - --timeout 1s"), b"");
        bundle = serde_json::from_slice(&output.stdout).unwrap_or_default();
        bundle["nodes"][0]["log"].is_array()
    });

    assert!(has_line(&bundle["nodes"][0]["log"], "node started"));
    assert_eq!(bundle["cluster"], Value::Null);
    assert!(gap(&bundle, "controller", None).contains("metadata"));
}
