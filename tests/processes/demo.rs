//! `floe demo` while a leader dies, and when it does not run to its end.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use floe_testkit::eventually_blocking;
use serde_json::Value;

use crate::launcher;
use crate::mount::Mount;
use crate::process::refused;
use crate::signal;

const FREE_MAP: &str = "--map=127.0.0.1:0";
/// Far less than the demo waits for a cluster that does not answer.
const START_LIMIT: Duration = Duration::from_secs(15);

#[test]
fn an_interrupted_demo_still_verifies_its_run() {
    let mut demo = launcher::floe()
        .args(["demo", FREE_MAP, "--couriers", "50", "-o", "json"])
        .process_group(0)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let progress = BufReader::new(demo.stderr.take().unwrap());
    let mut progress = progress.lines().map_while(Result::ok);
    assert!(progress.any(|line| is_under_way(&line)));
    // A terminal's Ctrl-C goes to the whole group of processes.
    let group = format!("-{}", demo.id());
    signal::send("INT", &group);
    let rest: Vec<String> = progress.collect();
    let output = demo.wait_with_output().unwrap();
    assert!(output.status.success(), "{rest:#?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["verdict"], "pass", "{report:#}");
    assert!(report["acked"].as_u64().unwrap() > 0, "{report:#}");
}

#[test]
fn a_demo_whose_leader_is_killed_loses_nothing() {
    let output = launcher::floe()
        .args(["demo", FREE_MAP, "--seconds", "8", "--couriers", "2000"])
        .args(["--kill-leader-at", "3", "-o", "json"])
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success(), "{report:#}");
    assert_eq!(report["kills"], 1, "{report:#}");
    assert_eq!(report["lost"], 0, "{report:#}");
    let queue = |name: &str| report["queue"][name].as_u64().unwrap();
    assert!(queue("sent") > 0 && queue("retries") > 0, "{report:#}");
    assert_eq!(
        queue("sent") + queue("dead_letters"),
        queue("messages"),
        "{report:#}"
    );
}

fn is_under_way(line: &str) -> bool {
    line.contains(" acknowledged ") && !line.contains(" 0 ack")
}

/// The answer of the map at `addr` to a request of its own page.
fn ask(addr: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    let head = format!("{request}\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn the_map_finds_a_free_port_and_kills_one_node_at_a_time_for_its_own_page_only() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let wanted = other.local_addr().unwrap().to_string();
    let mut demo = launcher::floe()
        .args(["demo", "--couriers", "50", "--map", &wanted, "-o", "json"])
        .process_group(0)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let progress = BufReader::new(demo.stderr.take().unwrap());
    let mut progress = progress.lines().map_while(Result::ok);
    let addr = progress.find_map(|line| Some(line.strip_prefix("map  http://")?.to_owned()));
    let addr = addr.unwrap();
    assert_ne!(addr, wanted);
    assert!(ask(&addr, "GET / HTTP/1.1").contains("Helsinki Eats"));
    let kill = |node: u32, more: &str| {
        let json = "Content-Type: application/json";
        let request = format!("POST /api/nodes/{node}/kill HTTP/1.1\r\n{json}{more}");
        let answer = ask(&addr, &request);
        answer.split(' ').nth(1).unwrap().to_owned()
    };
    assert_eq!(kill(2, "\r\nOrigin: http://127.0.0.1:1"), "403");
    assert_eq!(kill(9, ""), "404");
    eventually_blocking("all nodes serve", || kill(2, "") == "200");
    assert_eq!(kill(1, ""), "409", "two of three are needed");
    assert!(progress.any(|line| is_under_way(&line)));
    signal::send("INT", &format!("-{}", demo.id()));
    let rest: Vec<String> = progress.collect();
    let output = demo.wait_with_output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["verdict"], "pass", "{report:#} {rest:#?}");
    assert_eq!(report["kills"], 1, "{report:#}");
}

#[test]
fn a_demo_whose_nodes_cannot_start_says_why_at_once() {
    let Some(mount) = Mount::tmpfs("100m") else {
        return floe_testkit::skip("mounting needs root");
    };
    let began = Instant::now();
    let output = launcher::floe()
        .args(["demo", FREE_MAP, "--seconds", "5"])
        .env("TMPDIR", mount.path())
        .output()
        .unwrap();
    // Whichever of them was first.
    let words = [" of the demo exited: the disk of", "TMPDIR=DIR"];
    refused(&output, 1, &words);
    assert!(began.elapsed() < START_LIMIT);
}
