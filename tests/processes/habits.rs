//! What users of Kafka's tools type, and the sizes, settings and dry runs that they expect to see.

use std::process::Output;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::closing::get;
use crate::cluster::Cluster;
use crate::process::{floe, refused, stdout};

/// How long a figure may take to include all replicas or partitions.
const FIGURE_LIMIT: Duration = Duration::from_secs(60);

/// Runs a command line whose words are separated by single spaces.
fn run(cluster: &Cluster, line: &str, input: &str) -> Output {
    let words: Vec<_> = line.split(' ').collect();
    floe(&cluster.servers(), &words, input.as_bytes())
}

/// What a command that must succeed prints.
#[track_caller]
fn printed(cluster: &Cluster, line: &str) -> String {
    let output = run(cluster, line, "");
    refused(&output, 0, &[]);
    stdout(&output)
}

#[track_caller]
fn document(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&printed(cluster, &format!("{line} -o json"))).unwrap()
}

/// The printed lines in ascending order, joined by spaces, because records of different partitions have no order.
#[track_caller]
fn sorted(cluster: &Cluster, line: &str) -> String {
    let text = printed(cluster, line);
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines.join(" ")
}

/// Creates a topic that keeps its records forever. Each partition gets the values `TOPIC0`, `TOPIC1` and so on, which
/// are dated one day apart from 2020-01-01 on.
fn fill(cluster: &Cluster, topic: &str, records_by_partition: &[i64]) {
    const NEW_YEAR_MS: i64 = 1_577_836_800_000;
    let partitions = records_by_partition.len();
    printed(
        cluster,
        &format!("topic create {topic} -p {partitions} -c retention.ms=-1"),
    );
    let mut input = String::new();
    for (partition, &records) in records_by_partition.iter().enumerate() {
        for day in 0..records {
            let record = json!({
                "partition": partition,
                "timestamp_ms": NEW_YEAR_MS + day * 86_400_000,
                "value": format!("{topic}{day}"),
            });
            input.push_str(&format!("{record}\n"));
        }
    }
    let line = format!("produce {topic} --input json");
    refused(&run(cluster, &line, &input), 0, &[]);
}

#[test]
fn kafkas_spellings_are_accepted_and_effective_settings_are_shown() {
    let cluster = Cluster::up(1);
    printed(
        &cluster,
        "topic create t -p 2 -r 1 --config retention.ms=2d",
    );
    printed(&cluster, "topic alter t --add-config retention.bytes=1GiB");
    let topic = document(&cluster, "topic describe t");
    let own = json!({ "retention.ms": "172800000", "retention.bytes": "1073741824" });
    assert_eq!(topic["configs"], own);
    assert_eq!(topic["partitions"].as_array().unwrap().len(), 2);
    let settings = topic["settings"].as_array().unwrap();
    let is_policy = |setting: &&Value| setting["name"] == "cleanup.policy";
    let policy = settings.iter().find(is_policy).unwrap();
    assert!(policy["value"] == "delete" && policy["is_default"] == true);
    let text = printed(&cluster, "topic alter t --delete-config retention.ms");
    for setting in [
        "retention.ms=604800000  (7d, default)",
        "retention.bytes=1073741824  (1 GiB)",
    ] {
        assert!(text.contains(setting), "{text}");
    }
    let wrong_unit = run(&cluster, "topic alter t --config retention.ms=1GiB", "");
    refused(&wrong_unit, 2, &["retention.ms", "7d"]);

    for acks in ["all", "-1"] {
        let line = format!("produce t -p 1 --acks {acks}");
        refused(&run(&cluster, &line, acks), 0, &[]);
    }
    for start in ["--from-beginning", "--offset earliest"] {
        let line = format!("consume t {start} --until-end");
        assert_eq!(printed(&cluster, &line), "all\n-1\n");
    }
    assert_eq!(
        printed(&cluster, "consume t --offset latest --until-end"),
        ""
    );
    assert_eq!(printed(&cluster, "consume t --max-messages 1"), "all\n");
    let elsewhere = ["topic", "list", "--bootstrap-server", &cluster.servers()];
    refused(&floe("not an address", &elsewhere, b""), 0, &[]);
}

#[test]
fn sizes_count_each_partition_once_and_are_unknown_for_a_failed_node() {
    let cluster = Cluster::up(3);
    printed(&cluster, "topic create a -p 3");
    printed(&cluster, "topic create big --replication-factor 3");
    let megabyte = format!("{}\n", "x".repeat(10_000)).repeat(100);
    refused(&run(&cluster, "produce big", &megabyte), 0, &[]);
    let at_once = document(&cluster, "topic describe big");
    assert!(
        at_once["size_bytes"].as_u64() >= Some(1_000_000),
        "{at_once}"
    );
    let began = Instant::now();
    let largest = loop {
        let topics = document(&cluster, "topic list --sort size");
        if topics[0]["disk_bytes"].as_u64() >= Some(3_000_000) {
            break topics[0].clone();
        }
        assert!(began.elapsed() < FIGURE_LIMIT, "{topics}");
    };
    assert_eq!(largest["name"], "big");
    let one_replica = 1_000_000..1_200_000;
    let size_bytes = largest["size_bytes"].as_u64().unwrap();
    assert!(one_replica.contains(&size_bytes), "{largest}");

    cluster.kill(3);
    let topic = document(&cluster, "topic describe big");
    let size_bytes = topic["size_bytes"].as_u64().unwrap();
    assert!(one_replica.contains(&size_bytes), "{topic}");
    assert_eq!(topic["partitions"][0]["size_bytes"], size_bytes);
    assert!(topic["disk_bytes"].is_null(), "{topic}");
}

