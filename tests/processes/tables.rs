//! `floe get`, `floe watch` and event streams, while the nodes are killed.

use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use floe_testkit::eventually_blocking;

use crate::cluster::Cluster;
use crate::launcher;
use crate::process::{floe, refused, stdout};

/// How long a change may take to reach a watcher, including an election or a restart.
const LINE_LIMIT: Duration = Duration::from_secs(60);

/// The lines of a pipe or a socket.
struct Lines(mpsc::Receiver<String>);

impl Lines {
    fn of(source: impl Read + Send + 'static) -> Self {
        let (sender, lines) = mpsc::sync_channel(1024);
        let mut read = BufReader::new(source).lines().map_while(Result::ok);
        std::thread::spawn(move || read.try_for_each(|line| sender.send(line)));
        Self(lines)
    }

    #[track_caller]
    fn next(&self) -> String {
        self.0.recv_timeout(LINE_LIMIT).unwrap()
    }

    /// The name and the data of the next server-sent event.
    #[track_caller]
    fn next_event(&self) -> String {
        let (mut line, mut name) = (self.next(), String::new());
        while !line.starts_with("data: ") {
            if let Some(found) = line.strip_prefix("event: ") {
                found.clone_into(&mut name);
            }
            line = self.next();
        }
        format!("{name} {line}")
    }
}

/// A running `floe watch`, which is killed when it is dropped.
struct Watcher {
    child: Child,
    lines: Lines,
}

