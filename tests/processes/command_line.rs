//! The command line against a real cluster: what is printed where, and exit codes.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::Cluster;
use crate::launcher;
use crate::process::refused;
use crate::signal;

/// For a command that has nothing more to do.
const END_LIMIT: Duration = Duration::from_secs(60);

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn json(output: &Output) -> Value {
    let text = stdout(output);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text:?}"))
}

fn produce(cluster: &Cluster, arguments: &[&str], input: &[u8]) -> Output {
    let mut process = launcher::floe()
        .arg("produce")
        .args(arguments)
        .env("FLOE_SERVER", cluster.servers())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    process.stdin.take().unwrap().write_all(input).unwrap();
    process.wait_with_output().unwrap()
}

#[test]
fn records_go_in_by_line_and_come_out_by_format() {
    let cluster = Cluster::up(3);
    assert!(
        cluster
            .floe(&["topic", "create", "t", "--partitions", "3"])
            .status
            .success()
    );
    let sent = produce(&cluster, &["t", "--key-separator", ":"], b"a:1\nb:2\na:3\n");
    assert!(sent.status.success(), "{sent:?}");

    let format = "%T %k=%v\\n";
    let read = [
        "consume",
        "t",
        "--offset",
        "start",
        "--until-end",
        "--format",
        format,
    ];
    let text = stdout(&cluster.floe(&read));
    let mut lines: Vec<&str> = text.lines().collect();
    let a: Vec<&str> = lines
        .iter()
        .filter(|line| line.contains(" a="))
        .copied()
        .collect();
    assert!(
        a[0].ends_with("a=1") && a[1].ends_with("a=3"),
        "one key keeps its order: {a:?}"
    );
    lines.sort_unstable_by_key(|line| line.split(' ').next_back().map(str::to_owned));
    assert_eq!(lines.len(), 3);

    let group = ["consume", "t", "--group", "g", "--until-end", "-o", "json"];
    let first = stdout(&cluster.floe(&group));
    assert_eq!(first.lines().count(), 3, "{first}");
    assert!(
        first
            .lines()
            .all(|line| serde_json::from_str::<Value>(line).is_ok())
    );
    assert_eq!(
        stdout(&cluster.floe(&group)),
        "",
        "the group remembers where it was"
    );
}

#[test]
fn a_line_without_its_separator_is_refused_and_nothing_after_it_is_sent() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t"]);
    let sent = produce(
        &cluster,
        &["t", "--key-separator", ":"],
        b"a:1\nbroken\nc:3\n",
    );
    assert_eq!(sent.status.code(), Some(2));
    let said = String::from_utf8_lossy(&sent.stderr);
    assert!(said.contains("line 2") && said.contains("line before it was written"));
    let read = [
        "consume",
        "t",
        "--offset",
        "start",
        "--until-end",
        "--format",
        "%v\\n",
    ];
    assert!(!stdout(&cluster.floe(&read)).contains('3'));
}

#[test]
fn failures_have_their_exit_codes_and_say_what_to_type() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "orders"]);
    let cases: &[(&[&str], i32, &str)] = &[
        (&["topic", "describe", "order"], 3, "orders"),
        (&["consume", "nowhere", "--until-end"], 3, "nowhere"),
        (&["topic", "create", "orders"], 1, "exists"),
        (&["topic", "create", "no/slash"], 2, "/"),
        (
            &["topic", "create", "t", "--set", "retention.mss=1"],
            2,
            "retention.ms",
        ),
        (
            &["topic", "create", "t", "--replication", "3"],
            2,
            "replication",
        ),
        (&["group", "describe", "nobody"], 3, "nobody"),
        (&["bench", "consume", "--topic", "nix"], 3, "nix"),
        (&["topic", "describe", "nix"], 3, "nix"),
        (&["--no-such-flag"], 2, "no-such-flag"),
        (
            &[
                "topic",
                "list",
                "--server",
                "127.0.0.1:1",
                "--timeout",
                "1s",
            ],
            4,
            "127.0.0.1:1",
        ),
    ];
    for (arguments, code, word) in cases {
        let output = cluster.floe(arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(*code), "{arguments:?}: {said}");
        assert!(said.contains(word), "{arguments:?} says {said:?}");
        assert!(output.stdout.is_empty(), "{arguments:?} talks on stdout");
    }
    assert!(
        cluster
            .floe(&["topic", "create", "orders", "--if-not-exists"])
            .status
            .success()
    );
}

