//! `floe node` and `floe cluster balance` against real nodes.

use serde_json::Value;

use crate::cluster::Cluster;
use crate::ledger::{Workload, connect};
use crate::process;

const TOPIC: &str = "ledger";

fn listed(cluster: &Cluster) -> Vec<Value> {
    let output = cluster.floe(&["node", "list", "-o", "json"]);
    let nodes: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    nodes.as_array().cloned().unwrap_or_default()
}

fn succeeds(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = cluster.floe(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_drained_and_removed_under_load() {
    let cluster = Cluster::up(4);
    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic(TOPIC).partitions(6);
    topic.send().await.unwrap();
    let workload = Workload::start(&cluster.servers(), TOPIC, 4).await;
    workload.progress(500).await;

    floe_testkit::eventually("the traffic in the list", async || {
        let is_busy = |node: &Value| node["produced_bytes_per_s"].as_u64() > Some(0);
        listed(&cluster).iter().any(is_busy)
    })
    .await;

    let dry = succeeds(&cluster, &["node", "drain", "4", "--dry-run", "-o", "json"]);
    let moves = dry["moves"].as_array().unwrap();
    assert!(!moves.is_empty() && dry["moves_total"] == moves.len());
    let has = |nodes: &Value, node: u32| nodes.as_array().unwrap().contains(&node.into());
    assert!(
        moves
            .iter()
            .all(|one| has(&one["from"], 4) && !has(&one["to"], 4))
    );

    let of_seed = cluster.floe(&["node", "remove", "1", "--dry-run"]);
    let said = String::from_utf8_lossy(&of_seed.stderr);
    assert!(said.contains("node 1 is in cluster.seeds"), "{said}");

    succeeds(&cluster, &["node", "drain", "4", "-o", "json"]);
    let nodes = listed(&cluster);
    let fourth = nodes.iter().find(|node| node["id"] == 4).unwrap();
    assert_eq!(
        (&fourth["state"], &fourth["copies"]),
        (&"drained".into(), &0.into())
    );
    succeeds(&cluster, &["node", "remove", "4", "-o", "json"]);
    assert_eq!(listed(&cluster).len(), 3);

    let refused = cluster.floe(&["node", "drain", "3"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1));
    assert!(
        said.contains("3 replicas need 3 nodes, but only 2 would remain"),
        "{said}"
    );
    let unknown = cluster.floe(&["node", "remove", "4"]);
    assert_eq!(unknown.status.code(), Some(3));
    let plan = succeeds(&cluster, &["cluster", "balance", "--dry-run", "-o", "json"]);
    assert_eq!(plan["traffic"].as_array().unwrap().len(), 3, "{plan}");
    for planned in plan["moves"].as_array().unwrap() {
        assert!(planned["reason"].is_string(), "{plan}");
    }

    succeeds(&cluster, &["cluster", "balance", "-o", "json"]);
    workload.progress(300).await;
    workload.verify().await;
}

/// Waits until `floe doctor` prints all these texts.
fn await_doctor(cluster: &Cluster, texts: &[&str]) {
    floe_testkit::eventually_blocking(&texts.join(", "), || {
        let output = cluster.floe(&["doctor"]);
        let printed = String::from_utf8_lossy(&output.stdout);
        texts.iter().all(|text| printed.contains(text))
    });
}

/// Waits until `floe cluster balance` exits with `code`, and says `text`.
pub(crate) fn await_balance(cluster: &Cluster, flags: &[&str], code: i32, text: &str) {
    floe_testkit::eventually_blocking(text, || {
        let output = cluster.floe(&[&["cluster", "balance"], flags].concat());
        let said = String::from_utf8_lossy(&output.stderr);
        output.status.code() == Some(code) && said.contains(text)
    });
}

#[test]
fn doctor_judges_each_rack_and_its_command_gives_a_lost_one_up() {
    // Nodes 1 and 4 are in rack-1.
    let cluster = Cluster::up_in_racks(5, 3);
    succeeds(&cluster, &["topic", "create", TOPIC, "-o", "json"]);
    await_doctor(
        &cluster,
        &[
            "'rack-1' may fail",
            "'rack-2' may fail",
            "'rack-3' may fail",
        ],
    );

    let give_up = ["node", "drain", "--rack", "rack-1", "-o", "json"];
    process::refused(&cluster.floe(&give_up[..4]), 1, &["node 1 is running"]);
    process::refused(
        &cluster.floe(&["node", "drain", "--rack", "x"]),
        3,
        &["no rack 'x'"],
    );

    for (node, is_last) in [("1", false), ("3", true)] {
        let output = cluster.floe(&["node", "drain", node, "--dry-run"]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(said.contains("last one in its rack"), is_last, "{said}");
    }

    cluster.kill(1);
    cluster.kill(4);
    await_doctor(
        &cluster,
        &[
            "node drain --rack 'rack-1'",
            "'rack-3' must not fail: too few replicas",
        ],
    );

    // The nodes notice the outage at different moments.
    await_balance(&cluster, &["--dry-run"], 0, "(1, 4) are not balanced");
    await_balance(&cluster, &[], 5, "(1, 4) are not balanced");

    floe_testkit::eventually_blocking("the drain", || cluster.floe(&give_up).status.success());
    for node in listed(&cluster) {
        assert_eq!(node["copies"] == 0, node["rack"] == "rack-1", "{node}");
    }

    await_doctor(
        &cluster,
        &[
            "'rack-2' must not fail: it has at least half",
            "undo their drain",
            "'rack-3' may fail",
        ],
    );
    await_balance(&cluster, &[], 0, "drained nodes (1, 4)");
    let output = cluster.floe(&["doctor", "-o", "json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["racks"][0]["alive"], false, "{report}");
    assert_eq!(report["racks"][1]["may_fail"], false, "{report}");

    succeeds(
        &cluster,
        &[
            "node", "drain", "--rack", "rack-1", "--cancel", "-o", "json",
        ],
    );
    await_doctor(&cluster, &["node drain --rack 'rack-1'"]);
}
