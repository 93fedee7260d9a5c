//! A server with a clock that tests can move, and an HTTP client that sends any bytes.

use std::sync::Arc;

use floe_client::Client;
use floe_env::{Env, ReservedPort, SimClock};
use floe_test_cluster::{Cluster, PATIENCE};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::{AppServer, Config, Grant, Permission, SigningKey, sign_token};

pub(super) const ALL: &[Permission] = &[Permission::Read, Permission::Write, Permission::Delete];
pub(super) const LIFETIME_MS: i64 = 600_000;

pub(super) struct Fixture {
    pub(super) server: AppServer,
    pub(super) key: SigningKey,
    pub(super) clock: Arc<SimClock>,
}

/// A cluster with the indexed topics `t` and `u`. The second is compacted, and takes only small records.
pub(super) async fn cluster(nodes: u32) -> (Cluster, Client) {
    let cluster = Cluster::start(nodes).await;
    let seeds: Vec<_> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.client_addr(id))
        .collect();
    let client = Box::pin(Client::connect(&seeds.join(","))).await.unwrap();

    let indexed = |name: &str| {
        client
            .admin()
            .create_topic(name)
            .partitions(2)
            .config("key.index.enable", "true")
    };
    Box::pin(indexed("t").send()).await.unwrap();
    Box::pin(
        indexed("u")
            .config("cleanup.policy", "compact")
            .config("max.message.bytes", "2000")
            .send(),
    )
    .await
    .unwrap();

    (cluster, client)
}

impl Fixture {
    pub(super) async fn start(client: &Client, limits: Value) -> Self {
        let settings = json!({
            "behind_proxy": true,
            "origins": ["https://shop.example"],
            "topics": {"t": {}, "u": {"assume_default_partitioner": true}, "missing": {}},
            "limits": limits,
        });
        Self::with_settings(client, settings).await
    }

    pub(super) async fn with_settings(client: &Client, settings: Value) -> Self {
        let config: Config = serde_json::from_value(settings).unwrap();

        let mut env = Env::real().unwrap();
        let clock = Arc::new(SimClock::new(env.clock.wall_ms()));
        env.clock = clock.clone();

        let key = SigningKey::generate().unwrap();
        let listener = env.net.listen("127.0.0.1:0").await.unwrap();
        let server =
            AppServer::start_with_key(config, &key, listener, client.clone(), &env).unwrap();
        Self { server, key, clock }
    }

    /// Also returns the port at which no cluster listens.
    pub(super) async fn without_cluster(limits: Value) -> (Self, ReservedPort) {
        let port = ReservedPort::any().unwrap();
        let client = Client::builder()
            .connect_lazily(&port.addr().to_string())
            .unwrap();
        (Self::start(&client, limits).await, port)
    }

    pub(super) fn token(&self, user: &str, grants: &[Grant]) -> String {
        let service = &self.server.service;
        sign_token(
            &self.key,
            &service.config.oauth,
            user,
            grants,
            service.env.clock.wall_ms() + LIFETIME_MS,
        )
        .unwrap()
    }

    pub(super) fn token_for_all(&self, user: &str) -> String {
        self.token(
            user,
            &["t", "u", "missing", "hidden"].map(|topic| Grant::prefix(topic, "", ALL)),
        )
    }

    pub(super) async fn open(&self, text: &str) -> Wire {
        let mut wire = Wire(BufReader::new(
            TcpStream::connect(self.server.local_addr()).await.unwrap(),
        ));
        wire.send(text).await;
        wire
    }

    pub(super) async fn post(&self, token: &str, topic: &str, body: &str) -> Response {
        self.open(&request(
            &format!("POST /v1/topics/{topic}/records"),
            token,
            body,
        ))
        .await
        .response()
        .await
    }

    pub(super) async fn post_samples(&self, token: &str, topic: &str, body: &Value) -> Response {
        let start = format!("POST /v1/topics/{topic}/samples");
        let mut wire = self.open(&request(&start, token, &body.to_string())).await;
        wire.response().await
    }

    pub(super) async fn get(&self, token: &str, path: &str) -> Response {
        self.open(&request(&format!("GET /v1/{path}"), token, ""))
            .await
            .response()
            .await
    }

    pub(super) async fn watch(&self, token: &str, query: &str) -> Wire {
        let mut wire = self
            .open(&request(&format!("GET /v1/watch?{query}"), token, ""))
            .await;
        let response = wire.response().await;

        assert_eq!(response.status, 200, "{response:?}");
        wire
    }
}

pub(super) fn request(start: &str, token: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{start} HTTP/1.1\r\nOrigin: https://shop.example\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) json: Value,
}

impl Response {
    /// The code of a success is empty.
    #[track_caller]
    pub(super) fn is(self, status: u16, code: &str) -> Self {
        assert_eq!(
            (self.status, self.json["code"].as_str().unwrap_or_default()),
            (status, code),
            "{self:?}"
        );
        self
    }
}

pub(super) struct Wire(BufReader<TcpStream>);

impl Wire {
    pub(super) async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    /// `None` at the end of the connection.
    pub(super) async fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let count = timeout(PATIENCE, self.0.read_line(&mut line))
            .await
            .unwrap()
            .unwrap();
        (count > 0).then_some(line)
    }

    pub(super) async fn response(&mut self) -> Response {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &self.line().await.unwrap();
        }

        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |text| text.parse().unwrap())];
        self.0.read_exact(&mut body).await.unwrap();

        Response {
            status: head[9..12].parse().unwrap(),
            head,
            json: serde_json::from_slice(&body).unwrap_or_default(),
        }
    }

    /// The next event but a `ping`.
    pub(super) async fn any_event(&mut self) -> Received {
        loop {
            let line = self.line().await.unwrap();
            if let Some(name) = line.trim().strip_prefix("event: ")
                && name != "ping"
            {
                let data = self.line().await.unwrap();
                return Received {
                    name: name.to_owned(),
                    data: serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap(),
                };
            }
        }
    }

    /// The data of the next event, which must have this name. Other events about the stream's state are skipped.
    pub(super) async fn event(&mut self, expected: &str) -> Value {
        loop {
            let Received { name, data } = self.any_event().await;
            if name == expected {
                return data;
            }
            assert!(
                ["unavailable", "current"].contains(&name.as_str()),
                "{name}: {data}"
            );
        }
    }
}

pub(super) struct Received {
    pub(super) name: String,
    pub(super) data: Value,
}