#[test]
fn a_group_is_moved_only_to_offsets_that_exist_and_a_new_one_is_pointed_out() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "1"]);
    produce(&cluster, &["t"], b"a\nb\nc\n");
    let seek = |group: &str, to: &str| {
        let moved = cluster.floe(&[
            "group", "seek", group, "--topic", "t", "--to", to, "-o", "json",
        ]);
        assert!(moved.status.success(), "{moved:?}");
        let said = String::from_utf8(moved.stderr.clone()).unwrap();
        (json(&moved)[0]["offset"].as_i64().unwrap(), said)
    };
    let (offset, said) = seek("readers", "99");
    assert_eq!(offset, 3, "{said}");
    assert!(
        said.contains("offsets 0 to 3") && said.contains("99"),
        "{said}"
    );
    assert!(said.contains("new group 'readers'"), "{said}");
    let described = json(&cluster.floe(&["group", "describe", "readers", "-o", "json"]));
    assert_eq!(described["partitions"][0]["committed_offset"], 3);

    let (offset, said) = seek("readers", "2");
    assert_eq!((offset, said.lines().count()), (2, 1), "{said}");
    assert!(said.contains("about to reset"), "{said}");

    let (_, said) = seek("raeders", "start");
    assert!(said.contains("did you mean 'readers'?"), "{said}");
}

#[test]
fn members_begin_at_the_end_of_partitions_that_are_shorter_than_asked_for() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "3"]);
    produce(
        &cluster,
        &["t", "--key-separator", ":"],
        b"k:0\nk:1\nk:2\nk:3\n",
    );
    let arguments = ["--group", "g", "--offset", "2", "-n", "2"];
    let output = cluster.floe(&[&["consume", "t"][..], &arguments].concat());
    refused(&output, 0, &[]);
    assert_eq!(stdout(&output), "2\n3\n");
    // The other partitions are read from where they ended, also when they were written meanwhile.
    let keys = b"a:x\nb:x\nc:x\nd:x\ne:x\nf:x\n";
    produce(&cluster, &["t", "--key-separator", ":"], keys);
    let output = cluster.floe(&["consume", "t", "--group", "g", "-n", "6"]);
    assert_eq!(stdout(&output), "x\n".repeat(6));
}

#[test]
fn a_member_that_ends_before_it_read_leaves_offsets_that_exist() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t", "--partitions", "3"]);
    produce(&cluster, &["t"], b"x\n");
    let read = |arguments: &[&str]| {
        let output = cluster.floe(&[&["consume", "t", "--group", "g"][..], arguments].concat());
        refused(&output, 0, &[]);
        stdout(&output)
    };
    assert_eq!(read(&["--offset", "2", "--until-end"]), "");
    produce(&cluster, &["t"], b"y\n");
    assert_eq!(read(&["-n", "1"]), "y\n");
}

#[test]
fn a_reader_without_a_group_takes_new_partitions_in() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t"]);
    produce(&cluster, &["t"], b"x\n");
    let (process, output) = reading(&cluster, &["-n", "7"]);
    cluster.floe(&["topic", "alter", "t", "--partitions", "2"]);
    // Keys of both partitions.
    produce(
        &cluster,
        &["t", "--key-separator", ":"],
        b"a:1\nb:2\nc:3\nd:4\ne:5\nf:6\n",
    );
    refused(&ended(process), 0, &[]);
    let mut found: Vec<_> = output.lines().map(Result::unwrap).collect();
    found.sort_unstable();
    assert_eq!(found, ["1", "2", "3", "4", "5", "6"]);
}

#[test]
fn a_port_that_is_not_for_clients_is_named() {
    let cluster = Cluster::up(1);
    let ports = [
        (cluster.peer_addr(1), 1, "the peer port"),
        (cluster.http_addr(1), 1, "the HTTP port"),
        (cluster.kafka_addr(1), 4, "the Kafka port"),
    ];
    for (addr, code, words) in ports {
        let output = cluster.floe(&["topic", "list", "--server", &addr]);
        refused(&output, code, &[&addr, words]);
    }
}

/// A `floe consume` that has printed its first record.
fn reading(cluster: &Cluster, arguments: &[&str]) -> (Child, BufReader<ChildStdout>) {
    let mut process = launcher::floe()
        .args(["consume", "t"])
        .args(arguments)
        .env("FLOE_SERVER", cluster.servers())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(process.stdout.take().unwrap());
    let mut line = String::new();
    output.read_line(&mut line).unwrap();
    assert_eq!(line, "x\n");
    (process, output)
}

