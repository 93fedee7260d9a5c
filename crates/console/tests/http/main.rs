//! The pages of a real node over a real socket.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access_changes;
mod advice;
mod api;
mod changes;
mod closed;
mod guards;
mod latest;
mod latest_access;
mod latest_corners;
mod latest_outages;
mod many_users;
mod nodes;
mod queue_changes;
mod queues;
mod records;
mod schema_changes;
mod security;
mod tokens;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use floe_broker::api::NodeSetting;
use floe_broker::{Node, NodeConfig};
use floe_client::{Client, Record};
use floe_console::{Console, ConsoleOptions};
use floe_env::{Env, Stream};
use floe_model::NodeId;
use floe_test_cluster::Cluster;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const LIMIT: Duration = Duration::from_secs(20);

struct TestServer {
    env: Env,
    node: Node,
    console: Console,
    _cluster: Cluster,
}

async fn serve() -> TestServer {
    serve_with(true, true).await
}

async fn serve_with(records: bool, changes: bool) -> TestServer {
    serve_in(Env::real().unwrap(), records, changes).await
}

async fn serve_in(env: Env, records: bool, changes: bool) -> TestServer {
    serve_tuned(env, records, changes, &|_| {}).await
}

async fn serve_tuned(
    env: Env,
    records: bool,
    changes: bool,
    tune: &(dyn Fn(&mut NodeConfig) + Sync),
) -> TestServer {
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 1, |_| {});
    let mut config = cluster.config(NodeId(1));
    config.journal.journal_bytes = 8 << 20;
    config.journal.journal_segment_bytes = 2 << 20;
    config.settings = vec![NodeSetting {
        name: "node.id".to_owned(),
        value: "1".to_owned(),
        is_default: true,
        source: "default".to_owned(),
        description: "The id.".to_owned(),
    }];
    tune(&mut config);
    cluster.start_node_in(config, env.clone()).await;
    let node = cluster.take_node(NodeId(1));
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let options = ConsoleOptions {
        external_registry: None,
        client_addr: node.client_addr().to_string(),
        records,
        changes,
        hosts: vec!["floe.example".to_owned()],
    };
    let console = Console::start(listener, node.broker(), options, &env);
    TestServer {
        env,
        node,
        console,
        _cluster: cluster,
    }
}

impl TestServer {
    async fn connect(&self) -> Stream {
        connect(&self.env, self.console.local_addr()).await
    }

    /// Status line and body of one request.
    async fn request(&self, method: &str, path: &str) -> (String, String) {
        let mut stream = self.connect().await;
        let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        answer(&mut stream).await
    }

    /// A request of a program to the API: status and document.
    async fn ask(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let headers = "Content-Type: application/json";
        let (status, text) = self.send(method, path, headers, body).await;
        let value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("no JSON: {text}"));
        (status, value)
    }

    /// The document at a path that must be there.
    async fn get(&self, path: &str) -> Value {
        let (status, value) = self.ask("GET", path, "").await;
        assert_eq!(status, 200, "{path}: {value}");
        value
    }

    async fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, String) {
        let mut stream = self.connect().await;
        let host = match headers.contains("Host:") {
            true => String::new(),
            false => format!("Host: {}\r\n", self.console.local_addr()),
        };
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{host}{headers}\r\nContent-Length: {length}\r\n\
             Connection: close\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let (status, body) = answer(&mut stream).await;
        (status.split(' ').nth(1).unwrap().parse().unwrap(), body)
    }

    async fn client(&self) -> Client {
        Client::connect(&self.node.client_addr().to_string())
            .await
            .unwrap()
    }

    async fn become_ready(&self) {
        let is_ready = async || self.request("GET", "/readyz").await.0.contains("200");
        floe_testkit::eventually("a ready node", is_ready).await;
    }

    /// A family without a value is not shown.
    async fn use_every_metric(&self) {
        let client = Client::connect(&self.node.client_addr().to_string())
            .await
            .unwrap();
        client.admin().create_topic("orders").send().await.unwrap();
        let producer = client.producer("orders").build().await.unwrap();
        producer.send(Record::new("espresso")).await.unwrap();
    }

    async fn stop(self) {
        self.console.shutdown().await;
        self.node.shutdown(LIMIT).await.unwrap();
    }
}

