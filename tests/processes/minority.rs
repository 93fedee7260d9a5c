//! What is left of a cluster without a majority says so, everywhere and soon.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::{refused, stdout};

/// From the death of the others until the survivor has noticed.
const NOTICE_LIMIT: Duration = Duration::from_secs(10);

/// The whole answer of a node to a GET.
pub(crate) fn get(addr: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_survivor_without_a_majority_says_so() {
    let cluster = Cluster::up_for_failover(3);
    let prepare: [&[&str]; 2] = [
        &["topic", "create", "t", "--partitions", "3"],
        &["group", "seek", "g", "--topic", "t", "--to", "start"],
    ];
    for command in prepare {
        let output = cluster.floe(command);
        assert!(output.status.success(), "{output:?}");
    }
    cluster.kill(1);
    cluster.kill(2);
    let survivor = cluster.http_addr(3);

    let killed = Instant::now();
    let reasons = [
        r#"{"reason":"no_controller","voters":3,"voters_alive":1}"#,
        r#"{"partitions":3,"reason":"without_leaders"}"#,
    ];
    let mut ready = get(&survivor, "/readyz");
    while !reasons.iter().all(|reason| ready.contains(reason)) {
        assert!(killed.elapsed() < NOTICE_LIMIT, "{ready}");
        std::thread::sleep(Duration::from_millis(50));
        ready = get(&survivor, "/readyz");
    }
    assert!(ready.contains(" 503 "), "{ready}");
    let metrics = get(&survivor, "/metrics");
    for name in ["without_leader", "under_replicated"] {
        let line = format!("\nfloe_partitions_{name} 3\n");
        assert!(metrics.contains(&line), "{name}: {metrics}");
    }

    let status = cluster.floe(&["cluster", "status", "-o", "json"]);
    let status: Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(status["controller"], Value::Null);
    assert_eq!(status["without_leader"], 3);
    let groups = cluster.floe(&["group", "list"]);
    refused(&groups, 4, &["8 of 8 coordinators", "floe cluster status"]);
    assert_eq!(stdout(&groups), "");

    let produced = loop {
        let began = Instant::now();
        let produced = cluster.floe(&["produce", "t", "--delivery-timeout", "2s"]);
        assert!(began.elapsed() < Duration::from_secs(8));
        // A busy node may have no time left to say why.
        let says_why = String::from_utf8_lossy(&produced.stderr).contains("controller");
        if says_why || killed.elapsed() > Duration::from_secs(60) {
            break produced;
        }
    };
    refused(
        &produced,
        4,
        &["producer id", "controller", "--delivery-timeout"],
    );

    let elected = cluster.floe(&["cluster", "elect"]);
    refused(
        &elected,
        4,
        &["no leader was transferred", "without a leader: 3"],
    );
    let made = cluster.floe(&["topic", "create", "u", "--timeout", "2s"]);
    refused(&made, 5, &["outcome unknown", "floe cluster status"]);

    cluster.start(1);
    // The node serves before every group has its coordinator again.
    let started = Instant::now();
    let groups = loop {
        let groups = cluster.floe(&["group", "list"]);
        if groups.status.success() {
            break groups;
        }
        assert!(started.elapsed() < Duration::from_secs(30), "{groups:?}");
    };
    assert!(stdout(&groups).contains("g "));
}
