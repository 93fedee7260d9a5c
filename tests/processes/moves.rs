//! Replicas that move between real nodes while those are killed.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use floe_client::Record;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::ledger::{Workload, connect};
use crate::nodes::await_balance;

const TOPIC: &str = "ledger";
const PARTITIONS: u32 = 6;
/// For all partitions to be where they are to be.
const LIMIT: Duration = Duration::from_secs(90);

/// Asks a node, as Kafka's tools do, for the replicas of a partition on these nodes; says whether
/// it accepted.
fn order(cluster: &Cluster, node: u32, partition: u32, replicas: &[u32]) -> bool {
    const HEADER: [u8; 11] = [0, 45, 0, 0, 0, 0, 0, 7, 0xff, 0xff, 0];
    let mut request = HEADER.to_vec();
    request.extend(10_000_u32.to_be_bytes());
    // One topic with one partition: compact arrays and strings, with a length more by one.
    let compact = |length: usize| u8::try_from(length + 1).unwrap();
    request.extend([compact(1), compact(TOPIC.len())]);
    request.extend(TOPIC.as_bytes());
    request.push(compact(1));
    request.extend(partition.to_be_bytes());
    request.push(compact(replicas.len()));
    request.extend(replicas.iter().flat_map(|node| node.to_be_bytes()));
    // No tagged fields, of the partition, the topic and the request.
    request.extend([0, 0, 0]);
    // Correlation id, tags, throttle time, error code, no message, one topic, its name, one
    // partition, its index, its error code.
    let code_at = 4 + 1 + 4 + 2 + 1 + 1 + 1 + TOPIC.len() + 1 + 4;
    succeeds(cluster, node, &request, code_at)
}

/// Limits the recovery of replicas on all nodes, as Kafka's tools do; says whether the cluster accepted.
fn throttle(cluster: &Cluster, bytes_per_s: i64) -> bool {
    const HEADER: [u8; 10] = [0, 44, 0, 0, 0, 0, 0, 7, 0xff, 0xff];
    let string = |text: &str| {
        let length = u16::try_from(text.len()).unwrap();
        [&length.to_be_bytes(), text.as_bytes()].concat()
    };

    let mut request = HEADER.to_vec();
    // One resource, the brokers' default, with one setting.
    request.extend([0, 0, 0, 1, 4, 0, 0, 0, 0, 0, 1]);
    request.extend(string("leader.replication.throttled.rate"));
    // The operation SET.
    request.push(0);
    request.extend(string(&bytes_per_s.to_string()));
    // No dry run.
    request.push(0);

    // The error code follows the correlation id, the throttle time and the number of resources.
    succeeds(cluster, 1, &request, 12)
}

/// Sends a Kafka request to a node, and says whether the error code at `code_at` in the response is zero.
fn succeeds(cluster: &Cluster, node: u32, request: &[u8], code_at: usize) -> bool {
    let answer = || -> std::io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(cluster.kafka_addr(node))?;
        stream.set_read_timeout(Some(Duration::from_secs(15)))?;
        stream.write_all(&u32::try_from(request.len()).unwrap().to_be_bytes())?;
        stream.write_all(request)?;

        let mut size = [0; 4];
        stream.read_exact(&mut size)?;
        let mut answer = vec![0; usize::try_from(u32::from_be_bytes(size)).unwrap()];
        stream.read_exact(&mut answer)?;
        Ok(answer)
    };
    answer().is_ok_and(|answer| answer.get(code_at..code_at + 2) == Some(&[0, 0]))
}

/// The nodes with a replica of each partition, and those whose replica is alive.
fn placed(cluster: &Cluster) -> Vec<(Vec<u32>, Vec<u32>)> {
    let output = cluster.floe(&["topic", "describe", TOPIC, "-o", "json"]);
    let described: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let partitions = described["partitions"].as_array();
    let nodes = |of: &Value| {
        let ids = of.as_array().into_iter().flatten();
        ids.map(|id| u32::try_from(id.as_u64().unwrap()).unwrap())
            .collect()
    };
    partitions
        .into_iter()
        .flatten()
        .map(|one| (nodes(&one["replicas"]), nodes(&one["alive_replicas"])))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_nine_in_the_middle_of_moves_loses_nothing() {
    let cluster = Cluster::up(5);
    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic(TOPIC).partitions(PARTITIONS);
    topic.send().await.unwrap();
    let workload = Workload::start(&cluster.servers(), TOPIC, 4).await;
    workload.progress(1_000).await;
    for round in 0..4_u32 {
        let seat = |partition: u32, place: u32| (round * 2 + partition + place) % 5 + 1;
        let targets =
            (0..PARTITIONS).map(|partition| [0, 1, 2].map(|place| seat(partition, place)));
        let targets: Vec<[u32; 3]> = targets.collect();
        for (partition, target) in (0..).zip(&targets) {
            let begun = Instant::now();
            while !order(&cluster, 1 + round % 5, partition, target) {
                assert!(begun.elapsed() < LIMIT, "partition {partition}");
            }
        }
        let busiest = cluster.busiest();
        cluster.kill(busiest);
        workload.progress(300).await;
        cluster.start(busiest);
        let begun = Instant::now();
        loop {
            let now = placed(&cluster);
            let mut pairs = now.iter().zip(&targets);
            let is_there = |((all, alive), target): (&(Vec<u32>, Vec<u32>), &[u32; 3])| {
                all == target && alive == target
            };
            if now.len() == targets.len() && pairs.all(is_there) {
                break;
            }
            assert!(
                begun.elapsed() < LIMIT,
                "round {round}: {now:?}, not {targets:?}"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        workload.progress(300).await;
    }
    workload.verify().await;
}

/// Writes 40 MB to one partition. A replica votes once it is within a hundred entries of its leader, so each record gets an
/// entry of its own.
#[tokio::main]
async fn write_a_long_log(cluster: &Cluster) {
    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic(TOPIC).partitions(1);
    topic.send().await.unwrap();

    let producer = client.producer(TOPIC).build().await.unwrap();
    for _ in 0..400 {
        let record = Record::new(vec![b'x'; 100_000]);
        producer.send(record).await.unwrap();
    }
}

#[test]
fn a_balance_fails_while_a_running_node_recovers_its_replicas() {
    let cluster = Cluster::up(3);
    write_a_long_log(&cluster);

    // The throttle does not apply to entries that the leader still has in memory.
    cluster.down();
    cluster.up_again();
    assert!(throttle(&cluster, 100_000));

    cluster.kill(3);
    std::fs::remove_dir_all(cluster.data_dir(3)).unwrap();
    cluster.start_with(3, &[]);

    let skipped = "under-replicated partitions (1) may not be balanced";
    await_balance(&cluster, &["--dry-run"], 0, skipped);
    await_balance(&cluster, &[], 5, skipped);

    assert!(throttle(&cluster, i64::MAX));
    await_balance(&cluster, &[], 0, "are balanced");
}