async fn connect(env: &Env, addr: SocketAddr) -> Stream {
    env.net.connect(&addr.to_string()).await.unwrap().stream
}

async fn answer(stream: &mut Stream) -> (String, String) {
    let mut text = String::new();
    let reading = stream.read_to_string(&mut text);
    tokio::time::timeout(LIMIT, reading).await.unwrap().unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_says_that_it_lives_and_that_it_is_ready() {
    let served = serve().await;
    served.become_ready().await;
    let (status, body) = served.request("GET", "/livez").await;
    assert_eq!(
        (status.as_str(), body.as_str()),
        ("HTTP/1.1 200 OK", r#"{"alive":true}"#)
    );
    let (_, body) = served.request("GET", "/readyz").await;
    assert_eq!(body, r#"{"ready":true,"reasons":[]}"#);
    let (status, body) = served.request("GET", "/nowhere").await;
    assert!(status.contains("421"), "{status} {body}");
    let (status, body) = served.send("GET", "/nowhere", "Accept: */*", "").await;
    assert!(
        status == 404 && body.contains("/metrics"),
        "{status} {body}"
    );
    let (status, _) = served.request("POST", "/livez").await;
    assert!(status.contains("405"), "{status}");
    let (status, body) = served.request("HEAD", "/metrics").await;
    assert!(status.contains("200") && body.is_empty(), "{status} {body}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_says_whether_it_may_stop_and_takes_its_turn_only_when_told_to() {
    let served = serve().await;
    served.become_ready().await;
    for method in ["GET", "POST"] {
        let (status, body) = served.request(method, "/stopz").await;
        assert!(status.contains("200"), "{method}: {status} {body}");
        assert_eq!(body, r#"{"may_stop":true}"#);
    }
    let (status, _) = served.request("DELETE", "/stopz").await;
    assert!(status.contains("405"), "{status}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_of_the_metrics_are_pinned() {
    let served = serve().await;
    served.become_ready().await;
    served.use_every_metric().await;
    floe_test_cluster::trust_expired_ca(&served.node.broker());
    let (_, text) = served.request("GET", "/metrics").await;
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let mut names: BTreeSet<_> = types.collect();
    // Shown only once a request has failed.
    names.insert("floe_request_errors counter");
    let golden: BTreeSet<_> = include_str!("metrics.txt").lines().collect();
    assert_eq!(
        names, golden,
        "dashboards use these names: only add, and add to metrics.txt"
    );
    let histograms = names
        .iter()
        .filter_map(|name| name.strip_suffix(" histogram"));
    for name in histograms {
        let lines = |start: String| text.lines().filter(move |line| line.starts_with(&start));
        let endless = lines(format!("{name}_bucket")).filter(|line| line.contains(r#"le="+Inf""#));
        let series = lines(format!("{name}_count")).count();
        assert_eq!(endless.count(), series, "Prometheus refuses {name}");
    }
    let version = env!("CARGO_PKG_VERSION");
    let build = format!("floe_build_info{{version=\"{version}\",commit=\"unknown\"}} 1");
    assert!(text.lines().any(|line| line == build), "{build}");
    assert!(text.ends_with("# EOF\n"), "OpenMetrics ends so");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_cannot_use_up_the_server() {
    let served = serve().await;
    let mut idle = Vec::new();
    for _ in 0..256 {
        idle.push(served.connect().await);
    }
    let mut late = served.connect().await;
    late.write_all(b"GET /livez HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    // One of the idle ones goes, and the late one is served.
    idle.pop();
    let (status, _) = answer(&mut late).await;
    assert!(status.contains("200"), "{status}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_head_above_the_limit_ends_its_connection_only() {
    let served = serve().await;
    let mut stream = served.connect().await;
    let head = format!("GET / HTTP/1.1\r\nX: {}\r\n", "x".repeat(64 << 10));
    // The server may close before it has read everything.
    drop(stream.write_all(head.as_bytes()).await);
    let mut text = Vec::new();
    drop(
        tokio::time::timeout(LIMIT, stream.read_to_end(&mut text))
            .await
            .unwrap(),
    );
    assert!(!text.starts_with(b"HTTP/1.1 200"));
    let (status, _) = served.request("GET", "/livez").await;
    assert!(status.contains("200"), "{status}");
    served.stop().await;
}
