//! `floe node` and `floe cluster balance` against real nodes.

use serde_json::Value;

use crate::cluster::Cluster;
use crate::ledger::{Workload, connect};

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

    let dry = succeeds(&cluster, &["node", "drain", "4", "--dry-run", "-o", "json"]);
    let moves = dry["moves"].as_array().unwrap();
    assert!(!moves.is_empty() && dry["moves_total"] == moves.len());
    let has = |nodes: &Value, node: u32| nodes.as_array().unwrap().contains(&node.into());
    assert!(
        moves
            .iter()
            .all(|one| has(&one["from"], 4) && !has(&one["to"], 4))
    );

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
    succeeds(&cluster, &["cluster", "balance", "-o", "json"]);
    workload.progress(300).await;
    workload.verify().await;
}
