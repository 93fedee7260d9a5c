//! During an outage, every report shows what it knows, and names what it could not ask.

mod commands;
mod rule;

use std::collections::BTreeSet;
use std::fs;
use std::process::Output;
use std::time::Duration;

use floe_client::Record;
use floe_testkit::eventually_blocking;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use self::rule::{Outage, Severity};
use crate::cluster::Cluster;
use crate::ledger::connect;
use crate::process::{floe, refused, stdout};

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.floe(&Vec::from_iter(line.split_whitespace()))
}

fn document(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn numbers(array: &Value) -> Vec<u32> {
    serde_json::from_value(array.clone()).unwrap()
}

/// Gives each partition of `orders` one record, which a group and a queue have not read.
fn add_readers(cluster: &Cluster, partitions: u32) {
    for partition in 0..partitions {
        let produce = ["produce", "orders", "--partition", &partition.to_string()];
        refused(&floe(&cluster.servers(), &produce, b"paid\n"), 0, &[]);
    }

    for line in [
        "group reset billing --topic orders --to start --yes",
        "queue create work --topic orders",
    ] {
        refused(&run(cluster, line), 0, &[]);
    }
}

/// Opens the transaction `tx` with one record in each partition of `orders`. It stays open while the result exists.
fn open_transaction(cluster: &Cluster, partitions: u32) -> Runtime {
    let servers = cluster.servers();
    let (opened, is_open) = oneshot::channel();

    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    runtime.spawn(async move {
        let client = connect(&servers).await;
        let builder = client.transactional_producer("tx");
        let builder = builder.transaction_timeout(Duration::from_mins(15));
        let mut producer = builder.build().await.unwrap();

        let mut transaction = producer.begin().await.unwrap();
        for partition in 0..partitions {
            let record = Record::new("open").partition(partition);
            let delivery = transaction.enqueue("orders", record).await.unwrap();
            delivery.await.unwrap();
        }
        opened.send(()).unwrap();
        std::future::pending::<()>().await;
    });

    is_open.blocking_recv().unwrap();
    runtime
}

/// Six nodes in three zones, with a bucket and a first user.
struct Site {
    cluster: Cluster,
    home: TempDir,
}

impl Site {
    const PARTITIONS: u32 = 12;

    fn up() -> Self {
        let home = TempDir::new().unwrap();
        let bucket = home.path().join("bucket");
        fs::create_dir(&bucket).unwrap();
        let cluster = Cluster::up_in_racks_set(6, 3, &[format!("remote.url={}", bucket.display())]);

        let local = format!("--local {}", cluster.data_dir(1).display());
        for line in [
            format!(
                "topic create orders -p {} --set remote.storage.enable=true",
                Self::PARTITIONS
            ),
            "topic create positions -p 6 --set key.index.enable=true".to_owned(),
            format!("user create admin --superuser {local}"),
            format!("acl add --allow ada --producer --topic orders {local}"),
            format!("quota set --for-user ada producer_byte_rate=1MiB {local}"),
        ] {
            refused(&run(&cluster, &line), 0, &[]);
        }
        add_readers(&cluster, Self::PARTITIONS);

        eventually_blocking("a complete backup", || {
            run(&cluster, "remote backup").status.success()
        });
        let exported = stdout(&run(&cluster, "export --only topics,queues"));
        fs::write(home.path().join("cluster.toml"), exported).unwrap();
        Self { cluster, home }
    }

    fn replica_sets(&self) -> Vec<Vec<u32>> {
        let topic = document(&run(&self.cluster, "topic describe orders -o json"));
        let partitions = topic["partitions"].as_array().unwrap();
        partitions
            .iter()
            .map(|it| numbers(&it["replicas"]))
            .collect()
    }

    fn voters(&self) -> Vec<u32> {
        let nodes = document(&run(&self.cluster, "node list -o json"));
        let nodes = nodes.as_array().unwrap().iter();
        let voters = nodes.filter(|node| node["votes"] == true);
        numbers(&voters.map(|node| node["id"].clone()).collect())
    }

    fn controller(&self) -> u32 {
        let status = document(&run(&self.cluster, "cluster status -o json"));
        serde_json::from_value(status["controller"].clone()).unwrap()
    }

    /// Checks all reports while `down` have failed, and waits until the cluster has recovered.
    fn check(&self, severity: Severity, down: &[u32], is_paused: bool) {
        let cluster = &self.cluster;
        let mut offline = BTreeSet::new();
        for (partition, replicas) in self.replica_sets().iter().enumerate() {
            if replicas.iter().filter(|node| down.contains(node)).count() >= 2 {
                offline.insert(format!("orders-{partition}"));
            }
        }

        // A follower learns less directly than the controller itself that the quorum is lost.
        let controller = self.controller();
        let is_asked = |node: &u32| !down.contains(node) && *node != controller;
        let survivor = cluster.nodes().find(is_asked).unwrap();

        for &node in down {
            if is_paused {
                cluster.pause(node);
            } else {
                cluster.kill(node);
            }
        }
        let outage = Outage {
            severity,
            down: down.iter().map(u32::to_string).collect(),
            offline,
        };
        rule::check_all(cluster, survivor, self.home.path(), &outage);

        if is_paused {
            down.iter().for_each(|&node| cluster.resume(node));
        } else {
            cluster.up_again();
        }
        eventually_blocking("a healthy cluster", || {
            document(&run(cluster, "cluster status -o json"))["healthy"] == true
        });
    }
}

#[test]
fn every_report_follows_the_rule_in_every_outage() {
    let site = Site::up();
    let _producer = open_transaction(&site.cluster, Site::PARTITIONS);

    site.check(Severity::None, &[], false);
    site.check(Severity::ZoneDown, &[1, 4], false);
    site.check(Severity::ZoneDown, &[2, 5], true);

    // Two replicas of one partition fail, but the metadata keeps its majority.
    let voters = site.voters();
    let spares_quorum = |pair: &&[u32]| {
        let lost_voters = pair.iter().filter(|node| voters.contains(node));
        2 * lost_voters.count() < voters.len()
    };
    let sets = site.replica_sets();
    let pair = sets
        .iter()
        .flat_map(|set| set.windows(2))
        .find(spares_quorum);
    site.check(Severity::MajorityLost, pair.unwrap(), false);

    // The controller keeps running, but most voters do not.
    let voters = site.voters();
    let controller = site.controller();
    let mut others = Vec::from_iter(site.cluster.nodes().filter(|&node| node != controller));
    others.sort_by_key(|node| !voters.contains(node));
    site.check(Severity::NoController, &others[..3], true);
}

#[test]
fn a_partition_whose_only_disk_was_replaced_hides_no_other() {
    let cluster = Cluster::up(3);
    refused(&run(&cluster, "topic create orders -p 3 -r 1"), 0, &[]);
    add_readers(&cluster, 3);
    let _producer = open_transaction(&cluster, 3);

    cluster.kill(3);
    fs::remove_dir_all(cluster.data_dir(3)).unwrap();
    cluster.start_with(3, &[]);

    let known = |line: &str, field: &str| {
        let output = run(&cluster, &format!("{line} -o json --timeout 3s"));
        let report = document(&output);
        let partitions = report["partitions"].as_array().into_iter().flatten();
        let figures = Vec::from_iter(partitions.filter_map(|row| row[field].as_i64()));

        let gaps = report["incomplete"].as_array().into_iter().flatten();
        let offline = gaps.filter(|gap| gap["kind"] == "partition").count();
        json!({ "code": output.status.code(), "figures": figures, "offline": offline })
    };
    for (line, field, code, figure) in [
        ("topic describe orders", "high_watermark", 0, 2),
        ("group describe billing", "lag", 4, 2),
        ("transaction describe tx", "held_back", 0, 1),
    ] {
        let expected = json!({ "code": code, "figures": [figure, figure], "offline": 1 });
        eventually_blocking(line, || known(line, field) == expected);
    }

    eventually_blocking("an unknown sum instead of a low one", || {
        let listed = run(&cluster, "transaction list");
        listed.status.code() == Some(5) && stdout(&listed).trim_end().ends_with('?')
    });
    let aborted = run(&cluster, "transaction abort --orphaned --yes -o json");
    refused(&aborted, 4, &[]);
    assert_eq!(stdout(&aborted), "");
}
