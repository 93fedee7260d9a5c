//! A node whose journal files are gone does not start as if it had never had any.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::launcher;
use crate::process::{Node, SMALL, refused, stdout};

fn remove_journal(data: &Path) {
    let files = fs::read_dir(data.join("journal")).unwrap();
    let removed = files.map(|file| fs::remove_file(file.unwrap().path()).unwrap());
    assert!(removed.count() > 0);
}

fn floe(arguments: &[&str]) -> Output {
    launcher::floe_under("timeout", "60")
        .args(arguments)
        .output()
        .unwrap()
}

#[test]
fn a_node_of_a_cluster_is_sent_to_begin_empty_and_gets_everything_again() {
    let cluster = Cluster::up(3);
    assert!(cluster.floe(&["topic", "create", "t"]).status.success());
    cluster.kill(2);
    let (data, config) = (cluster.data_dir(2), cluster.home(2).join("node.toml"));
    let (data, config) = (data.to_str().unwrap(), config.to_str().unwrap());
    remove_journal(Path::new(data));

    refused(&floe(&["log", "verify", data]), 1, &["journal", "missing"]);
    refused(&floe(&["log", "dump", data]), 5, &["entries are missing"]);
    let next = format!("mv {data} {data}.damaged");
    refused(
        &floe(&["serve", "--config", config]),
        1,
        &["journal segment 1 is missing", &next],
    );
    fs::rename(data, format!("{data}.damaged")).unwrap();
    cluster.start(2);
    assert!(cluster.floe(&["topic", "describe", "t"]).status.success());
}

/// Leaves a stopped single node without its journal. Returns its home, data directory and storage settings.
pub(crate) fn alone_without_journal() -> (TempDir, PathBuf, String) {
    let home = TempDir::new().unwrap();
    let data = home.path().join("data");
    let storage = format!("{SMALL}checkpoint_interval = \"100ms\"\n");
    let node = Node::start(home.path(), &data, &storage, "");
    assert!(node.floe(&["topic", "create", "t"], b"").status.success());
    drop(node);
    // In a later term than the first.
    let node = Node::start(home.path(), &data, &storage, "");
    assert!(node.floe(&["produce", "t"], b"kept\n").status.success());
    // Two more images: the first may have been under way when that record came.
    let images = || ["ckpt.0", "ckpt.1"].map(|name| fs::read(data.join(name)).ok());
    let (before, began) = (images(), Instant::now());
    while images().iter().zip(&before).any(|(now, then)| now == then) {
        assert!(began.elapsed() < Duration::from_secs(30), "no checkpoint");
        assert!(node.floe(&["produce", "t"], b"later\n").status.success());
    }
    drop(node);
    remove_journal(&data);
    (home, data, storage)
}

#[test]
fn a_repair_that_cannot_print_its_report_is_repeated_and_reports_the_loss() {
    let (home, data, storage) = alone_without_journal();
    let dir = data.to_str().unwrap();
    let repair = ["log", "repair", dir, "--accept-loss", "-o", "json"];
    let full = fs::File::create("/dev/full").unwrap();
    let unprinted = launcher::floe().args(repair).stdout(full).output();
    refused(&unprinted.unwrap(), 1, &["stdout", "repeat it"]);
    refused(&floe(&["log", "verify", dir]), 1, &["finish the repair"]);
    let config = home.path().join("node.toml");
    let serve = ["serve", "--config", config.to_str().unwrap()];
    refused(&floe(&serve), 1, &["finish the repair"]);

    let rows: Vec<Value> = serde_json::from_str(&stdout(&floe(&repair))).unwrap();
    let row = rows.iter().find(|row| row["topic"] == "t").unwrap();
    assert!(row["lost_from_offset"].as_i64() > Some(0), "{row}");
    assert_eq!(stdout(&floe(&repair)).trim(), "[]");
    let node = Node::start(home.path(), &data, &storage, "");
    assert!(node.floe(&["produce", "t"], b"more\n").status.success());
}

#[test]
fn a_node_that_is_alone_keeps_what_was_checkpointed() {
    let (home, data, storage) = alone_without_journal();
    let config = home.path().join("node.toml");
    let serve = ["serve", "--config", config.to_str().unwrap()];
    refused(&floe(&serve), 1, &["journal segment", "floe log repair"]);
    let data = data.to_str().unwrap();
    let repaired = floe(&["log", "repair", data, "--accept-loss", "-o", "json"]);
    let rows: Value = serde_json::from_str(&stdout(&repaired)).unwrap();
    assert!(repaired.status.success(), "{rows:#}");
    let node = Node::start(home.path(), Path::new(data), &storage, "");
    let read = node.floe(&["consume", "t", "--until-end"], b"");
    assert!(stdout(&read).starts_with("kept\n"), "{read:?}");
    assert!(node.floe(&["produce", "t"], b"more\n").status.success());
}

#[test]
fn a_node_that_is_restored_from_an_old_snapshot_rebuilds_itself() {
    let cluster = Cluster::up(3);
    let data = cluster.data_dir(3);
    let snapshot = cluster.home(3).join("snapshot");
    cluster.stop(3);
    let copied = launcher::command("cp")
        .arg("-a")
        .args([&data, &snapshot])
        .status();
    assert!(copied.unwrap().success());
    cluster.start(3);
    // Without node 2, the topic exists only once node 3 has acknowledged it.
    cluster.stop(2);
    let created = cluster.floe(&["topic", "create", "t", "--replication", "1"]);
    assert!(created.status.success(), "{created:?}");
    cluster.kill(3);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&snapshot, &data).unwrap();

    let unconfirmed = floe(&["log", "accept-restore", data.to_str().unwrap()]);
    refused(&unconfirmed, 2, &["--accept-loss"]);
    cluster.start(2);
    cluster.start(3);
    // Without node 1, the topic exists only once the new metadata replica of node 3 votes.
    cluster.stop(1);
    let created = cluster.floe(&["topic", "create", "u", "--replication", "2"]);
    assert!(created.status.success(), "{created:?}");
    assert!(data.join("damaged").exists());
}
