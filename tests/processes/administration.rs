//! Topics, leaders and groups changed by command, and the commands around a cluster: `floe dev`,
//! the offline log, the benchmarks.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use floe_client::Record;
use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::launcher;
use crate::ledger::connect;
use crate::ports::PortBlock;
use crate::process::{floe, refused, stdout};
use crate::signal;

fn ok(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    let text = stdout(output);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text:?}"))
}

fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    ok(&cluster.floe(&[arguments, &["-o", "json"]].concat()))
}

fn produce(cluster: &Cluster, topic: &str, input: &str) {
    let sent = floe(&cluster.servers(), &["produce", topic], input.as_bytes());
    assert!(sent.status.success(), "{sent:?}");
}

#[test]
fn a_topic_is_altered_within_its_limits_and_deleted_permanently() {
    let cluster = Cluster::up(3);
    let made = json(&cluster, &["topic", "create", "t", "--partitions", "2"]);
    assert_eq!(
        (&made["partitions"], &made["replication"]),
        (&2.into(), &3.into())
    );
    produce(&cluster, "t", "old\n");

    let change = ["topic", "alter", "t", "--partitions", "4", "--set"];
    let altered = json(&cluster, &[&change[..], &["retention.ms=60000"]].concat());
    assert_eq!(altered["partitions"].as_array().unwrap().len(), 4);
    assert_eq!(altered["configs"]["retention.ms"], "60000");
    let reset = json(
        &cluster,
        &["topic", "alter", "t", "--unset", "retention.ms"],
    );
    assert_eq!(reset["configs"], serde_json::json!({}));
    let cases: &[(&[&str], i32, &[&str])] = &[
        (
            &["topic", "alter", "t", "--partitions", "3"],
            2,
            &["4", "only increase"],
        ),
        (
            &["topic", "alter", "t", "--set", "retention.mss=1"],
            2,
            &["retention.ms"],
        ),
        (
            &["topic", "alter", "tt", "--partitions", "9"],
            3,
            &["'tt'", "'t'"],
        ),
        (&["topic", "delete", "tt"], 3, &["'tt'", "'t'"]),
    ];
    for (arguments, code, words) in cases {
        refused(&cluster.floe(arguments), *code, words);
    }

    let deleted = json(&cluster, &["topic", "delete", "t"]);
    assert_eq!(deleted["deleted"], true);
    assert_eq!(deleted["topic_id"], made["topic_id"]);
    assert_eq!(json(&cluster, &["topic", "list"]), serde_json::json!([]));
    let gone = json(&cluster, &["topic", "delete", "t", "--if-exists"]);
    assert_eq!(gone["deleted"], false);
    let again = json(&cluster, &["topic", "create", "t"]);
    assert_ne!(
        again["topic_id"], made["topic_id"],
        "a new topic, not the old one"
    );
    let read = cluster.floe(&["consume", "t", "--until-end"]);
    assert_eq!(stdout(&read), "", "nothing of the old one");
}

#[test]
fn leaders_move_where_they_are_sent_and_back_to_the_preferred_replicas() {
    let cluster = Cluster::up(3);
    cluster.floe(&["topic", "create", "t", "--partitions", "6"]);
    cluster.floe(&["topic", "create", "other", "--partitions", "3"]);
    let leaders = |topic: &str| -> Vec<u64> {
        let rows = json(&cluster, &["cluster", "partitions", "--topic", topic]);
        let rows = rows.as_array().unwrap().clone();
        rows.iter()
            .filter_map(|row| row["leader"].as_u64())
            .collect()
    };
    // Where a follower does not take over in time, anybody may be elected: it is asked for again.
    let until = |again: &[&str], wanted: &dyn Fn(&[u64]) -> bool| {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !wanted(&leaders("t")) {
            assert!(Instant::now() < deadline, "{:?}", leaders("t"));
            cluster.floe(again);
        }
    };
    let to_node_2 = ["cluster", "elect", "--topic", "t", "--to", "2"];
    let elected = json(&cluster, &to_node_2);
    assert!(elected["moved"].as_u64().unwrap() > 0, "{elected}");
    until(&to_node_2, &|leaders| leaders == [2; 6]);
    assert_ne!(leaders("other"), [2; 3], "of one topic only");
    json(&cluster, &["cluster", "elect"]);
    let spread = |leaders: &[u64]| leaders.iter().collect::<BTreeSet<_>>().len() == 3;
    until(&["cluster", "elect"], &spread);
    let cases: &[(&[&str], &str)] = &[
        (&["--to", "9"], "node 9"),
        (&["--topic", "tt"], "'tt'"),
        (&["--topic", "t", "--partition", "6"], "0 to 5"),
    ];
    for (arguments, word) in cases {
        let output = cluster.floe(&[&["cluster", "elect"], *arguments].concat());
        refused(&output, 3, &[word]);
    }
    cluster.floe(&["topic", "create", "single", "--replication", "1"]);
    let home = leaders("single")[0];
    let elsewhere = (home % 3 + 1).to_string();
    let elect = ["cluster", "elect", "--topic", "single", "--to", &elsewhere];
    refused(
        &cluster.floe(&elect),
        1,
        &["has no replica of topic 'single'"],
    );
    cluster.kill(3);
    let deadline = Instant::now() + Duration::from_secs(30);
    while json(&cluster, &["cluster", "status"])["nodes_alive"] != 2 {
        assert!(Instant::now() < deadline, "node 3 is not missed");
    }
    let output = cluster.floe(&["cluster", "elect", "--to", "3"]);
    refused(&output, 4, &["node 3 is unreachable"]);
    let alone = cluster.floe(&["cluster", "elect", "--partition", "1"]);
    assert_eq!(alone.status.code(), Some(2), "a partition of what topic?");
}