/// Waits for its end, which must come by itself.
fn ended(mut process: Child) -> Output {
    let began = Instant::now();
    while process.try_wait().unwrap().is_none() {
        if began.elapsed() > END_LIMIT {
            process.kill().unwrap();
            panic!("it reads on: {:?}", process.wait_with_output());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    process.wait_with_output().unwrap()
}

#[test]
fn a_consumer_ends_with_its_reader_and_with_its_topic() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t"]);
    produce(&cluster, &["t"], b"x\n");
    for arguments in [&[][..], &["--group", "leaving"]] {
        let (process, output) = reading(&cluster, arguments);
        drop(output);
        refused(&ended(process), 0, &[]);
    }
    let readers = [&[][..], &["--group", "staying"]].map(|of| reading(&cluster, of));
    assert!(cluster.floe(&["topic", "delete", "t"]).status.success());
    for (process, _output) in readers {
        refused(&ended(process), 3, &["topic 't'", "floe topic list"]);
    }
}

#[test]
fn commands_continue_when_their_output_is_not_read() {
    let cluster = Cluster::up(1);
    let mut create = launcher::floe();
    create.args(["topic", "create", "t", "-o", "json"]);
    let mut create = unread(&mut create, &cluster);
    // Only what is said to people has no reader.
    let mut made = String::new();
    drop(create.stderr.take());
    create.stdin.take().unwrap();
    create
        .stdout
        .take()
        .unwrap()
        .read_to_string(&mut made)
        .unwrap();
    assert!(made.contains("topic_id"), "{made}");
    assert_eq!(create.wait().unwrap().code(), Some(0));

    let mut produce = launcher::floe();
    produce.args(["produce", "t", "-o", "json"]);
    let mut produce = unread(&mut produce, &cluster);
    drop(produce.stdout.take());
    let mut input = produce.stdin.take().unwrap();
    for line in 0..20_000 {
        writeln!(input, "{line}").unwrap();
    }
    drop(input);
    refused(&ended(produce), 0, &[]);
    let partitions = json(&cluster.floe(&["cluster", "partitions", "-o", "json"]));
    assert_eq!(partitions[0]["high_watermark"], 20_000);
}

fn unread(command: &mut Command, cluster: &Cluster) -> Child {
    let command = command.env("FLOE_SERVER", cluster.servers());
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    piped.stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
fn a_read_that_is_interrupted_before_its_end_is_partial() {
    let cluster = Cluster::up(1);
    cluster.floe(&["topic", "create", "t"]);
    produce(&cluster, &["t"], b"x\n");
    for (arguments, code) in [(&["-n", "2"][..], 5), (&[], 0)] {
        let (process, _output) = reading(&cluster, arguments);
        signal::send("INT", &process.id().to_string());
        refused(&ended(process), code, &[]);
    }
}

#[test]
fn offsets_are_those_of_the_leaders_whichever_node_is_asked() {
    let cluster = Cluster::up(3);
    let create = [
        "topic",
        "create",
        "t",
        "--partitions",
        "3",
        "--replication",
        "1",
    ];
    cluster.floe(&create);
    produce(&cluster, &["t"], &b"x\n".repeat(9));
    let sum = |rows: &Value| {
        let ends = rows
            .as_array()
            .unwrap()
            .iter()
            .map(|row| &row["high_watermark"]);
        // A leader that is slow to answer leaves out what the node that was asked does not know.
        ends.map(Value::as_i64).sum::<Option<i64>>()
    };
    let began = Instant::now();
    loop {
        let listed = json(&cluster.floe(&["cluster", "partitions", "-o", "json"]));
        match sum(&listed) {
            Some(all) => break assert_eq!(all, 9, "{listed}"),
            None => assert!(began.elapsed() < END_LIMIT, "{listed}"),
        }
    }
    let alter = ["topic", "alter", "t", "--partitions", "4", "-o", "json"];
    let altered = json(&cluster.floe(&alter));
    assert!(
        matches!(sum(&altered["partitions"]), None | Some(9)),
        "{altered}"
    );
}

#[test]
fn every_answer_has_one_json_document() {
    let cluster = Cluster::up(3);
    cluster.floe(&["topic", "create", "t", "--partitions", "2"]);
    produce(&cluster, &["t"], b"x\n");
    cluster.floe(&["consume", "t", "--group", "g", "--until-end"]);
    let commands: &[&[&str]] = &[
        &["topic", "list", "-o", "json"],
        &["topic", "describe", "t", "-o", "json"],
        &["group", "list", "-o", "json"],
        &["group", "describe", "g", "-o", "json"],
        &["cluster", "status", "-o", "json"],
        &["cluster", "nodes", "-o", "json"],
        &["cluster", "partitions", "-o", "json"],
        &[
            "demo",
            "--print",
            "--seconds",
            "2",
            "--couriers",
            "3",
            "-o",
            "json",
        ],
    ];
    for command in commands {
        let output = cluster.floe(command);
        assert!(output.status.success(), "{command:?}: {output:?}");
        json(&output);
    }
}

#[test]
fn a_producer_rides_through_the_kill_of_its_leader() {
    let cluster = Cluster::up_for_failover(3);
    cluster.floe(&["topic", "create", "t", "--partitions", "6"]);
    let mut process = launcher::floe()
        .args(["produce", "t"])
        .env("FLOE_SERVER", cluster.servers())
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = process.stdin.take().unwrap();
    let busiest = cluster.busiest();
    for line in 0..3_000 {
        if line == 1_500 {
            cluster.kill(busiest);
        }
        writeln!(input, "{line}").unwrap();
    }
    drop(input);
    assert!(process.wait().unwrap().success());
    let read = [
        "consume",
        "t",
        "--offset",
        "start",
        "--until-end",
        "--format",
        "%v\\n",
    ];
    let text = stdout(&cluster.floe(&read));
    let mut values: Vec<u32> = text.lines().map(|line| line.parse().unwrap()).collect();
    values.sort_unstable();
    assert!(
        values.iter().copied().eq(0..3_000),
        "each line once: {} lines",
        values.len()
    );
}
