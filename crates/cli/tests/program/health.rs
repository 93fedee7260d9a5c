//! What real nodes say of their health: `floe doctor`, `floe cluster status`, `/readyz`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Output, Stdio};
use std::time::Duration;

use floe_env::ReservedPort;
use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::isolation;

/// Small storage, several worker threads, and Raft timeouts that a busy machine meets.
const SETTINGS: [&str; 6] = [
    "storage.journal_size=64 MiB",
    "storage.journal_segment_size=16 MiB",
    "storage.disk_reserve=0 B",
    "node.threads=4",
    "raft.suspect_after=5s",
    "raft.fence_after=6s",
];

/// A `floe serve` that ends with the test.
struct Node {
    process: Child,
    /// Where it listens, as it says at its start.
    started: Value,
    _dir: TempDir,
}

impl Node {
    /// Starts a node that may have `files_max` files open.
    fn start(files_max: u32, set: &[&str]) -> Self {
        let dir = TempDir::new().unwrap();
        let shell = format!("ulimit -n {files_max} && exec \"$@\"");
        let mut command = isolation::command("sh");
        command.args(["-c", &shell, "sh", env!("CARGO_BIN_EXE_floe"), "serve"]);
        command.arg("--data-dir").arg(dir.path().join("data"));
        let free =
            ["client", "kafka", "http", "peer"].map(|key| format!("listeners.{key}=127.0.0.1:0"));
        let free = free.iter().map(String::as_str);
        for pair in free.chain(SETTINGS).chain(set.iter().copied()) {
            command.args(["--set", pair]);
        }
        let mut process = command
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let started = lines.find_map(|line| {
            let line: Value = serde_json::from_str(&line.unwrap()).ok()?;
            (line["message"] == "node started").then_some(line)
        });
        // Somebody has to read on, or the node would wait for it.
        std::thread::spawn(move || lines.for_each(drop));
        Self {
            process,
            started: started.expect("the node starts"),
            _dir: dir,
        }
    }

    fn addr(&self, listener: &str) -> &str {
        self.started[listener].as_str().unwrap()
    }

    /// The status line and the rest of a GET, if there is an answer.
    fn get(&self, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(self.addr("http"))?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }

    fn ready(&self) {
        eventually_blocking("the node is ready", || {
            self.get("/readyz")
                .is_ok_and(|answer| answer.contains(" 200 "))
        });
    }

    fn floe(&self, args: &[&str]) -> Output {
        let mut command = isolation::command(env!("CARGO_BIN_EXE_floe"));
        command.args(args).args(["--server", self.addr("client")]);
        command.output().unwrap()
    }

