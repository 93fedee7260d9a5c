//! TLS as a user sets it up: certificates by `floe cert`, clients, and a running cluster that changes over.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Output;
use std::time::{Duration, Instant};

use floe_env::{ReservedPort, lift_open_files_limit};
use floe_testkit::eventually;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::ledger::{Workload, connect};
use crate::process::{Node, floe, refused, stdout};

/// A request for the versions of Kafka's APIs, as a client without TLS begins.
const API_VERSIONS: &[u8] = &[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];

pub(crate) fn cert(dir: &Path, arguments: &[&str]) -> Output {
    let output = floe(
        "",
        &[&["cert"], arguments, &["--dir", dir.to_str().unwrap()]].concat(),
        b"",
    );
    assert!(output.status.success(), "{output:?}");
    output
}

/// What `floe cert node` prints, as settings of a command line.
pub(crate) fn settings(printed: &Output) -> Vec<String> {
    let text = stdout(printed);
    let lines = text.lines().filter_map(|line| line.split_once(" = "));
    lines
        .map(|(key, value)| format!("tls.{key}={}", value.trim_matches('"')))
        .collect()
}

pub(crate) fn ca(dir: &Path) -> String {
    dir.join("ca.pem").to_str().unwrap().to_owned()
}

#[test]
#[expect(clippy::too_many_lines, reason = "one fault after another")]
fn floe_writes_and_reads_over_tls_and_says_what_is_wrong_with_a_certificate() {
    let (certs, others, home) = (
        TempDir::new().unwrap(),
        TempDir::new().unwrap(),
        TempDir::new().unwrap(),
    );
    cert(certs.path(), &["ca"]);
    cert(others.path(), &["ca"]);
    let secret = fs::metadata(certs.path().join("ca.key")).unwrap();
    assert_eq!(secret.permissions().mode() & 0o777, 0o600);
    let mut set = settings(&cert(certs.path(), &["node"]));
    set.push("tls.client=required".to_owned());
    let node = Node::start_set(home.path(), &set);
    let (trusted, foreign) = (ca(certs.path()), ca(others.path()));

    let over = |arguments: &[&str], input: &[u8]| {
        node.floe(&[arguments, &["--ca", &trusted]].concat(), input)
    };
    assert!(over(&["topic", "create", "t"], b"").status.success());
    assert!(over(&["produce", "t"], b"secret\n").status.success());
    let read = over(&["consume", "t", "--until-end"], b"");
    assert_eq!(stdout(&read), "secret\n");

    // Half of a handshake, or nothing, from a thousand others at a time holds nobody up.
    lift_open_files_limit().unwrap();
    let idle_sockets: Vec<_> = (0..1_000)
        .map(|place| {
            let mut idle_socket = TcpStream::connect(node.client_addr()).unwrap();
            let begun: &[u8] = if place % 2 == 0 {
                &[0x16, 3, 1, 2]
            } else {
                b""
            };
            idle_socket.write_all(begun).unwrap();
            idle_socket
        })
        .collect();
    let begun = Instant::now();
    assert!(over(&["topic", "list"], b"").status.success());
    // Each of them is waited for longer than that.
    assert!(
        begun.elapsed() < Duration::from_secs(4),
        "{:?}",
        begun.elapsed()
    );
    drop(idle_sockets);

    refused(
        &node.floe(&["topic", "list"], b""),
        1,
        &["requires TLS", "--ca FILE"],
    );
    let output = node.floe(&["topic", "list", "--ca", &foreign], b"");
    refused(
        &output,
        1,
        &["not signed by a trusted certificate authority", "--ca FILE"],
    );
    let output = node.floe(&["topic", "list", "--ca", "nowhere.pem"], b"");
    refused(&output, 2, &["nowhere.pem", "--ca FILE"]);
    drop(node);

    let port = ReservedPort::any().unwrap();
    set.push(format!("listeners.client=127.0.0.2:{}", port.addr().port()));
    let checked = [&["serve", "--check"], &flags(&set)[..]].concat();
    let output = floe("", &checked, b"");
    refused(
        &output,
        0,
        &["not for 127.0.0.2", "the configuration is valid"],
    );
    let node = Node::start_set(home.path(), &set);
    let output = node.floe(&["topic", "list", "--ca", &trusted], b"");
    refused(
        &output,
        1,
        &[
            "its certificate is for",
            "localhost",
            "not for 127.0.0.2",
            "--server NAME",
        ],
    );
    drop(node);

    set.push("tls.client=off".to_owned());
    let node = Node::start_set(home.path(), &set);
    let output = node.floe(&["topic", "list", "--ca", &trusted], b"");
    refused(&output, 1, &["tls.client", "--ca"]);
}

pub(crate) fn flags(set: &[String]) -> Vec<&str> {
    set.iter().flat_map(|pair| ["--set", pair]).collect()
}

fn log_of(cluster: &Cluster, node: u32) -> String {
    fs::read_to_string(cluster.home(node).join("log")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_changes_over_to_tls_while_people_write_and_read() {
    let certs = TempDir::new().unwrap();
    let mut cluster = Cluster::up(3);
    let client = connect(&cluster.servers()).await;
    let topic = client.admin().create_topic("ledger").partitions(6);
    topic.send().await.unwrap();
    let workload = Workload::start(&cluster.servers(), "ledger", 4).await;
    workload.progress(300).await;

    cert(certs.path(), &["ca"]);
    let config = cluster.home(1).join("node.toml");
    let for_all = [
        "node",
        "--id",
        "1,2,3",
        "--config",
        config.to_str().unwrap(),
    ];
    let mut set = settings(&cert(certs.path(), &for_all));
    for more in [None, Some("tls.peer=required"), Some("tls.kafka=required")] {
        set.extend(more.map(str::to_owned));
        cluster.set(&set);
        for node in cluster.nodes() {
            cluster.stop(node);
            workload.progress(100).await;
            cluster.start(node);
            workload.progress(100).await;
        }
    }

    // The console asks like any client.
    let mut browser = TcpStream::connect(cluster.http_addr(1)).unwrap();
    let host = cluster.http_addr(1);
    write!(
        browser,
        "GET /api/v1/cluster HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    browser.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    // A client that does not know would take whatever it got for the length of an answer.
    let mut plain = TcpStream::connect(cluster.kafka_addr(1)).unwrap();
    plain.write_all(API_VERSIONS).unwrap();
    let mut answer = Vec::new();
    drop(plain.read_to_end(&mut answer));
    assert_eq!(answer, b"");
    eventually("the hint in the log", async || {
        log_of(&cluster, 1).contains("security.protocol")
    })
    .await;

    // Renewed while it runs.
    cert(certs.path(), &for_all);
    eventually("the new certificate", async || {
        log_of(&cluster, 2).contains("loaded a new certificate")
    })
    .await;
    cluster.kill(3);
    cluster.start(3);
    workload.progress(300).await;
    workload.verify().await;
    for node in cluster.nodes() {
        assert!(!log_of(&cluster, node).contains("PRIVATE KEY"));
    }
}

#[test]
fn doctor_reports_a_node_that_cannot_use_its_peer_certificate() {
    let [certs, home] = [(); 2].map(|()| TempDir::new().unwrap());
    cert(certs.path(), &["ca"]);
    let of_other_node = settings(&cert(certs.path(), &["node", "--id", "2"]));
    let node = Node::start_set(home.path(), &of_other_node);
    node.until_ready();

    let findings = stdout(&node.floe(&["doctor", "-o", "json"], b""));
    assert!(findings.contains("\"peer_unencrypted\""), "{findings}");
}
