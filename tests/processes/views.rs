//! Kafka metadata, the metrics, the command line and the console of every node agree on which partitions are available.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::Cluster;
use crate::minority::get;
use crate::process::stdout;

const PARTITIONS: usize = 10;
const PATIENCE: Duration = Duration::from_secs(60);

/// Reads the fields of a Kafka response.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn skip(&mut self, bytes: usize) {
        self.0 = &self.0[bytes..];
    }

    fn int(&mut self) -> i32 {
        let value = i32::from_be_bytes(*self.0.first_chunk().unwrap());
        self.skip(4);
        value
    }

    fn skip_string(&mut self) {
        let length = i16::from_be_bytes(*self.0.first_chunk().unwrap());
        self.skip(2 + usize::try_from(length).unwrap_or(0));
    }
}

/// The partitions of topic `t` for which version 1 of Kafka's Metadata API returns no leader.
fn leaderless_in_kafka(addr: &str) -> BTreeSet<u64> {
    let header = [0, 0, 0, 17, 0, 3, 0, 1, 0, 0, 0, 7, 0xff, 0xff];
    let request = [&header[..], &[0, 0, 0, 1, 0, 1, b't']].concat();
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(&request).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut response).unwrap();
    let mut fields = Fields(&response);
    assert_eq!(fields.int(), 7, "the correlation id");
    for _broker in 0..fields.int() {
        fields.skip(4);
        fields.skip_string();
        fields.skip(4);
        fields.skip_string();
    }
    // The controller, the number of topics, and the topic's error code, name and internal flag.
    fields.skip(4 + 4 + 2 + 3 + 1);
    let mut leaderless = BTreeSet::new();
    for _partition in 0..fields.int() {
        fields.skip(2);
        let (index, leader) = (fields.int(), fields.int());
        leaderless.extend((leader < 0).then(|| u64::try_from(index).unwrap()));
        for _list in ["replicas", "in sync"] {
            let count = usize::try_from(fields.int()).unwrap();
            fields.skip(4 * count);
        }
    }
    leaderless
}

fn json(cluster: &Cluster, server: &str, command: &[&str]) -> Value {
    let output = cluster.floe(&[command, &["--server", server, "-o", "json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn partitions(cluster: &Cluster, server: &str) -> Vec<Value> {
    let topic = json(cluster, server, &["topic", "describe", "t"]);
    topic["partitions"].as_array().cloned().unwrap_or_default()
}

fn console(cluster: &Cluster, node: u32) -> Value {
    let response = get(&cluster.http_addr(node), "/api/v1/cluster");
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    serde_json::from_str(body).unwrap_or_default()
}

fn server(cluster: &Cluster, node: u32) -> String {
    let servers = cluster.servers();
    servers
        .split(',')
        .nth(node as usize - 1)
        .unwrap()
        .to_owned()
}

/// Returns the first view of `node` that does not show exactly the `expected` partitions as unavailable.
fn dissent(cluster: &Cluster, node: u32, expected: &BTreeSet<u64>) -> Option<String> {
    let (server, count) = (server(cluster, node), expected.len());
    let kafka = leaderless_in_kafka(&cluster.kafka_addr(node));
    if kafka != *expected {
        return Some(format!("Kafka metadata: {kafka:?}"));
    }
    let metrics = get(&cluster.http_addr(node), "/metrics");
    if !metrics.contains(&format!("\nfloe_partitions_without_leader {count}\n")) {
        return Some("the metric".to_owned());
    }
    let rows = partitions(cluster, &server);
    let leaderless = rows.iter().filter(|row| row["leader"].is_null());
    let leaderless: BTreeSet<_> = leaderless
        .filter_map(|row| row["partition"].as_u64())
        .collect();
    if rows.len() != PARTITIONS || leaderless != *expected {
        return Some(format!("floe topic describe: {leaderless:?}"));
    }
    let page = console(cluster, node);
    let status = json(cluster, &server, &["cluster", "status"]);
    for status in [&page["status"], &status] {
        let is_outage = status["summary"].as_str().is_some_and(|text| {
            text.contains(&format!("{count} partitions are unavailable."))
                || text.starts_with("One partition is unavailable.")
        });
        if status["without_leader"] != count || is_outage != (count > 0) {
            return Some(format!("the status: {status}"));
        }
    }
    let doctor = json(cluster, &server, &["doctor"]);
    let findings = doctor["findings"].as_array().into_iter().flatten();
    let mut errors = findings.filter(|one| one["finding"] == "without_leader");
    let names_topic = errors.any(|one| one["what"].as_str().unwrap().starts_with("t-"));
    (names_topic != (count > 0)).then(|| format!("floe doctor: {doctor}"))
}

#[test]
fn all_views_agree_while_nodes_fail_one_after_another() {
    let cluster = Cluster::up_for_failover(5);
    let created = cluster.floe(&["topic", "create", "t", "--partitions", "10"]);
    assert!(created.status.success(), "{created:?}");
    let rows = partitions(&cluster, &server(&cluster, 1));
    assert_eq!(rows.len(), PARTITIONS);
    // From two running nodes on, the metadata has no quorum.
    for running in [4, 3, 2, 1] {
        cluster.kill(running + 1);
        let lacks_majority = |row: &&Value| {
            let replicas = row["replicas"].as_array().unwrap().iter();
            replicas
                .filter(|node| node.as_u64() <= Some(running.into()))
                .count()
                < 2
        };
        let lost = rows.iter().filter(lacks_majority);
        let expected = lost.filter_map(|row| row["partition"].as_u64()).collect();
        let began = Instant::now();
        for node in 1..=running {
            while let Some(view) = dissent(&cluster, node, &expected) {
                let state = format!("{running} nodes run, and {expected:?} are unavailable");
                assert!(began.elapsed() < PATIENCE, "{state}; node {node}: {view}");
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    }
    let status = stdout(&cluster.floe(&["cluster", "status"]));
    assert!(
        status.contains("All 10 partitions are unavailable."),
        "{status}"
    );
    assert!(!status.contains("degraded"), "{status}");
    let survivor = &console(&cluster, 1)["nodes"][0];
    assert_eq!(survivor["without_leader"], survivor["replicas"]);
}