    fn json(&self, args: &[&str]) -> Value {
        let output = self.floe(&[args, &["-o", "json"]].concat());
        serde_json::from_slice(&output.stdout).expect("one JSON document")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[test]
fn clients_that_use_up_the_open_files_leave_some_for_health_checks() {
    let node = Node::start(256, &[]);
    node.ready();
    // ApiVersions 0 without a client id: who has asked something may be idle for long.
    let request = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut idle = Vec::new();
    for _ in 0..300 {
        let mut client = TcpStream::connect(node.addr("kafka")).unwrap();
        client.write_all(&request).unwrap();
        idle.push(client);
    }
    for _ in 0..20 {
        let answer = node.get("/readyz").unwrap();
        assert!(answer.contains(" 200 "), "{answer}");
    }
    drop(idle);
    // Who comes when they are gone is served.
    eventually_blocking("a client is served", || {
        node.floe(&["cluster", "nodes"]).status.success()
    });
}

#[test]
fn a_node_that_is_full_of_clients_opens_files_and_answers_the_doctor() {
    // The setting cannot give clients the reserved descriptors.
    let node = Node::start(512, &["limits.connections=1000"]);
    node.ready();
    let api_versions = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let connect = || {
        let mut client = TcpStream::connect(node.addr("kafka")).unwrap();
        client.write_all(&api_versions).ok()?;
        client.read_exact(&mut [0; 4]).ok().map(|()| client)
    };
    let clients: Vec<_> = std::iter::from_fn(connect).collect();
    assert!((270..=280).contains(&clients.len()), "{}", clients.len());
    let metrics = node.get("/metrics").unwrap();
    assert!(metrics.contains("floe_kafka_connections_refused_total 1\n"));
    assert!(metrics.contains("floe_budget_limit{kind=\"client_descriptors\"} 280\n"));
    let made = node.floe(&["topic", "create", "orders", "--partitions", "20"]);
    assert!(made.status.success(), "{made:?}");
    eventually_blocking("the doctor names the limit", || {
        String::from_utf8_lossy(&node.floe(&["doctor"]).stdout).contains("LimitNOFILE")
    });
}

#[test]
fn the_doctor_names_a_partition_without_a_leader_and_the_node_to_start() {
    let ports = [(); 2].map(|()| ReservedPort::any().unwrap());
    let peers = ports.each_ref().map(|port| port.addr().to_string());
    let seeds = format!("cluster.seeds=1@{},2@{}", peers[0], peers[1]);
    let start = |id: usize| {
        let (id, peer) = (
            format!("node.id={id}"),
            format!("listeners.peer={}", peers[id - 1]),
        );
        Node::start(1024, &[&id, &peer, &seeds])
    };
    let (first, second) = (start(1), start(2));
    first.ready();
    second.ready();
    let made = first.floe(&["topic", "create", "orders", "--replication", "2"]);
    assert!(made.status.success(), "{made:?}");
    // Two nodes have one vote on metadata between them: a warning.
    let mut said = String::new();
    eventually_blocking("every group has its leader", || {
        let well = first.floe(&["doctor"]);
        said = String::from_utf8(well.stdout).unwrap();
        well.status.code() == Some(0)
    });
    assert!(
        said.contains("warning  the metadata quorum consists only of node"),
        "{said}"
    );
    assert_eq!(first.json(&["cluster", "status"])["healthy"], true);

    let voter = first.json(&["cluster", "status"])["controller"].as_u64();
    let (survivor, dead, dead_id) = match voter {
        Some(1) => (&first, second, 2),
        _ => (&second, first, 1),
    };
    drop(dead);
    let mut diagnosis = Value::Null;
    eventually_blocking("the partition is found without a leader", || {
        diagnosis = survivor.json(&["doctor"]);
        diagnosis["findings"][0]["finding"] == "without_leader"
    });
    let worst = &diagnosis["findings"][0];
    assert_eq!(worst["severity"], "error", "{diagnosis}");
    let what = worst["what"].as_str().unwrap();
    assert!(what.contains("orders-0"), "{what}");
    assert!(what.contains(&format!("node {dead_id} has 1 of")), "{what}");
    assert!(
        worst["command"].as_str().unwrap().contains("--server"),
        "{worst}"
    );
    assert_eq!(survivor.floe(&["doctor"]).status.code(), Some(1));
    let status = survivor.json(&["cluster", "status"]);
    assert_eq!(status["healthy"], false);
    assert!(status["errors"].as_u64() >= Some(1), "{status}");
}

#[test]
fn the_doctor_names_a_console_where_everybody_can_change_things() {
    // Where browsers would be sent, which none is here.
    let wide = [
        "listeners.http=0.0.0.0:0",
        "listeners.http_advertised=127.0.0.1:1",
    ];
    let exposed = Node::start(1024, &[wide.as_slice(), &["http.changes=true"]].concat());
    exposed.ready();
    let names = |node: &Node| {
        let diagnosis = node.json(&["doctor"]);
        let findings = diagnosis["findings"].to_string();
        findings.contains("console_exposed")
    };
    assert!(names(&exposed));
    let shown_only = Node::start(1024, &wide);
    shown_only.ready();
    assert!(!names(&shown_only));
}

#[test]
fn readiness_doctor_and_status_name_the_seed_that_a_new_cluster_waits_for() {
    let ports = [ReservedPort::any().unwrap(), ReservedPort::any().unwrap()];
    let [own, missing] = ports.each_ref().map(|port| port.addr().to_string());
    let seeds = format!("cluster.seeds=1@{own},2@{missing}");
    let node = Node::start(
        1024,
        &["node.id=1", &format!("listeners.peer={own}"), &seeds],
    );
    eventually_blocking("readiness names the seed", || {
        let answer = node.get("/readyz").unwrap_or_default();
        answer.contains("waiting_for_seed") && answer.contains(&missing)
    });
    let doctor = node.floe(&["doctor"]);
    let said = String::from_utf8_lossy(&doctor.stdout);
    assert!(
        said.contains(&format!("waiting for seed 2 at {missing}")),
        "{doctor:?}"
    );
    assert_eq!(doctor.status.code(), Some(1));
    eventually_blocking("the error of the status names the seed", || {
        let status = node.floe(&["cluster", "status", "--timeout", "1s"]);
        assert_eq!(status.status.code(), Some(4), "{status:?}");
        let said = String::from_utf8_lossy(&status.stderr);
        let mut errors = said.lines().filter(|line| line.starts_with("error: "));
        errors.any(|line| line.contains(&format!("seed 2 at {missing}")))
    });
}

#[test]
fn a_node_that_cannot_be_checked_makes_neither_the_doctor_nor_the_status_report_health() {
    // The node works, but nobody listens at the address that it advertises.
    let nowhere = ReservedPort::any().unwrap();
    let node = Node::start(
        1024,
        &[&format!("listeners.client_advertised={}", nowhere.addr())],
    );
    node.ready();
    eventually_blocking("the doctor reports an unknown state", || {
        node.floe(&["doctor"]).status.code() == Some(5)
    });
    let status = node.json(&["cluster", "status"]);
    assert_eq!(status["healthy"], false, "{status}");
    assert_eq!(status["unknown"][0]["reason"], "no_answer", "{status}");
}

#[test]
fn the_doctor_gives_no_verdict_that_depends_on_a_node_without_a_rack() {
    let ports = [(); 3].map(|()| ReservedPort::any().unwrap());
    let [first, second, third] = ports.each_ref().map(|port| port.addr().to_string());
    let seeds = format!("cluster.seeds=1@{first},2@{second},3@{third}");
    let listeners = [first, second, third].map(|peer| format!("listeners.peer={peer}"));
    let in_rack = Node::start(1024, &["node.id=1", &listeners[0], &seeds, "node.rack=a"]);
    let without = Node::start(1024, &["node.id=2", &listeners[1], &seeds]);
    let elsewhere = Node::start(1024, &["node.id=3", &listeners[2], &seeds, "node.rack=b"]);
    for node in [&in_rack, &without, &elsewhere] {
        node.ready();
    }

    eventually_blocking(
        "the warning, with the exit code of a healthy cluster",
        || {
            let doctor = in_rack.floe(&["doctor"]);
            let said = String::from_utf8_lossy(&doctor.stdout);
            doctor.status.success()
                && said.contains("warning  node 2 has no rack")
                && said.contains("the effect of losing rack 'a' is unknown")
        },
    );
    eventually_blocking("the same verdict in JSON", || {
        let report = in_rack.json(&["doctor"]);
        report["racks"][0]["known"] == false && report["racks"][0]["may_fail"] == false
    });

    drop(without);
    eventually_blocking("a verdict that holds wherever that node is", || {
        let rack = &in_rack.json(&["doctor"])["racks"][0];
        rack["known"] == true && rack["may_fail"] == false
    });
}

#[test]
fn the_doctor_and_the_dry_run_say_until_when_a_rollback_is_possible() {
    let node = Node::start(1024, &["cluster.upgrade=manual"]);
    node.ready();
    let says_so = |args: &[&str]| {
        let output = node.floe(args);
        let said = String::from_utf8_lossy(&output.stdout);
        output.status.success() && said.contains("a rollback is possible until you run")
    };
    eventually_blocking("the doctor's note", || says_so(&["doctor"]));
    eventually_blocking("the dry run's note", || {
        says_so(&["cluster", "upgrade", "--dry-run"])
    });

    let upgraded = node.floe(&["cluster", "upgrade"]);
    assert!(upgraded.status.success(), "{upgraded:?}");
    eventually_blocking("the end", || {
        node.json(&["doctor"])["rollback"]["end"] == "passed"
    });
    assert!(!says_so(&["doctor"]));
}
