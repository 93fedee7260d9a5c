//! Orphaned transactions, whose coordinator is lost after `floe log survive`, and the command that aborts them.

use std::process::Output;

use floe_client::Record;
use floe_testkit::eventually_within;
use serde_json::Value;

use super::{LIMIT, TOPICS, await_committed, producer, written};
use crate::cluster::Cluster;
use crate::ledger::connect;
use crate::process::{refused, stdout};

/// With one more node than an offsets partition has replicas, a disk lacks some of the coordinators.
const NODES: u16 = 4;
/// Ids that differ only in a last digit from 0 to 7 have eight different coordinators.
const IDS: u32 = 8;

/// Opens a transaction at every coordinator, in topics that every node has, and stops the cluster.
async fn stop_with_open_transactions(cluster: &Cluster) {
    let client = connect(&cluster.servers()).await;
    for topic in TOPICS {
        let request = client.admin().create_topic(topic).partitions(1);
        request.replication(NODES.into()).send().await.unwrap();
    }
    let mut producers = Vec::new();
    for number in 0..IDS {
        producers.push(producer(&client, &format!("id-{number}")).await);
    }
    let mut open = Vec::new();
    for producer in &mut producers {
        open.push(written(producer, "open").await);
    }
    cluster.down();
    drop(open);
}

fn survive(cluster: &Cluster, node: u32, flags: &[&str]) -> Output {
    let dir = cluster.data_dir(node);
    let mut arguments = vec!["log", "survive", dir.to_str().unwrap()];
    arguments.extend_from_slice(flags);
    cluster.floe(&arguments)
}

/// Recovers the stopped cluster from a disk that lacks a coordinator, as the manual describes it.
fn recover(cluster: &Cluster) {
    let lacks_coordinator = |node: &u32| {
        let dry_run = survive(cluster, *node, &[]);
        String::from_utf8_lossy(&dry_run.stderr).contains("offsets partitions without")
    };
    let survivor = cluster.nodes().find(lacks_coordinator).unwrap();
    refused(&survive(cluster, survivor, &["--accept-loss"]), 0, &[]);
    for node in cluster.nodes().filter(|node| *node != survivor) {
        std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
    }
    cluster.start(survivor);
    cluster.up_again();
}

/// The command that `floe doctor` names for orphaned transactions, if it reports any.
fn advised_command(cluster: &Cluster) -> Option<String> {
    let output = cluster.floe(&["doctor", "-o", "json"]);
    let diagnosis: Value = serde_json::from_slice(&output.stdout).ok()?;
    let mut findings = diagnosis["findings"].as_array()?.iter();
    let finding = findings.find(|one| one["finding"] == "orphaned_transaction")?;
    assert_eq!(output.status.code(), Some(1));
    Some(finding["command"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_the_command_that_aborts_the_orphans_of_a_disaster_recovery() {
    let cluster = Cluster::up(NODES);
    stop_with_open_transactions(&cluster).await;
    recover(&cluster);
    let client = connect(&cluster.servers()).await;
    for topic in TOPICS {
        let plain = client.producer(topic).build().await.unwrap();
        plain.send(Record::new("behind")).await.unwrap();
    }

    let mut command = None;
    eventually_within(LIMIT, "the finding", async || {
        command = advised_command(&cluster);
        command.is_some()
    })
    .await;
    let command = command.unwrap();
    let words: Vec<&str> = command.split_whitespace().collect();
    assert_eq!(words[..4], ["floe", "transaction", "abort", "--orphaned"]);
    let held_back = cluster.floe(&["consume", TOPICS[0], "--offset", "start", "--until-end"]);
    let warning = String::from_utf8_lossy(&held_back.stderr);
    assert!(warning.contains("behind an open transaction"), "{warning}");
    refused(&held_back, 0, &[]);
    assert_eq!(stdout(&held_back), "");
    let path = format!("/api/v1/topics/{}/records", TOPICS[0]);
    let page = crate::closing::get(&cluster.http_addr(1), &path);
    assert!(page.contains("\"held_back\":true"), "{page}");

    // The command reports no orphans once it has aborted all of them.
    eventually_within(LIMIT, "the abort", async || {
        let output = cluster.floe(&words[1..]);
        let said = String::from_utf8_lossy(&output.stderr);
        said.contains("no transaction is orphaned")
    })
    .await;
    await_committed(&cluster, "behind\n").await;
    assert_eq!(advised_command(&cluster), None);

    for number in 0..IDS {
        let mut restarted = producer(&client, &format!("id-{number}")).await;
        written(&mut restarted, "new").await.commit().await.unwrap();
    }
    let expected = format!("behind\n{}", "new\n".repeat(IDS as usize));
    await_committed(&cluster, &expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_search_for_orphans_fails_while_a_partition_has_no_leader() {
    const ABORT: [&str; 3] = ["transaction", "abort", "--orphaned"];

    let cluster = Cluster::up(3);
    let admin = connect(&cluster.servers()).await.admin();
    let request = admin.create_topic("single").partitions(1).replication(1);
    let topic = request.send().await.unwrap();
    let node = topic.partitions[0].replicas[0].0;

    // The command also fails while the node's coordinators move.
    cluster.stop(node);
    eventually_within(LIMIT, "the unchecked partition", async || {
        let output = cluster.floe(&ABORT);
        refused(&output, 4, &[]);

        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!said.contains("no transaction is orphaned"), "{said}");
        said.contains("the partition single/0 could not be checked")
    })
    .await;

    cluster.start(node);
    eventually_within(LIMIT, "a complete search", async || {
        cluster.floe(&ABORT).status.success()
    })
    .await;
}