#[test]
fn several_topics_are_read_between_two_positions() {
    let cluster = Cluster::up(1);
    fill(&cluster, "a", &[4]);
    fill(&cluster, "b", &[2]);
    for (options, values) in [
        ("--until-end", "a0 a1 a2 a3 b0 b1"),
        ("--offset @2020-01-02 --until @2020-01-04", "a1 a2 b1"),
        ("--offset @2020-01-02:@2020-01-03", "a1 b1"),
        ("--offset 1:3", "a1 a2 b1"),
        ("--until 0", ""),
        ("--last 1", "a3"),
        ("--last 2 --until 2", "a1 b1"),
        // A group commits only what was printed, in each topic.
        ("-g g --until 1", "a0 b0"),
        ("-g g --until-end", "a1 a2 a3 b1"),
        ("-g g --until-end", ""),
    ] {
        let line = format!("consume a b {options}");
        assert_eq!(sorted(&cluster, &line), values, "{line}");
    }
    let named = r"consume a,b,a --until 1 --format %t:%v\n";
    assert_eq!(sorted(&cluster, named), "a:a0 b:b0");
    let missing = run(&cluster, "consume a nowhere --until-end", "");
    refused(&missing, 3, &["topic 'nowhere'"]);
    let reversed = run(&cluster, "consume a --offset 3 --until 1", "");
    refused(&reversed, 2, &["before the start"]);
}

#[test]
fn a_reset_shows_the_old_offsets_and_its_dry_run_changes_nothing() {
    let cluster = Cluster::up(1);
    fill(&cluster, "t", &[3]);
    let change = |options: &str| {
        let rows = document(&cluster, &format!("group reset g --topic t {options}"));
        (
            rows[0]["previous_offset"].as_i64(),
            rows[0]["offset"].as_i64(),
        )
    };
    assert_eq!(change("--to 1 --dry-run"), (None, Some(1)));
    assert_eq!(document(&cluster, "group list"), json!([]));
    assert_eq!(change("--to 1"), (None, Some(1)));
    assert_eq!(change("--to latest --dry-run"), (Some(1), Some(3)));
    assert_eq!(change("--to @2020-01-03"), (Some(1), Some(2)));
    assert_eq!(printed(&cluster, "consume t -g g --until-end"), "t2\n");
}

#[test]
fn old_records_are_deleted_only_as_far_as_asked() {
    let cluster = Cluster::up(1);
    fill(&cluster, "t", &[4, 2]);
    let left = || sorted(&cluster, r"consume t --until-end --format %p:%v\n");
    let all = "0:t0 0:t1 0:t2 0:t3 1:t0 1:t1";
    let planned = document(&cluster, "topic delete-records t --before end --dry-run");
    assert_eq!(planned[0]["previous_log_start_offset"], 0);
    assert_eq!(planned[0]["log_start_offset"], 4);
    assert_eq!(left(), all);
    let beyond = run(&cluster, "topic delete-records t --before 3", "");
    refused(&beyond, 1, &["partition 1", "nothing was deleted"]);
    let no_partition = run(&cluster, "topic delete-records t --before 1 -p 2", "");
    refused(&no_partition, 3, &["partitions 0 to 1"]);
    assert_eq!(left(), all);

    printed(&cluster, "topic delete-records t --before @2020-01-02");
    assert_eq!(left(), "0:t1 0:t2 0:t3 1:t1");
    printed(&cluster, "topic trim t --before 3 -p 0");
    assert_eq!(left(), "0:t3 1:t1");
    let deleted_range = run(&cluster, "consume t --offset 0:1", "");
    refused(&deleted_range, 0, &["no stored record is in this range"]);
    let again = run(&cluster, "topic delete-records t --before 1", "");
    refused(&again, 0, &["no records before that position"]);
    printed(&cluster, "topic delete-records t --before latest");
    assert_eq!(left(), "");

    printed(&cluster, "topic create table -c cleanup.policy=compact");
    let compacted = run(&cluster, "topic delete-records table --before end", "");
    refused(&compacted, 1, &["cleanup.policy=compact", "--tombstone"]);
}

