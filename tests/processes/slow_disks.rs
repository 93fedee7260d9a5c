//! Commands work with their default timeouts while every disk takes seconds for a write.

use std::fs::read_to_string;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use floe_client::{ChaosFault, ChaosRequest, Record};

use crate::cluster::Cluster;
use crate::launcher;
use crate::ledger::connect;
use crate::process::{floe, stdout};
use crate::transactions::{TOPICS, with_topics};

#[tokio::test(flavor = "multi_thread")]
async fn consume_waits_for_a_leader_whose_replicas_have_slow_disks() {
    let cluster = Cluster::up_breakable(3);
    let client = with_topics(&cluster).await;
    let producer = client.producer(TOPICS[0]).build().await.unwrap();
    producer.send(Record::new("first")).await.unwrap();
    for addr in cluster.servers().split(',') {
        let slow = ChaosRequest::Inject {
            fault: ChaosFault::DiskSlow { delay_ms: 3000 },
            length_ms: 120_000,
        };
        client.admin().chaos(addr, slow).await.unwrap();
    }
    // A lookup waits behind these appends.
    let large = || Record::new(vec![b'x'; 500_000]);
    producer.send(large()).await.unwrap();
    let load = tokio::spawn(async move {
        loop {
            drop(producer.enqueue(large()).await.unwrap());
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    let output = cluster.floe(&["consume", TOPICS[0], "--offset", "start", "-n", "1"]);
    load.abort();
    assert!(load.await.unwrap_err().is_cancelled());
    assert_eq!(stdout(&output), "first\n", "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn consume_does_not_commit_after_every_record_when_commits_are_slow() {
    // Far more than a pipe holds. One commit for each would take about an hour.
    const RECORDS: usize = 3000;
    // An injected fault ends after a minute at the latest.
    const LIMIT: Duration = Duration::from_secs(40);

    let cluster = Cluster::up_breakable(1);
    let server = cluster.servers();
    let client = with_topics(&cluster).await;
    let input = format!("{}\n", "x".repeat(1000)).repeat(RECORDS);
    let produced = floe(&server, &["produce", TOPICS[0]], input.as_bytes());
    assert!(produced.status.success(), "{produced:?}");

    let mut member = launcher::floe()
        .args(["consume", TOPICS[0], "--group", "readers", "--until-end"])
        .env("FLOE_SERVER", &server)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(member.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();

    // The full pipe blocks the member during one slow write, after which its commit is due.
    let slow = ChaosRequest::Inject {
        fault: ChaosFault::DiskSlow { delay_ms: 1200 },
        length_ms: 120_000,
    };
    client.admin().chaos(&server, slow).await.unwrap();
    let producer = client.producer(TOPICS[1]).build().await.unwrap();
    producer.send(Record::new("slow")).await.unwrap();

    let rest = lines.map_while(Result::ok).take(RECORDS - 1);
    let reading = tokio::task::spawn_blocking(move || rest.count());
    let read = tokio::time::timeout(LIMIT, reading).await;
    member.kill().unwrap();
    member.wait().unwrap();

    let count = read.expect("the member reads to the end").unwrap();
    assert_eq!(count, RECORDS - 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_locks_its_code_in_memory_once_its_disk_stays_saturated() {
    if floe_env::is_portable_platform() {
        return floe_testkit::skip("only the Linux platform locks the program");
    }

    let cluster = Cluster::up_breakable(1);
    let admin = connect(&cluster.servers()).await;
    admin.admin().create_topic("large").send().await.unwrap();
    // With fault injection, the node is the child of a supervisor.
    let parent = format!("\nPPid:\t{}\n", cluster.pid(1));
    let is_child =
        |dir: &PathBuf| read_to_string(dir.join("status")).is_ok_and(|it| it.contains(&parent));
    let mut processes = std::fs::read_dir("/proc")
        .unwrap()
        .map(|it| it.unwrap().path());
    let node = processes.find(is_child).unwrap();
    let mappings = || read_to_string(node.join("smaps")).unwrap();
    // Code is either locked or copied.
    let is_protected = |mappings: String| {
        let (_, code) = mappings.split_once(" r-xp ").unwrap();
        let field = |name| {
            code.split_once(name)
                .unwrap()
                .1
                .lines()
                .next()
                .unwrap()
                .trim()
        };
        field("VmFlags:").split(' ').any(|flag| flag == "lo")
            || field("Anonymous:") == field("Size:")
    };
    assert!(!is_protected(mappings()));
    let slow = ChaosRequest::Inject {
        fault: ChaosFault::DiskSlow { delay_ms: 50 },
        length_ms: 120_000,
    };
    admin.admin().chaos(&cluster.servers(), slow).await.unwrap();
    let producer = admin.producer("large").build().await.unwrap();
    let load = tokio::spawn(async move {
        loop {
            let large = Record::new(vec![b'x'; 500_000]);
            drop(producer.enqueue(large).await.unwrap());
        }
    });
    let attempt = || {
        let log = read_to_string(cluster.home(1).join("log")).unwrap();
        let line = log.lines().find(|line| line.contains("locked in memory"));
        line.map(str::to_owned)
    };
    let said = floe_testkit::until("an attempt to lock the program", attempt).await;
    load.abort();
    assert!(load.await.unwrap_err().is_cancelled());
    // A hardened kernel may allow neither, and the node must then say so.
    let is_refused = said.contains("LimitMEMLOCK");
    assert_eq!(is_protected(mappings()), !is_refused, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_answers_doctor_and_obeys_sigterm() {
    let cluster = Cluster::up_breakable_for_failover(3);
    let client = with_topics(&cluster).await;
    let servers = cluster.servers();
    let hung = servers.split(',').next().unwrap();
    let hang = ChaosRequest::Inject {
        fault: ChaosFault::DiskSlow { delay_ms: 300_000 },
        length_ms: 300_000,
    };
    client.admin().chaos(hung, hang).await.unwrap();
    let producer = client.producer(TOPICS[0]).build().await.unwrap();
    producer.send(Record::new("first")).await.unwrap();
    // Until the node refuses metadata requests, doctor examines the whole cluster.
    let about_itself = || {
        let doctor = cluster.floe(&["doctor", "--server", hung]);
        let said = String::from_utf8_lossy(&doctor.stderr);
        said.contains("another node").then_some(doctor)
    };
    let doctor = floe_testkit::until("a diagnosis of the node", about_itself).await;
    assert_eq!(doctor.status.code(), Some(1), "{doctor:?}");
    assert!(
        stdout(&doctor).contains("node 1's disk has stopped"),
        "{doctor:?}"
    );

    cluster.stop(1);
    let log = read_to_string(cluster.home(1).join("log")).unwrap();
    assert!(
        log.contains("did not stop cleanly: the disk has stopped"),
        "{log}"
    );
}

/// A debug build panics if a task reads a file itself, as it must not while a busy disk takes seconds for that.
#[tokio::test(flavor = "multi_thread")]
async fn no_task_waits_for_the_disk_when_a_log_is_trimmed_or_opened() {
    let cluster = Cluster::up(1);
    let client = connect(&cluster.servers()).await;
    let request = client.admin().create_topic("orders").partitions(1);
    request
        .config("segment.bytes", "1048576")
        .send()
        .await
        .unwrap();
    let producer = client.producer("orders").build().await.unwrap();
    for _ in 0..10 {
        producer
            .send(Record::new(vec![b'x'; 500_000]))
            .await
            .unwrap();
    }
    let restart = || {
        cluster.stop(1);
        cluster.start(1);
    };
    restart();
    let trimmed = cluster.floe(&["topic", "trim", "orders", "--before", "end"]);
    assert!(trimmed.status.success(), "{trimmed:?}");
    let first = cluster
        .data_dir(1)
        .join(format!("p/{:016x}/{:020}.log", 1000, 0));
    floe_testkit::eventually("the removal of a segment", async || !first.exists()).await;
    assert!(first.parent().unwrap().exists());
    restart();
    producer.send(Record::new("last")).await.unwrap();
    let log = read_to_string(cluster.home(1).join("log")).unwrap();
    assert!(!log.contains("panicked"), "{log}");
}
