//! What `scripts/cluster` promises to those who call it.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Output;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, root};
use crate::launcher;
use crate::signal;

fn state(cluster: &Cluster, node: usize) -> String {
    cluster.status()["nodes"][node - 1]["state"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// The script without a cluster.
fn script(arguments: &[&str]) -> Output {
    let mut script = launcher::command(root().join("scripts/cluster"));
    script.args(arguments).output().unwrap()
}

fn allows_chaos(cluster: &Cluster) -> bool {
    let config = std::fs::read_to_string(cluster.home(1).join("node.toml")).unwrap();
    config.lines().any(|line| line == "chaos = true")
}

#[test]
fn help_is_an_answer_and_wrong_usage_is_not() {
    for ask in [&["--help"][..], &["up", "-h"], &["help"]] {
        let help = script(ask);
        assert_eq!(help.status.code(), Some(0), "{ask:?}");
        let text = String::from_utf8(help.stdout).unwrap();
        for option in ["--dir", "--nodes", "--base-port", "--chaos", "-o json"] {
            assert!(text.contains(option), "{option} is missing in {text}");
        }
    }
    let wrong: &[&[&str]] = &[
        &[],
        &["frobnicate"],
        &["up", "1"],
        &["up", "--nodes", "0"],
        &["up", "--nodes", ""],
        &["up", "--racks", "0"],
        &["down", "--racks", "3"],
        &["up", "--dir", "--chaos"],
        &["up", "--dir", "a\"b"],
        &["up", "--base-port", "65000"],
        &["down", "--nodes", "3"],
        &["kill"],
        &["kill", "1", "2"],
        &["status", "-o", "yaml"],
    ];
    for arguments in wrong {
        let refused = script(arguments);
        assert_eq!(refused.status.code(), Some(2), "{arguments:?}");
        assert!(refused.stdout.is_empty() && !refused.stderr.is_empty());
    }
}

#[test]
fn running_nodes_are_not_said_to_allow_chaos_when_they_do_not() {
    let cluster = Cluster::up(1);
    let refused = cluster.try_script(&["up", "--chaos"]);
    assert_eq!(refused.status.code(), Some(1));
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains("scripts/cluster down --dir"), "{said}");
    cluster.kill(1);
    cluster.start(1);
    assert!(!allows_chaos(&cluster), "the refused setting has stayed");
    cluster.down();
    assert!(cluster.try_script(&["up", "--chaos"]).status.success());
    assert!(allows_chaos(&cluster));
}

#[test]
fn racks_are_chosen_for_a_new_cluster_and_outlast_a_restart() {
    let cluster = Cluster::up(1);
    let server = cluster.servers();
    let (_, port) = server.rsplit_once(':').unwrap();
    let up = ["up", "--nodes", "1", "--racks", "3", "--base-port", port];
    assert_eq!(cluster.try_script(&up).status.code(), Some(1));

    assert!(cluster.try_script(&["clean"]).status.success());
    assert!(cluster.try_script(&up).status.success());
    cluster.kill(1);
    cluster.start(1);

    let listed = cluster.floe(&["node", "list", "-o", "json"]);
    let nodes: serde_json::Value = serde_json::from_slice(&listed.stdout).unwrap();
    assert_eq!(nodes[0]["rack"], "rack-1");
}

#[test]
fn a_directory_is_the_same_cluster_however_it_is_written() {
    let cluster = Cluster::up(1);
    let home = cluster.home(1);
    let roundabout = home.join("..");
    let status = script(&["status", "--dir", roundabout.to_str().unwrap()]);
    let text = String::from_utf8(status.stdout).unwrap();
    assert!(text.contains("running"), "{text}");
}

#[test]
fn clean_deletes_the_cluster_and_nothing_else() {
    let cluster = Cluster::up(1);
    let home = cluster.home(1);
    let dir: &Path = home.parent().unwrap();
    std::fs::write(dir.join("notes"), "mine").unwrap();
    assert!(cluster.try_script(&["clean"]).status.success());
    let left: Vec<_> = std::fs::read_dir(dir).unwrap().collect();
    assert_eq!(left.len(), 1, "{left:?}");
    assert!(!cluster.try_script(&["clean"]).status.success());
}

#[test]
fn states_are_told_apart_and_what_cannot_be_done_fails() {
    let cluster = Cluster::up(3);
    assert_eq!(state(&cluster, 2), "running");
    cluster.pause(2);
    assert_eq!(state(&cluster, 2), "paused");
    cluster.resume(2);
    cluster.kill(2);
    assert_eq!(state(&cluster, 2), "dead");
    assert!(
        !cluster.try_script(&["kill", "2"]).status.success(),
        "it is dead already"
    );
    assert!(!cluster.try_script(&["pause", "2"]).status.success());
    assert!(
        !cluster.try_script(&["kill", "9"]).status.success(),
        "there is no node 9"
    );
    cluster.start(2);
    cluster.stop(2);
    assert_eq!(state(&cluster, 2), "stopped");
    cluster.start(2);
    let status = cluster.status();
    let node = &status["nodes"][0];
    for field in [
        "id",
        "state",
        "pid",
        "client_addr",
        "kafka_addr",
        "http_addr",
        "leaders",
        "journal_syncs",
    ] {
        assert!(node.get(field).is_some(), "{field} is missing in {node}");
    }
}

#[test]
fn a_node_that_was_killed_a_moment_ago_is_started_again() {
    let cluster = Cluster::up(1);
    let home = cluster.home(1);
    let start = |cluster: &Cluster| cluster.start(1);
    for again in [Cluster::up_again, start] {
        cluster.kill(1);
        // As a killed process in the middle of a write: still listed, and gone soon.
        let mut going = launcher::command("bash")
            .args(["-c", "sleep 0.3; :", "floe"])
            .arg(home.join("node.toml"))
            .spawn()
            .unwrap();
        std::fs::write(home.join("pid"), format!("{}\n", going.id())).unwrap();
        again(&cluster);
        assert_eq!(state(&cluster, 1), "running");
        assert!(going.wait().unwrap().success(), "it ended by itself");
    }
}

#[test]
fn two_clusters_stand_beside_each_other_and_one_comes_up_again_with_its_data() {
    let (one, other) = (Cluster::up(1), Cluster::up(1));
    assert!(one.floe(&["topic", "create", "here"]).status.success());
    assert_eq!(
        other.floe(&["topic", "describe", "here"]).status.code(),
        Some(3)
    );
    one.down();
    one.up_again();
    assert!(one.floe(&["topic", "describe", "here"]).status.success());
}

#[test]
fn nothing_is_left_running_after_down() {
    let cluster = Cluster::up(3);
    let status = cluster.status();
    let pids: Vec<u64> = status["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["pid"].as_u64().unwrap())
        .collect();
    cluster.down();
    for pid in pids {
        let alive = std::path::Path::new(&format!("/proc/{pid}/exe")).exists();
        assert!(!alive, "process {pid} is still there");
    }
}

#[test]
fn two_who_start_it_at_once_start_one_cluster() {
    let cluster = Cluster::up(1);
    assert!(cluster.try_script(&["clean"]).status.success());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| cluster.up_again());
        }
    });
    let node = format!("/proc/{}/exe", cluster.pid(1));
    assert!(Path::new(&node).exists());
    cluster.down();
    assert!(!Path::new(&node).exists());
}

