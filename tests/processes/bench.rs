//! What `floe bench` reports about the client and the nodes, and the published procedure for real machines.

use std::fs;
use std::process::Output;

use floe_testkit::eventually_blocking;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{Cluster, root};
use crate::launcher;
use crate::process::stdout;

fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    stdout(output)
}

fn text(cluster: &Cluster, line: &str) -> String {
    let words: Vec<_> = line.split_whitespace().collect();
    succeeded(&cluster.floe(&words))
}

fn report(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&text(cluster, &format!("{line} -o json"))).unwrap()
}

fn ids(nodes: &Value) -> Value {
    let nodes = nodes.as_array().unwrap();
    nodes.iter().map(|node| node["id"].clone()).collect()
}

/// The `floe` commands of the procedure, with sizes that suit a test.
fn procedure() -> Vec<String> {
    let page = fs::read_to_string(root().join("tests/bench/README.md")).unwrap();
    let (_, rest) = page.split_once("\n## Measure real machines\n").unwrap();
    let section = rest.split("\n## ").next().unwrap();

    let scaled_down = |line: &str| {
        let mut words: Vec<_> = line.split_whitespace().skip(1).collect();
        for index in 1..words.len() {
            words[index] = match words[index - 1] {
                "--duration" => "300ms",
                "--in-flight" => "64KiB",
                "--partitions" => "6",
                "--producers" | "--consumers" => "4",
                "--rate" => "100",
                _ => words[index],
            };
        }
        words.join(" ")
    };
    let commands = section.lines().map(str::trim);
    let commands = commands.filter(|line| line.starts_with("floe "));
    commands.map(scaled_down).collect()
}

#[test]
fn the_procedure_for_real_machines_runs() {
    let cluster = Cluster::up(3);
    let mut kinds = Vec::new();
    let mut written = 0;

    for line in procedure() {
        let Some(arguments) = line.strip_prefix("bench ") else {
            text(&cluster, &line);
            continue;
        };

        let found = report(&cluster, &line);
        assert!(found["client"]["cpu_s"].is_number(), "{found}");
        assert!(found["nodes_cpu_s"].as_f64().unwrap() > 0.0, "{found}");
        assert_eq!(ids(&found["nodes"]), json!([1, 2, 3]), "{found}");

        let kind = arguments.split(' ').next().unwrap();
        let records = found["records"].as_u64().unwrap();
        match kind {
            "consume" => assert_eq!(records, written, "every record is read once"),
            "latency" => assert_eq!(records, 30, "the producers share the rate"),
            _ => written += records,
        }
        kinds.push(kind.to_owned());
    }

    kinds.dedup();
    assert_eq!(kinds, ["produce", "consume", "latency"]);
    assert!(written > 0);
}

#[test]
fn a_producer_that_never_waits_is_reported_as_the_limit() {
    let cluster = Cluster::up(1);

    // A byte per record costs the node far less than the client. On a busy machine, the node can still fall behind.
    let flood = "bench produce --duration 1s --record-size 1 --in-flight 64MiB";
    eventually_blocking("the client is the limit", || {
        text(&cluster, flood).contains("the client was the limit")
    });

    let paced = report(&cluster, "bench latency --rate 5 --duration 1s");
    assert_eq!(paced["client"]["was_limit"], false, "{paced}");
    assert_eq!(paced["client"]["threads"], 1, "{paced}");
}

#[test]
fn consecutive_records_stick_to_a_partition() {
    let cluster = Cluster::up(1);
    text(
        &cluster,
        "bench produce --topic t -p 3 --records 25 --sticky 10",
    );

    let count = |partition: u32| {
        let line = format!("consume t -p {partition} --from-beginning --until-end -o json");
        text(&cluster, &line).lines().count()
    };
    assert_eq!([0, 1, 2].map(count), [10, 10, 5]);
}

#[test]
fn a_node_that_restarts_or_is_down_has_a_reason_instead_of_figures() {
    let cluster = Cluster::up(3);
    let dir = TempDir::new().unwrap();
    let began = dir.path().join("began");
    let ended = dir.path().join("ended");
    let wait = format!(
        "touch {}; until [ -e {} ] || [ ! -e {0} ]; do sleep 0.1; done",
        began.display(),
        ended.display()
    );

    let bench = launcher::floe()
        .args(["bench", "latency", "--rate", "5", "-o", "json"])
        .args(["--server", &cluster.servers(), "--exec", &wait])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    eventually_blocking("the measurement has begun", || began.exists());
    cluster.stop(3);
    cluster.start(3);

    // This raises the node's counters above those that it had before its restart.
    text(
        &cluster,
        "bench produce --records 10000 -p 3 --in-flight 128KiB",
    );
    fs::write(ended, "").unwrap();

    let found = succeeded(&bench.wait_with_output().unwrap());
    let found: Value = serde_json::from_str(&found).unwrap();
    let restarted = json!([{"id": 3, "reason": "it restarted during the benchmark"}]);
    assert_eq!(found["missing_nodes"], restarted, "{found}");
    assert_eq!(ids(&found["nodes"]), json!([1, 2]), "{found}");
    assert!(found["nodes_cpu_s"].is_null(), "{found}");

    cluster.stop(3);
    let shown = text(&cluster, "bench produce --records 10 -r 1");
    assert!(
        shown.contains("3: no figures, because its counters could not be read"),
        "{shown}"
    );
    assert!(!shown.contains("all nodes"), "{shown}");
}

#[test]
fn a_user_who_may_not_describe_the_cluster_learns_why_figures_are_missing() {
    let cluster = Cluster::up(1);
    let dir = TempDir::new().unwrap();
    let login = |user: &str, creation: &str| {
        let created = report(&cluster, &format!("user create {user} {creation}"));
        let file = dir.path().join(user);
        fs::write(&file, created["password"].as_str().unwrap()).unwrap();
        format!("--user {user} --password-file {}", file.display())
    };

    let local = format!("--superuser --local {}", cluster.data_dir(1).display());
    let admin = login("admin", &local);
    let app = login("app", &admin);
    text(
        &cluster,
        &format!("acl add --allow app --operation all --topic-prefix floe-bench- {admin}"),
    );
    text(&cluster, &format!("access close --yes {admin}"));

    let found = report(&cluster, &format!("bench produce --records 10 {app}"));
    let reason = found["missing_nodes"][0]["reason"].as_str().unwrap();
    assert!(reason.contains("Describe permission"), "{found}");
    assert_eq!(found["records"], 10, "{found}");
    assert!(found["nodes_cpu_s"].is_null(), "{found}");
    assert!(found["client"]["cpu_s"].is_number(), "{found}");
}