#[test]
fn deleted_records_are_not_counted_by_a_node_without_a_replica() {
    let cluster = Cluster::up(3);
    printed(&cluster, "topic create t -r 1");
    printed(&cluster, "group reset g --topic t --to earliest");
    refused(&run(&cluster, "produce t", "a\nb\nc\nd\ne\n"), 0, &[]);
    printed(&cluster, "topic delete-records t --before 3");
    for (node, server) in cluster.nodes().zip(cluster.servers().split(',')) {
        let described = floe(server, &["group", "describe", "g", "-o", "json"], b"");
        let group: Value = serde_json::from_str(&stdout(&described)).unwrap();
        assert_eq!(group["lag"], 2, "node {node}: {group}");
        assert_eq!(group["partitions"][0]["deleted_before"], 3);
        for (path, pointer) in [
            ("/api/v1/topics", "/topics/0/records"),
            ("/api/v1/topics/t", "/records"),
            ("/api/v1/groups", "/groups/0/lag"),
            ("/api/v1/group?name=g", "/group/lag"),
        ] {
            let figure = known_figure(&cluster.http_addr(node), path, pointer);
            assert_eq!(figure, 2, "node {node}, {path}");
        }
    }
}

#[test]
fn a_partition_can_be_used_while_another_one_has_no_leader() {
    let cluster = Cluster::up(3);
    printed(&cluster, "topic create t -p 3 -r 1");
    let topic = document(&cluster, "topic describe t");
    let leader = |index: usize| topic["partitions"][index]["leader"].as_u64().unwrap();
    let (kept, lost) = (leader(0), leader(1));
    assert_ne!(kept, lost, "{topic}");
    refused(&run(&cluster, "produce t -p 0", "a\nb\nc\n"), 0, &[]);
    cluster.kill(u32::try_from(lost).unwrap());

    printed(&cluster, "topic delete-records t -p 0 --before 1");
    assert_eq!(printed(&cluster, "consume t -p 0 --until-end"), "b\nc\n");
    let reset = document(&cluster, "group reset g --topic t -p 0 --to latest");
    assert_eq!(reset[0]["offset"], 3);
    let console = cluster.http_addr(u32::try_from(kept).unwrap());
    let path = "/api/v1/topics/t/records?partition=0";
    assert_eq!(known_figure(&console, path, "/records/0/offset"), 2);
}

/// The number at `pointer` in a document of the console's API, as soon as that number is known.
fn known_figure(addr: &str, path: &str, pointer: &str) -> i64 {
    let began = Instant::now();
    loop {
        let response = get(addr, path);
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        let page: Value = serde_json::from_str(body).unwrap();
        if let Some(figure) = page.pointer(pointer).and_then(Value::as_i64) {
            return figure;
        }
        assert!(began.elapsed() < FIGURE_LIMIT, "{response}");
    }
}

#[test]
fn an_export_that_is_produced_as_text_gets_a_warning() {
    let cluster = Cluster::up(1);
    printed(&cluster, "topic create t");
    let is_warned = |line: &str, input: &str| {
        let output = run(&cluster, line, input);
        refused(&output, 0, &[]);
        String::from_utf8_lossy(&output.stderr).contains("--input json")
    };
    assert!(!is_warned("produce t", "{\"value\":\"espresso\"}\n"));
    let export = printed(&cluster, "consume t --until-end -o json");
    assert!(is_warned("produce t", &export));
    assert!(!is_warned("produce t --input json", &export));
}

#[test]
fn likely_mistakes_in_valid_arguments_get_a_warning() {
    let cluster = Cluster::up(1);
    printed(&cluster, "topic create t");
    for line in [
        "consume t --until-end --offset @1800000000",
        "group reset g --topic t --to @1800000000 --dry-run",
    ] {
        refused(&run(&cluster, line, ""), 0, &["write @1800000000000"]);
    }
    let acl = run(
        &cluster,
        "acl add --deny group:guests --producer --topic t",
        "",
    );
    assert!(String::from_utf8_lossy(&acl.stderr).contains("write 'Group:guests'"));
}

#[test]
fn blank_lines_are_skipped_in_structured_input_but_keep_their_numbers() {
    let cluster = Cluster::up(1);
    printed(&cluster, "topic create t");
    let keyed = "produce t --key-separator :";
    refused(&run(&cluster, keyed, "k:1\n\r\nk:2\n\n"), 0, &[]);
    let input = "{\"value\":\"3\"}\n\n";
    refused(&run(&cluster, "produce t --input json", input), 0, &[]);
    let invalid = run(&cluster, keyed, "\n\nno separator\n");
    refused(&invalid, 2, &["line 3 has no key separator"]);
    // Without a key separator, an empty line is an empty value.
    refused(&run(&cluster, "produce t", "\n"), 0, &[]);
    assert_eq!(printed(&cluster, "consume t --until-end"), "1\n2\n3\n\n");
    refused(
        &run(&cluster, "produce t", "a\rb\r"),
        0,
        &["carriage returns"],
    );

    printed(&cluster, "topic create small -c max.message.bytes=1KiB");
    let large = format!("\n\nk:{}\n", "x".repeat(2000));
    let too_large = run(&cluster, "produce small --key-separator :", &large);
    refused(&too_large, 2, &["line 3: "]);
}