/// Partitions end at different times, and what comes behind their ends is fetched all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_written_while_a_group_reads_to_the_end_is_left_to_its_next_reader() {
    const BACKLOG: u64 = 20_000;
    let cluster = Cluster::up(3);
    cluster.floe(&["topic", "create", "t", "--partitions", "2"]);
    let client = connect(&cluster.servers()).await;
    let producer = client.producer("t").build().await.unwrap();
    let send = async |partition: u32, count: u64| {
        for _ in 0..count {
            let record = Record::new("0123456789".repeat(10)).partition(partition);
            drop(producer.enqueue(record).await.unwrap());
        }
        producer.flush().await.unwrap();
    };
    send(0, 10).await;
    send(1, BACKLOG).await;
    let mut reader = launcher::floe()
        .args(["consume", "t", "--group", "g", "--until-end", "--format"])
        .args(["%p %o %v\\n", "--server", &cluster.servers()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(reader.stdout.take().unwrap()).lines();
    let mut next = [0, 0];
    let take = |line: String, next: &mut [u64; 2]| {
        let mut fields = line.split(' ').map(str::parse);
        let (partition, offset) = (fields.next().unwrap(), fields.next().unwrap());
        let next = &mut next[usize::try_from(partition.unwrap()).unwrap()];
        assert_eq!(offset, Ok(*next), "{line}");
        *next += 1;
    };
    // Not further, or the reader may be done: now it waits for somebody to take what it prints.
    while next[0] < 10 && next[1] < BACKLOG / 2 {
        take(lines.next().unwrap().unwrap(), &mut next);
    }
    send(0, 50).await;
    for line in lines {
        take(line.unwrap(), &mut next);
    }
    assert!(reader.wait().unwrap().success());
    assert_eq!(next, [10, BACKLOG]);
    let rest = cluster.floe(&["consume", "t", "--group", "g", "--until-end"]);
    assert_eq!(stdout(&rest).lines().count(), 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_member_passes_over_is_left_to_its_next_reader() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "2"]);
    let client = connect(&cluster.servers()).await;
    let producer = client.producer("t").build().await.unwrap();
    let mut member = launcher::floe()
        .args(["consume", "t", "--group", "g", "--offset", "2"])
        .args(["--server", &cluster.servers()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    while client
        .admin()
        .group_offsets("g")
        .await
        .map_or(0, |stored| stored.len())
        < 2
    {
        assert!(Instant::now() < deadline, "it has no partitions");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for (partition, value) in [(0, "unwanted"), (1, "a"), (1, "b"), (1, "c")] {
        let record = Record::new(value).partition(partition);
        producer.send(record).await.unwrap();
    }
    let mut output = BufReader::new(member.stdout.take().unwrap());
    let mut line = String::new();
    output.read_line(&mut line).unwrap();
    assert_eq!(line, "c\n");
    signal::send("TERM", &member.id().to_string());
    assert!(member.wait().unwrap().success());
    let rest = cluster.floe(&["consume", "t", "--group", "g", "--until-end"]);
    assert_eq!(stdout(&rest), "unwanted\n");
}

#[test]
fn a_group_reads_again_from_where_it_is_put_and_is_deleted() {
    let cluster = Cluster::up(3);
    cluster.floe(&["topic", "create", "t"]);
    produce(&cluster, "t", "0\n1\n2\n3\n");
    let read = || {
        let output = cluster.floe(&["consume", "t", "--group", "g", "--until-end"]);
        assert!(output.status.success(), "{output:?}");
        stdout(&output)
    };
    assert_eq!(read(), "0\n1\n2\n3\n");
    assert_eq!(read(), "");
    let seek = |to: &str| {
        json(
            &cluster,
            &["group", "seek", "g", "--topic", "t", "--to", to],
        )
    };
    assert_eq!(seek("2")[0]["offset"], 2);
    assert_eq!(json(&cluster, &["group", "describe", "g"])["lag"], 2);
    assert_eq!(read(), "2\n3\n");
    for (place, rest) in [
        ("start", "0\n1\n2\n3\n"),
        ("@-1h", "0\n1\n2\n3\n"),
        ("end", ""),
    ] {
        seek(place);
        assert_eq!(read(), rest, "{place}");
    }
    let cases: &[(&[&str], i32, &str)] = &[
        (&["seek", "g", "--topic", "tt", "--to", "end"], 3, "'tt'"),
        (
            &[
                "seek",
                "g",
                "--topic",
                "t",
                "--partition",
                "7",
                "--to",
                "end",
            ],
            3,
            "only partition 0",
        ),
        (&["seek", "g", "--topic", "t", "--to", "later"], 2, "later"),
        (&["delete", "gg"], 3, "'g'"),
    ];
    for (arguments, code, word) in cases {
        let output = cluster.floe(&[&["group"], *arguments].concat());
        refused(&output, *code, &[word]);
    }
    let deleted = json(&cluster, &["group", "delete", "g"]);
    assert_eq!(deleted["deleted"], true);
    assert_eq!(json(&cluster, &["group", "list"]), serde_json::json!([]));
    assert_eq!(
        read(),
        "0\n1\n2\n3\n",
        "a new group of the name begins at the start"
    );
}

#[test]
fn reading_begins_at_offsets_and_times_and_prints_what_the_format_says() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "2"]);
    let keyed = ["produce", "t", "--key-separator", "\\t"];
    let sent = floe(&cluster.servers(), &keyed, b"a\t1\na\t2\na\t\n");
    assert!(sent.status.success());
    produce(&cluster, "t", "no key");
    let read = |arguments: &[&str]| {
        let output = cluster.floe(&[&["consume", "t", "--until-end"], arguments].concat());
        assert!(output.status.success(), "{output:?}");
        let text = stdout(&output);
        text.lines().map(str::to_owned).collect::<BTreeSet<_>>()
    };
    let set = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
    let form = ["--format", "%t %k=%v%%\\x21\\n", "--null", "none"];
    let all: BTreeSet<String> = set(&["t a=1%!", "t a=2%!", "t a=%!", "t none=no key%!"]);
    assert_eq!(read(&form), all);
    for place in ["start", "@-5m", "@1", "@2001-02-03T04:05:06Z"] {
        let lines = read(&[&form[..], &["--offset", place]].concat());
        assert_eq!(lines, all, "{place}");
    }
    assert_eq!(read(&["--offset", "end"]), set(&[]));
    let second = read(&["--offset", "2", "--format", "%o %v\\n"]);
    assert_eq!(second, set(&["2 "]), "an offset counts for every partition");
    assert_eq!(read(&["-n", "3"]).len(), 3);
    let one = json(&cluster, &["consume", "t", "-n", "1", "--offset", "start"]);
    for field in [
        "topic",
        "partition",
        "offset",
        "timestamp_ms",
        "key",
        "value",
        "headers",
    ] {
        assert!(one.get(field).is_some(), "{field} is missing in {one}");
    }
}

