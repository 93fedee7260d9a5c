//! `floe dev` as a test fixture: free ports, addresses as JSON, and an address that arrives after the start.

use std::fs;
use std::io::{BufRead as _, BufReader, Read};
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::launcher;
use crate::ports::PortBlock;
use crate::process::{floe, refused, stdout};

/// A process that is killed when this value is dropped.
struct Dev(Child);

impl Dev {
    fn start(dir: &Path, arguments: &[&str]) -> Self {
        let mut command = launcher::floe();
        command
            .args(["dev", "-o", "json", "--dir"])
            .arg(dir)
            .args(arguments);
        Self(
            command
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }

    fn addresses(&mut self) -> Value {
        serde_json::from_str(&first_line(self.0.stdout.take())).unwrap()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn first_line(pipe: Option<impl Read>) -> String {
    BufReader::new(pipe.unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap()
}

#[test]
fn clusters_on_free_ports_run_side_by_side_and_keep_their_data() {
    let home = TempDir::new().unwrap();
    for round in 1..=2 {
        let start = |nodes| {
            (
                nodes,
                Dev::start(
                    &home.path().join(nodes),
                    &["--free-ports", "--nodes", nodes],
                ),
            )
        };
        for (nodes, mut dev) in ["1", "3"].map(start) {
            let addresses = dev.addresses();
            let brokers = addresses["kafka"].as_str().unwrap().split(',');
            assert_eq!(brokers.count().to_string(), nodes);
            let server = addresses["server"].as_str().unwrap();
            refused(&floe(server, &["produce", "t"], nodes.as_bytes()), 0, &[]);
            let read = floe(server, &["consume", "t", "--until-end"], b"");
            assert_eq!(stdout(&read), format!("{nodes}\n").repeat(round));

            // The file of the small cluster must not take the large one's replicas.
            let applied = floe(
                server,
                &["apply", "-"],
                b"[[topic]]\nname = 't'\nreplication = 1",
            );
            refused(&applied, if nodes == "1" { 0 } else { 2 }, &[]);
        }
    }
    let larger = home.path().join("3");
    let fewer = [
        "dev",
        "--free-ports",
        "--nodes",
        "1",
        "--dir",
        larger.to_str().unwrap(),
    ];
    refused(&floe("", &fewer, b""), 2, &["larger than --nodes 1"]);
    let smaller = home.path().join("1");
    let more = ["dev", "--free-ports", "--dir", smaller.to_str().unwrap()];
    refused(&floe("", &more, b""), 2, &["smaller", "pass --nodes 1"]);
}

#[test]
fn the_advertised_address_can_arrive_after_the_start() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("address");
    let ports = PortBlock::reserve(1);
    let port = ports.base().to_string();
    let arguments = [
        "dev",
        "--base-port",
        &port,
        "--kafka-advertised-file",
        file.to_str().unwrap(),
        "--nodes",
        "1",
    ];
    refused(&floe("", &arguments[..5], b""), 2, &["requires --nodes 1"]);
    fs::write(&file, "PLAINTEXT://localhost:32768\n").unwrap();
    refused(
        &floe("", &arguments, b""),
        2,
        &["must contain one HOST:PORT"],
    );

    fs::write(&file, "localhost:32").unwrap();
    let mut dev = Dev::start(home.path(), &arguments[1..]);
    assert!(first_line(dev.0.stderr.take()).starts_with("waiting"));
    fs::write(&file, "localhost:32768\r\n").unwrap();
    let addresses = dev.addresses();
    assert_eq!(addresses["kafka"], "localhost:32768");
    let nodes = floe(
        addresses["server"].as_str().unwrap(),
        &["cluster", "nodes", "-o", "json"],
        b"",
    );
    assert!(stdout(&nodes).contains("localhost:32768"), "{nodes:?}");
}

#[test]
fn a_file_and_settings_are_in_effect_once_the_addresses_are_printed() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("shop.toml");
    let replicated = "replication = 3\nmin.insync.replicas = 2";
    fs::write(
        &file,
        crate::apply::SHOP.replace("partitions = 2", replicated),
    )
    .unwrap();

    let arguments = [
        file.to_str().unwrap(),
        "--free-ports",
        "--nodes=2",
        "--set=topics.auto_create=false",
    ];
    let mut dev = Dev::start(&home.path().join("data"), &arguments);
    let addresses = dev.addresses();
    let server = addresses["server"].as_str().unwrap();

    let export = stdout(&floe(server, &["export"], b""));
    for part in [
        "shop.orders",
        "[[queue]]",
        "[[schema]]",
        "[[acl]]",
        "[[quota]]",
    ] {
        assert!(export.contains(part), "{export}");
    }

    let local = format!("--local={}", addresses["local"].as_str().unwrap());
    let acl = b"[[acl]]\nallow = 'ann'\nproducer = true\ntopic = 't'";
    refused(&floe("", &["apply", "-", &local], acl), 0, &[]);

    // One of these nodes is not the queue's coordinator.
    for node in ["data/node-1", "data/node-2"] {
        let local = format!("--local={}", home.path().join(node).display());
        refused(&floe("", &["export", "--only=queues", &local], b""), 0, &[]);
    }

    refused(&floe(server, &["produce", "absent"], b"a"), 3, &[]);
    refused(
        &floe("", &["dev", "--free-ports", "--set=node.id=7"], b""),
        2,
        &["chooses node.id"],
    );
}