impl Watcher {
    fn start(cluster: &Cluster, selection: &[&str]) -> Self {
        let mut child = launcher::floe()
            .args(["watch", "t", "--format", "%k=%v\\n", "--null", "~"])
            .args(selection)
            .env("FLOE_SERVER", cluster.servers())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = Lines::of(child.stdout.take().unwrap());
        Self { child, lines }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Creates the table as the first request to a new cluster.
fn cluster_with_table(nodes: u16, partitions: &str) -> Cluster {
    let cluster = Cluster::up(nodes);
    let create = ["topic", "create", "t", "--set", "key.index.enable=true"];
    let created = cluster.floe(&[&create[..], &["--partitions", partitions]].concat());
    refused(&created, 0, &[]);
    cluster
}

/// Writes lines of the form `KEY=VALUE`.
#[track_caller]
fn put(cluster: &Cluster, lines: &str) {
    let arguments = ["produce", "t", "--key-separator", "="];
    let produced = floe(&cluster.servers(), &arguments, lines.as_bytes());
    refused(&produced, 0, &[]);
}

#[track_caller]
fn delete(cluster: &Cluster, key: &str) {
    let arguments = ["produce", "t", "--tombstone", "--key", key];
    refused(&floe(&cluster.servers(), &arguments, b""), 0, &[]);
}

fn listen(cluster: &Cluster, node: u32, query: &str) -> Lines {
    let addr = cluster.http_addr(node);
    let mut socket = TcpStream::connect(&addr).unwrap();
    let request = format!(
        "GET /api/v1/topics/t/latest?{query} HTTP/1.1\r\nHost: {addr}\r\nAccept: text/event-stream\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).unwrap();
    Lines::of(socket)
}

#[test]
fn get_prints_values_and_its_exit_code_tells_why_there_is_none() {
    let cluster = cluster_with_table(1, "3");
    put(&cluster, "a-1=old\na-2=two\nb=three\na-1=one\na-3=gone\n");
    delete(&cluster, "a-3");
    let get = |arguments: &[&str]| cluster.floe(&[&["get", "t"], arguments].concat());
    assert_eq!(stdout(&get(&["a-1"])), "one\n");
    let listed = stdout(&get(&["--prefix", "a-"]));
    let mut listed: Vec<_> = listed.lines().collect();
    listed.sort_unstable();
    assert_eq!(listed, ["a-1\tone", "a-2\ttwo"]);
    let some = get(&["b", "a-3"]);
    refused(&some, 3, &["key 'a-3' has no value"]);
    assert_eq!(stdout(&some), "b\tthree\n");

    let keys: Vec<_> = (0..1001).map(|number| number.to_string()).collect();
    let keys: Vec<_> = keys.iter().map(String::as_str).collect();
    for command in ["get", "watch"] {
        let too_many = cluster.floe(&[&[command, "t"], &keys[..]].concat());
        refused(&too_many, 2, &["keys", "1000"]);
    }
    refused(&cluster.floe(&["topic", "create", "plain"]), 0, &[]);
    let unindexed = cluster.floe(&["get", "plain", "a"]);
    refused(&unindexed, 2, &["--set key.index.enable=true"]);
    refused(&cluster.floe(&["get", "absent", "a"]), 3, &["absent"]);
}

#[test]
fn watches_and_event_streams_continue_after_a_failover_and_a_restart() {
    let cluster = cluster_with_table(3, "1");
    put(&cluster, "a=1\n");
    let described = cluster.floe(&["cluster", "partitions", "--topic", "t", "-o", "json"]);
    let described: serde_json::Value = serde_json::from_slice(&described.stdout).unwrap();
    let leader = described[0]["leader"].as_u64().unwrap();
    let leader = u32::try_from(leader).unwrap();
    let watchers = [&["a"][..], &["--prefix", "a"]].map(|keys| Watcher::start(&cluster, keys));
    let idle = Watcher::start(&cluster, &["late"]);
    let streams = ["key=a", "prefix=a"].map(|query| listen(&cluster, leader % 3 + 1, query));
    assert!(streams[1].next_event().starts_with("restart"));
    let expect = |line: &str, event: &str| {
        for watcher in &watchers {
            assert_eq!(watcher.lines.next(), line);
        }
        for stream in &streams {
            let received = stream.next_event();
            assert!(received.contains(event), "{received}");
        }
    };
    expect("a=1", r#""value":"1""#);

    cluster.kill(leader);
    put(&cluster, "a=2\n");
    expect("a=2", r#""value":"2""#);
    assert_eq!(stdout(&cluster.floe(&["get", "t", "a"])), "2\n");
    delete(&cluster, "a");
    expect("a=~", "deleted");

    cluster.start(leader);
    for node in cluster.nodes() {
        cluster.kill(node);
    }
    cluster.up_again();
    put(&cluster, "a=3\nlate=1\n");
    for watcher in &watchers {
        assert_eq!(watcher.lines.next(), "a=3");
    }
    assert_eq!(idle.lines.next(), "late=1");
}

#[test]
fn a_repair_reports_its_gap_and_restarts_watches() {
    let cluster = cluster_with_table(1, "1");
    for line in ["a=old\n", "a=rotten\n", "b=kept\n"] {
        put(&cluster, line);
    }
    let named = Watcher::start(&cluster, &["a"]);
    assert_eq!(named.lines.next(), "a=rotten");
    // The first event of a stream that is resumed from `id`, and the id of the event with the newest record.
    let resume = |id: &str, newest: &str| {
        let addr = cluster.http_addr(1);
        let mut socket = TcpStream::connect(&addr).unwrap();
        let request = format!(
            "GET /api/v1/topics/t/latest?prefix= HTTP/1.0\r\nHost: {addr}\r\nAccept: text/event-stream\r\n\
             Last-Event-ID: {id}\r\n\r\n"
        );
        socket.write_all(request.as_bytes()).unwrap();
        let (lines, mut text) = (Lines::of(socket), String::new());
        while !(text.contains(newest) && text.contains("\nid: ") && text.ends_with("\n\n")) {
            text += &(lines.next() + "\n");
        }
        let id = text
            .lines()
            .filter_map(|line| line.strip_prefix("id: "))
            .next_back();
        (text.contains("event: restart"), id.unwrap().to_owned())
    };
    let (_, before) = resume("", "kept");
    cluster.stop(1);
    let dir = cluster.data_dir(1);
    let segment = dir.join("p/00000000000003e8/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let position = bytes.windows(6).position(|found| found == b"rotten");
    bytes[position.unwrap()] ^= 1;
    std::fs::write(segment, bytes).unwrap();
    let repair = [
        "log",
        "repair",
        dir.to_str().unwrap(),
        "--accept-loss",
        "-o",
        "json",
    ];
    let rows: serde_json::Value = serde_json::from_str(&stdout(&cluster.floe(&repair))).unwrap();
    let gap = serde_json::json!([{"first_offset": 1, "last_offset": 1}]);
    assert_eq!(
        (rows[0]["topic"].as_str(), &rows[0]["gaps"]),
        (Some("t"), &gap)
    );
    cluster.start(1);
    put(&cluster, "c=new\n");

    assert_eq!(named.lines.next(), "a=old");
    let (is_restarted, after) = resume(&before, "new");
    assert!(is_restarted);
    put(&cluster, "d=newest\n");
    assert!(!resume(&after, "newest").0);
    let read = cluster.floe(&["consume", "t", "--until-end"]);
    assert_eq!(stdout(&read), "old\nkept\nnew\nnewest\n");
}

#[test]
fn an_export_reads_on_when_compaction_overtakes_it() {
    let cluster = cluster_with_table(1, "1");
    for setting in ["max.compaction.lag.ms=200", "cleanup.policy=compact"] {
        refused(
            &cluster.floe(&["topic", "alter", "t", "--set", setting]),
            0,
            &[],
        );
    }
    // The records exceed what the pipe and the consumer can buffer.
    let value = "x".repeat(100_000);
    let lines: Vec<_> = (0..400).map(|key| format!("{key}={value}\n")).collect();
    put(&cluster, &lines.concat());
    let mut export = launcher::floe()
        .args(["consume", "t", "--until-end", "--format", "%k=%v\\n"])
        .env("FLOE_SERVER", cluster.servers())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(export.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    put(&cluster, "399=new\n");
    let last = ["consume", "t", "--offset", "399", "-n", "1"];
    eventually_blocking("the compaction", || stdout(&cluster.floe(&last)) == "new\n");
    let rest: Vec<_> = lines.map(Result::unwrap).collect();
    assert!(export.wait().unwrap().success());
    assert_eq!(
        (rest.len(), rest.last().unwrap().len()),
        (399, "399=new".len())
    );
}

#[test]
fn an_export_warns_if_it_outlasts_the_tombstones() {
    let cluster = cluster_with_table(1, "1");
    let set = |setting: &str| {
        refused(
            &cluster.floe(&["topic", "alter", "t", "--set", setting]),
            0,
            &[],
        );
    };
    set("max.compaction.lag.ms=200");
    set("cleanup.policy=compact");
    put(&cluster, "a=old\na=new\n");
    let export = || cluster.floe(&["consume", "t", "--until-end"]);
    eventually_blocking("the compaction", || stdout(&export()) == "new\n");
    assert!(!String::from_utf8_lossy(&export().stderr).contains("warning"));
    set("delete.retention.ms=0");
    refused(&export(), 0, &["may contain deleted keys"]);
}