#[test]
fn an_interrupted_start_leaves_nothing_running() {
    let cluster = Cluster::up(1);
    cluster.down();
    // It may be complete before the signal gets there.
    while interrupted_start(&cluster) == Some(0) {
        cluster.down();
    }
}

/// Starts the cluster, interrupts that when the node has a process, and returns how it ended.
fn interrupted_start(cluster: &Cluster) -> Option<i32> {
    let (home, pid) = (cluster.home(1), cluster.home(1).join("pid"));
    // Whoever runs the tests may ignore the signal, and a script cannot undo that.
    let mut up = cluster
        .script_command("env")
        .arg("--default-signal=INT")
        .arg(root().join("scripts/cluster"))
        .args(["up", "--dir"])
        .arg(home.parent().unwrap())
        .process_group(0)
        .spawn()
        .unwrap();
    let began = Instant::now();
    let node = loop {
        let text = std::fs::read_to_string(&pid).unwrap_or_default();
        if let Some(line) = text.strip_suffix('\n') {
            break line.to_owned();
        }
        assert!(began.elapsed() < Duration::from_secs(60), "no node started");
        std::thread::yield_now();
    };
    signal::send("INT", &format!("-{}", up.id()));
    let code = up.wait().unwrap().code();
    if code != Some(0) {
        assert_eq!(code, Some(130));
        assert!(!Path::new(&format!("/proc/{node}/exe")).exists());
    }
    code
}