#[test]
fn benchmarks_report_their_figures_as_one_document() {
    let cluster = Cluster::up(3);
    let runs: &[&[&str]] = &[
        &["produce", "--records", "2000", "--partitions", "3"],
        &["consume", "--records", "2000"],
        &["latency", "--rate", "200", "--duration", "500ms"],
        &[
            "latency",
            "--rate",
            "200",
            "--exec",
            "echo no JSON; sleep 0.5",
        ],
    ];
    for run in runs {
        let report = json(&cluster, &[&["bench"], *run].concat());
        let fields = "records bytes seconds records_per_s mb_per_s p50_ms p99_ms p999_ms errors";
        for field in fields.split(' ') {
            assert!(report[field].is_number(), "{run:?}: {field} in {report}");
        }
        assert_eq!(report["errors"], 0, "{run:?}");
        let nodes = report["nodes"].as_array().unwrap();
        assert_eq!(nodes.len(), 3, "{run:?}");
        for field in ["id", "cpu_s", "rss_bytes", "journal_syncs", "bytes_written"] {
            assert!(nodes.iter().all(|node| node[field].is_number()), "{field}");
        }
    }
    let kill = format!("kill -9 {}", cluster.pid(cluster.busiest()));
    let run = [
        "bench",
        "failover",
        "--partitions",
        "6",
        "--before",
        "500ms",
    ];
    let report = json(&cluster, &[&run[..], &["--exec", &kill]].concat());
    assert!(report["affected"].as_u64().unwrap() > 0, "{report}");
    assert_eq!(report["lost"], 0, "{report}");
    for field in ["p50_ms", "max_ms", "unaffected_max_ms"] {
        assert!(report[field].is_number(), "{field} in {report}");
    }
    let failing = [&run[..], &["--exec", "exit 3"]].concat();
    assert_ne!(
        cluster.floe(&failing).status.code(),
        Some(0),
        "the command failed"
    );
}

