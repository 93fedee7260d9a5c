//! The setting `node.threads`.

use std::fs;

use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::launcher;
use crate::process::{Node, refused};

/// The number of workers that the node's runtime reported at the start.
fn workers(log: &str) -> Option<usize> {
    let line = log.lines().find(|line| line.contains("node started"))?;
    let entry: Value = serde_json::from_str(line).ok()?;
    usize::try_from(entry["threads"].as_u64()?).ok()
}

#[test]
fn a_node_has_the_configured_number_of_workers() {
    let cores = std::thread::available_parallelism().unwrap().get();

    for (setting, expected) in [(0, (cores - 1).max(1)), (1, 1), (40, 40)] {
        let home = TempDir::new().unwrap();
        let node = Node::start_set(home.path(), &[format!("node.threads={setting}")]);
        node.until_ready();
        assert_eq!(workers(&node.log()), Some(expected));

        // The kernel also counts the main thread and those for the disk.
        if cfg!(target_os = "linux") {
            let status = node.proc_file("status");
            let count = status
                .lines()
                .find_map(|line| line.strip_prefix("Threads:"));
            let count: usize = count.unwrap().trim().parse().unwrap();
            assert!(count > expected, "{status}");
        }
    }
}

#[test]
fn the_nodes_of_these_tests_have_four_workers() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    assert_eq!(workers(&node.log()), Some(4));

    let supervised = Cluster::up_breakable(1);
    let reported = || workers(&fs::read_to_string(supervised.home(1).join("log")).unwrap());
    eventually_blocking("the log entry of the start", || reported().is_some());
    assert_eq!(reported(), Some(4));
}

#[test]
fn an_invalid_number_of_threads_is_refused_with_its_source() {
    for (value, reason) in [
        ("many", "whole number"),
        ("-1", "whole number"),
        ("1025", "0 to 1024"),
    ] {
        for arguments in [["serve", "--check"], ["dev", "--free-ports"]] {
            let output = launcher::floe_under("timeout", "60")
                .args(arguments)
                .env("FLOE_NODE__THREADS", value)
                .output()
                .unwrap();
            refused(&output, 2, &["node.threads", reason, "FLOE_NODE__THREADS"]);
        }
    }
}
