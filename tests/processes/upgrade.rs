//! Earlier releases and this build in one cluster: rolling upgrades, rollbacks, and founders of mixed releases.
//!
//! Every test that needs an earlier release belongs in this module, so that runners can select them by name.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_client::{Consumer, ErrorKind};
use floe_testkit::{eventually_within, until};
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Cluster, binary};
use crate::debugging::{gap, json_of};
use crate::founders::{Founders, IDS};
use crate::groups::{self, fill, until_assigned};
use crate::launcher;
use crate::ledger::{Workload, connect};
use crate::process::{Node, floe, refused, stdout};
use crate::transactions::{TOPICS, await_committed, producer, with_topics, written};

const TOPIC: &str = "ledger";

const SHOW_LEVEL: &[&str] = &["cluster", "upgrade", "--dry-run", "-o", "json"];

fn first_release() -> Option<PathBuf> {
    binary_in("FLOE_RELEASED_BIN")
}

fn previous_release() -> Option<PathBuf> {
    binary_in("FLOE_PREVIOUS_BIN")
}

/// The binary that `variable` names. Without it, the test is skipped.
fn binary_in(variable: &str) -> Option<PathBuf> {
    let Some(given) = std::env::var_os(variable).filter(|path| !path.is_empty()) else {
        floe_testkit::skip(&format!(
            "set {variable}, or run scripts/test --full in a git checkout"
        ));
        return None;
    };

    Some(std::path::absolute(given).unwrap())
}

/// The cluster's feature level, if it is the highest that all three nodes support. Callers wait for that, because a
/// controller of an earlier release raises the level only after the cluster is ready.
fn final_level(servers: &str) -> Option<u64> {
    let output = floe(servers, SHOW_LEVEL, b"");
    // The first release has no method that reports its level.
    if String::from_utf8_lossy(&output.stderr).contains("older build") {
        return Some(1);
    }

    let levels: Value = serde_json::from_slice(&output.stdout).ok()?;
    let mut supported = Vec::new();
    for index in 0..3 {
        supported.push(levels["nodes"][index]["newest"].as_u64()?);
    }

    supported
        .into_iter()
        .min()
        .filter(|common| levels["level"] == *common)
}