#[test]
fn the_log_of_a_stopped_node_can_be_read_and_that_of_a_running_one_is_left_alone() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t"]);
    produce(&cluster, "t", "a\nb\n");
    let data = cluster.data_dir(1);
    let dir = data.to_str().unwrap();
    refused(&cluster.floe(&["log", "verify", dir]), 1, &["in use"]);
    cluster.stop(1);
    let verified = json(&cluster, &["log", "verify", dir]);
    assert_eq!(verified["damaged"], 0);
    let groups = verified["groups"].as_array().unwrap();
    let records: u64 = groups
        .iter()
        .filter_map(|group| group["records"].as_u64())
        .sum();
    assert_eq!(records, 2);
    let entries = json(&cluster, &["log", "dump", dir]);
    assert!(
        entries
            .as_array()
            .unwrap()
            .iter()
            .any(|entry| entry["kind"] == "data")
    );
    refused(
        &cluster.floe(&["log", "repair", dir]),
        2,
        &["--accept-loss"],
    );
    // In the metadata group's file, which has more behind it.
    let file = data.join("p/0000000000000001/00000000000000000000.log");
    let flip = || {
        let mut bytes = fs::read(&file).unwrap();
        bytes[300] ^= 1;
        fs::write(&file, bytes).unwrap();
    };
    flip();
    let damaged = "entries are missing; damaged groups: 1";
    refused(&cluster.floe(&["log", "dump", dir]), 5, &[damaged]);
    refused(
        &cluster.floe(&["log", "verify", dir]),
        1,
        &["floe log repair"],
    );
    flip();
    cluster.start(1);
    assert_eq!(
        stdout(&cluster.floe(&["consume", "t", "--until-end"])),
        "a\nb\n"
    );
}

#[test]
fn dev_serves_makes_topics_on_demand_and_leaves_nothing_behind() {
    let ports = PortBlock::reserve(3);
    let port = ports.base();
    let temporary = TempDir::new().unwrap();
    let mut dev = launcher::floe()
        .args(["dev", "--log", "debug", "--base-port", &port.to_string()])
        .env("TMPDIR", temporary.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(dev.stderr.take().unwrap());
    log.read_line(&mut String::new()).unwrap();
    // Nobody reads what it logs any more, and it goes on.
    drop(log);
    let mut said = BufReader::new(dev.stdout.take().unwrap()).lines();
    let first = said.next().unwrap().unwrap();
    assert!(first.contains("three nodes"), "{first}");
    let server = format!("127.0.0.1:{port}");
    let sent = floe(&server, &["produce", "greetings"], b"hello\n");
    assert!(sent.status.success(), "{sent:?}");
    let read = floe(&server, &["consume", "greetings", "-n", "1"], b"");
    assert_eq!(stdout(&read), "hello\n");
    drop(said);
    interrupted_bench_leaves_nothing(&server);
    signal::send("INT", &dev.id().to_string());
    assert_eq!(dev.wait().unwrap().code(), Some(0));
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
}

fn interrupted_bench_leaves_nothing(server: &str) {
    let dir = TempDir::new().unwrap();
    let topics = || stdout(&floe(server, &["topic", "list"], b""));
    let is_there = |kind: &str| match kind {
        "journal" => fs::read_dir(dir.path()).unwrap().count() > 0,
        _ => topics().contains("floe-bench-"),
    };
    for kind in ["journal", "latency"] {
        let mut bench = launcher::floe()
            .args(["bench", kind, "--duration", "120s"])
            .env("FLOE_SERVER", server)
            .current_dir(dir.path())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        eventually_blocking(kind, || is_there(kind));
        signal::send("INT", &bench.id().to_string());
        assert_eq!(bench.wait().unwrap().code(), Some(1), "{kind}");
        assert!(!is_there(kind), "{kind}");
    }
}

#[test]
fn every_shell_has_completions_that_know_the_commands() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let output = floe("", &["completions", shell], b"");
        assert!(output.status.success(), "{shell}");
        let script = stdout(&output);
        for word in ["consume", "until-end", "failover"] {
            assert!(script.contains(word), "{shell} does not know {word}");
        }
    }
    refused(&floe("", &["completions", "tcsh"], b""), 2, &["tcsh"]);
}
