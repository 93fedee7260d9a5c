//! What a container relies on: named listeners, an id from the host name, the health check and the stop hook.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Output;

use floe_env::ReservedPort;
use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Cluster, binary};
use crate::founders::Founders;
use crate::launcher;
use crate::process::{Node, floe, refused, stdout};

/// Runs `floe node ARGUMENTS --local DIR`, as a hook in the node's container does.
fn hook(data_dir: &Path, arguments: &[&str]) -> Output {
    let mut command = launcher::floe();
    command
        .arg("node")
        .args(arguments)
        .arg("--local")
        .arg(data_dir);
    command.output().unwrap()
}

fn until_ready(data_dir: &Path) {
    eventually_blocking("a ready node", || {
        hook(data_dir, &["ready"]).status.success()
    });
}

/// The log entry in which the node reports the addresses of a named listener.
fn listener(node: &Node, name: &str) -> Value {
    let mut found = None;
    eventually_blocking("the listener's log entry", || {
        let log = node.log();
        let mut entries = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        found = entries.find(|entry| entry["listener"] == name);
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn a_node_takes_its_id_from_the_host_name_and_serves_named_listeners() {
    let home = TempDir::new().unwrap();
    let set = [
        "node.from_host_name=true",
        "node.host_name=floe-2",
        "listeners.out.client=127.0.0.1:0",
        "listeners.out.kafka=127.0.0.1:0",
        "listeners.out.kafka_advertised={host}.invalid:{30092+ordinal}",
        "listeners.strict.client=127.0.0.1:0",
        "listeners.strict.authentication=scram",
    ];
    let node = Node::start_set(home.path(), &set.map(str::to_owned));
    until_ready(&home.path().join("data"));
    let (out, strict) = (listener(&node, "out"), listener(&node, "strict"));
    let out = out["client_advertised"].as_str().unwrap();
    let listed = floe(out, &["cluster", "nodes", "-o", "json"], b"");
    let listed: Value = serde_json::from_str(&stdout(&listed)).unwrap();
    assert_eq!(listed[0]["id"], 3);
    assert_eq!(listed[0]["client_addr"], out);
    assert_eq!(listed[0]["kafka_addr"], "floe-2.invalid:30094");
    refused(&floe(out, &["topic", "create", "t"], b""), 0, &[]);
    refused(&floe(out, &["produce", "t"], b"from outside\n"), 0, &[]);
    let read = node.floe(&["consume", "t", "--until-end"], b"");
    assert_eq!(stdout(&read), "from outside\n");
    let strict = strict["client_advertised"].as_str().unwrap();
    refused(
        &floe(strict, &["topic", "list"], b""),
        1,
        &["requires authentication"],
    );
    refused(
        &hook(&home.path().join("data"), &["prestop"]),
        0,
        &["may stop"],
    );
}

#[test]
fn commands_name_a_leader_that_lacks_their_listener() {
    let cluster = Cluster::up(2);
    let port = ReservedPort::any().unwrap();
    let out = port.addr().to_string();
    cluster.stop(1);
    cluster.start_with(1, &["--set", &format!("listeners.out.client={out}")]);
    until_ready(&cluster.data_dir(1));
    // Each node has the only replica of one partition.
    let created = cluster.floe(&["topic", "create", "t", "-p", "2", "-r", "1"]);
    refused(&created, 0, &[]);
    let cause = "node 2, does not have the listener";
    let produce = |partition: &str| {
        let arguments = ["produce", "t", "-p", partition, "--delivery-timeout", "10s"];
        floe(&out, &arguments, b"x\n")
    };
    let mut outputs = [produce("0"), produce("1")];
    outputs.sort_by_key(|output| output.status.code());
    refused(&outputs[0], 0, &[]);
    refused(&outputs[1], 4, &[cause]);
    let read = floe(
        &out,
        &["consume", "t", "--until-end", "--timeout", "3s"],
        b"",
    );
    refused(&read, 4, &[cause]);
}

#[test]
fn the_stop_hook_lets_one_node_stop_at_a_time() {
    let cluster = Cluster::up(3);
    let prestop =
        |node: u32, wait: &str| hook(&cluster.data_dir(node), &["prestop", "--wait", wait]);
    refused(&prestop(1, "30s"), 0, &["may stop"]);
    refused(&prestop(2, "0s"), 4, &["the turn of node 1"]);
    cluster.stop(1);
    assert!(!prestop(1, "30s").status.success(), "the node does not run");
    assert!(!hook(&cluster.data_dir(1), &["ready"]).status.success());
    refused(&prestop(2, "2s"), 4, &["may not stop yet"]);
    cluster.start(1);
    until_ready(&cluster.data_dir(1));
    refused(&prestop(2, "30s"), 0, &["may stop"]);
    refused(&cluster.floe(&["node", "prestop"]), 2, &["one node"]);
}

#[test]
fn the_health_check_reports_the_reasons_of_a_node_that_has_no_metadata() {
    let founders = Founders::new();
    let node = founders.start(1, &binary(), &[]);

    let checked = node.floe(&["node", "ready"], b"");
    refused(&checked, 4, &["the node is not ready", "not registered"]);
}

#[test]
fn the_health_check_reads_the_local_key_again_if_a_restart_has_replaced_it() {
    let cluster = Cluster::up(1);
    let data_dir = cluster.data_dir(1);
    until_ready(&data_dir);
    let current = fs::read_to_string(data_dir.join("local.key")).unwrap();
    let outdated = current.replace("password = \"", "password = \"old");

    // A named pipe gives the outdated key to the first read only.
    let dir = TempDir::new().unwrap();
    let key = dir.path().join("local.key");
    assert!(
        launcher::command("mkfifo")
            .arg(&key)
            .status()
            .unwrap()
            .success()
    );
    let restart = std::thread::spawn(move || {
        let mut pipe = fs::OpenOptions::new().write(true).open(&key).unwrap();
        fs::remove_file(&key).unwrap();
        fs::write(&key, current).unwrap();
        pipe.write_all(outdated.as_bytes()).unwrap();
    });

    refused(&hook(dir.path(), &["ready"]), 0, &["the node is ready"]);
    restart.join().unwrap();
}

#[test]
fn doctor_explains_that_the_local_key_reaches_one_node() {
    let cluster = Cluster::up(3);
    let mut doctor = launcher::floe();
    doctor.args(["doctor", "--local"]).arg(cluster.data_dir(1));
    let output = doctor.output().unwrap();
    refused(&output, 5, &["only its own node accepts --local"]);
}

#[test]
fn the_check_only_warns_about_a_missing_first_user_file() {
    let home = TempDir::new().unwrap();
    let missing = home.path().join("first-user");
    let set = format!("access.first_user_file={}", missing.display());
    refused(
        &floe("", &["serve", "--check", "--set", &set], b""),
        0,
        &["warning: cannot read", "the configuration is valid"],
    );
}