fn document(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = cluster.floe(arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {said}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_the_first_release_are_upgraded_and_rolled_back_one_by_one() {
    if let Some(released) = first_release() {
        Box::pin(upgrade_and_roll_back(&released)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_the_previous_release_are_upgraded_and_rolled_back_one_by_one() {
    if let Some(released) = previous_release() {
        Box::pin(upgrade_and_roll_back(&released)).await;
    }
}

async fn upgrade_and_roll_back(released: &Path) {
    let mut cluster = Cluster::up_of(released, 3);
    let initial = until("the level of the release", || {
        final_level(&cluster.servers())
    })
    .await;

    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic(TOPIC).partitions(6);
    topic.send().await.unwrap();
    let workload = Workload::start(&cluster.servers(), TOPIC, 4).await;
    workload.progress(500).await;

    for build in [binary(), released.to_owned(), binary()] {
        cluster.start_builds_from(&build);
        for node in cluster.nodes() {
            cluster.stop(node);
            workload.progress(200).await;
            cluster.start(node);
            workload.progress(200).await;
        }
    }

    let level = document(&cluster, SHOW_LEVEL);
    assert_eq!(level["level"], initial, "nodes can still go back");
    let risen = document(&cluster, &["cluster", "upgrade", "-o", "json"]);
    assert_eq!(risen["level"], risen["newest"]);
    workload.progress(500).await;

    // A release starts on the directory only if it supports the cluster's level.
    cluster.stop(3);
    cluster.start_builds_from(released);
    let started = cluster.try_script(&["start", "3"]);
    let is_supported = risen["level"] == initial;
    assert_eq!(started.status.success(), is_supported, "{started:?}");
    if !is_supported {
        cluster.start_builds_from(&binary());
        cluster.start(3);
    }

    workload.progress(500).await;
    workload.verify().await;
}

#[test]
fn a_bundle_has_what_a_node_of_the_previous_release_can_provide() {
    let Some(released) = previous_release() else {
        return;
    };
    let home = TempDir::new().unwrap();
    let node = Node::start_of(&released, home.path(), &[]);
    node.until_ready();

    let bundle = json_of(&node.floe(&["doctor", "--bundle", "-"], b""), 5);
    assert!(bundle["nodes"][0]["settings"].is_array());
    assert!(bundle["nodes"][0]["log"].is_null());
    assert!(gap(&bundle, "node", Some("1")).contains("older build"));

    let change = node.floe(&["node", "log-level", "1", "debug"], b"");
    refused(&change, 1, &["older build"]);
}

#[test]
fn a_key_index_needs_the_upgrade_and_then_covers_the_records_of_the_release() {
    let Some(released) = first_release() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 1);
    refused(&cluster.floe(&["topic", "create", "t"]), 0, &[]);
    let produce = ["produce", "t", "--key", "a"];
    refused(&floe(&cluster.servers(), &produce, b"old\nnew\n"), 0, &[]);
    for command in ["get", "watch"] {
        refused(&cluster.floe(&[command, "t", "a"]), 1, &["older build"]);
    }
    cluster.stop(1);
    cluster.start_builds_from(&binary());
    cluster.start(1);
    let enable = ["topic", "alter", "t", "--set", "key.index.enable=true"];
    refused(&cluster.floe(&enable), 2, &["floe cluster upgrade"]);
    refused(&cluster.floe(&["cluster", "upgrade"]), 0, &[]);
    refused(&cluster.floe(&enable), 0, &[]);
    assert_eq!(stdout(&cluster.floe(&["get", "t", "a"])), "new\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_need_the_upgrade_and_the_released_client_reads_only_committed_records() {
    let Some(released) = first_release() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 1);
    let client = with_topics(&cluster).await;
    let early = client.transactional_producer("one").build().await;
    assert_eq!(early.unwrap_err().kind(), ErrorKind::Incompatible);
    cluster.stop(1);
    cluster.start_builds_from(&binary());
    cluster.start(1);
    let early = client.transactional_producer("one").build().await;
    assert_eq!(early.unwrap_err().kind(), ErrorKind::InvalidInput);

    // A restarted node is ready before its coordinators are elected.
    floe_testkit::eventually("all coordinators", async || {
        client
            .admin()
            .transactions(false)
            .await
            .unwrap()
            .is_complete
    })
    .await;
    let advice = ["require feature level 8", "cluster upgrade"];
    refused(&cluster.floe(&["transaction", "list"]), 0, &advice);
    for command in ["describe", "abort"] {
        refused(&cluster.floe(&["transaction", command, "one"]), 1, &advice);
    }
    refused(&cluster.floe(&["cluster", "upgrade"]), 0, &[]);

    let mut one = producer(&client, "one").await;
    written(&mut one, "first").await.commit().await.unwrap();
    written(&mut one, "aborted").await.abort().await.unwrap();
    written(&mut one, "third").await.commit().await.unwrap();
    let open = written(&mut one, "open").await;
    await_committed(&cluster, "first\nthird\n").await;
    let read = launcher::command(&released)
        .args(["consume", TOPICS[0], "--offset", "start", "--until-end"])
        .env("FLOE_SERVER", cluster.servers())
        .output();
    assert_eq!(stdout(&read.unwrap()), "first\nthird\n");
    open.abort().await.unwrap();
}

/// Reads until all of these numbers have arrived at one of two members.
async fn read(a: &mut Consumer, b: &mut Consumer, numbers: Range<u32>) {
    let mut missing: BTreeSet<String> = numbers.map(|number| number.to_string()).collect();
    let reading = async {
        while !missing.is_empty() {
            let message = tokio::select! {
                message = a.next() => message,
                message = b.next() => message,
            };
            let value = message.unwrap().unwrap().value.unwrap();
            missing.remove(std::str::from_utf8(&value).unwrap());
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(60), reading).await;
    assert!(in_time.is_ok(), "{missing:?} did not arrive");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_keep_their_partitions_during_an_upgrade_from_the_first_release() {
    if let Some(released) = first_release() {
        Box::pin(upgrade_under_a_group(&released)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_keep_their_partitions_during_an_upgrade_from_the_previous_release() {
    if let Some(released) = previous_release() {
        Box::pin(upgrade_under_a_group(&released)).await;
    }
}

async fn upgrade_under_a_group(released: &Path) {
    let mut cluster = Cluster::up_of(released, 3);
    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic(groups::TOPIC).partitions(6);
    topic.send().await.unwrap();
    let member = || async {
        let consumer = client.consumer("shared").topics([groups::TOPIC]);
        consumer.build().await.unwrap()
    };
    let (mut first, mut second) = (member().await, member().await);
    let mut sent = 0;

    for build in [binary(), released.to_owned(), binary()] {
        cluster.start_builds_from(&build);
        for node in cluster.nodes() {
            // What one release began, the other one goes on with.
            until_assigned(&mut first, &mut second, 3, 3).await;
            let before = (first.assignment(), second.assignment());
            cluster.stop(node);
            fill(&client, sent..sent + 60).await;
            read(&mut first, &mut second, sent..sent + 60).await;
            cluster.start(node);
            assert_eq!((first.assignment(), second.assignment()), before);
            sent += 60;
            second.close().await.unwrap();
            second = member().await;
        }
    }
    until_assigned(&mut first, &mut second, 3, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_sends_a_released_node_only_its_methods_and_notices_its_upgrade() {
    let Some(released) = first_release() else {
        return;
    };

    let mut cluster = Cluster::up_of(&released, 1);
    let client = connect(&cluster.servers()).await;
    let admin = client.admin();
    admin.create_topic(TOPIC).send().await.unwrap();

    // Which of these a node has depends on its release.
    let connects = client.stats().connects;
    let outcomes = [
        admin.set_replication(TOPIC, 1).await.map(drop),
        admin.remote_status().await.map(drop),
        admin.queues().await.map(drop),
        admin.mirrors().await.map(drop),
    ];
    let newest = admin.backups(1).await.unwrap_err();
    for error in outcomes.into_iter().filter_map(Result::err).chain([newest]) {
        assert_eq!(error.kind(), ErrorKind::Incompatible, "{error}");
    }
    assert_eq!(client.stats().connects, connects);

    cluster.stop(1);
    cluster.start_builds_from(&binary());
    cluster.start(1);
    let without_bucket = admin.backups(1).await.unwrap_err();
    assert_eq!(
        without_bucket.kind(),
        ErrorKind::InvalidInput,
        "{without_bucket}"
    );

    let listed = launcher::command(&released)
        .args(["topic", "list"])
        .env("FLOE_SERVER", cluster.servers())
        .output();
    assert!(stdout(&listed.unwrap()).contains(TOPIC));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lowest_seed_of_the_first_release_founds_a_cluster_with_this_build() {
    if let Some(released) = first_release() {
        Box::pin(found_together([&released, &binary(), &binary()])).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lowest_seed_of_the_previous_release_founds_a_cluster_with_this_build() {
    if let Some(released) = previous_release() {
        Box::pin(found_together([&released, &binary(), &binary()])).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lowest_seed_of_this_build_founds_a_cluster_with_the_first_release() {
    if let Some(released) = first_release() {
        Box::pin(found_together([&binary(), &released, &released])).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lowest_seed_of_this_build_founds_a_cluster_with_the_previous_release() {
    if let Some(released) = previous_release() {
        Box::pin(found_together([&binary(), &released, &released])).await;
    }
}

/// Founds a cluster whose nodes 1 to 3 run `builds`.
async fn found_together(builds: [&Path; 3]) {
    let founders = Founders::new();
    let nodes = IDS.map(|id| founders.start(id, builds[id - 1], &[]));
    eventually_within(Duration::from_secs(60), "ready founders", async || {
        founders.are_ready()
    })
    .await;

    let current = builds.iter().position(|build| *build == binary()).unwrap();
    let server = nodes[current].client_addr();
    let client = connect(server).await;
    let topic = client.admin().create_topic(TOPIC).partitions(6);
    topic.replication(3).send().await.unwrap();

    let workload = Workload::start(server, TOPIC, 2).await;
    workload.progress(200).await;
    until("the highest common level", || final_level(server)).await;
    workload.progress(200).await;
    workload.verify().await;
}
