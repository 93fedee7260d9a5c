//! The REST API of real nodes over real sockets.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod decoding;
mod differential;
mod failures;
mod routes;
mod spellings;
mod typed;

use std::net::SocketAddr;
use std::sync::Arc;

use floe_broker::NodeConfig;
use floe_broker::api::SchemaParsers;
use floe_env::{Env, FolderBucket};
use floe_model::NodeId;
use floe_model::schema::{JobError, JobOutput, SchemaJob};
use floe_registry::RegistryServer;
use floe_test_cluster::{Cluster, PATIENCE, eventually};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The real parsers, without a child process.
#[derive(Debug)]
struct InProcess;

impl SchemaParsers for InProcess {
    fn run(&self, job: SchemaJob) -> BoxFuture<'_, Result<JobOutput, JobError>> {
        Box::pin(async move { floe_schema_formats::Parsers::default().run(&job) })
    }
}

fn with_parsers(config: &mut NodeConfig) {
    config.schema_parsers = Some(Arc::new(InProcess));
}

async fn cluster(nodes: u32) -> Cluster {
    Cluster::start_with(nodes, with_parsers).await
}

/// The listener of one node.
struct Api {
    env: Env,
    addr: SocketAddr,
    server: RegistryServer,
}

impl Api {
    async fn of(cluster: &Cluster, node: u32) -> Self {
        let env = Env::real().unwrap();
        let listener = env.net.listen("127.0.0.1:0").await.unwrap();
        let server = RegistryServer::start(listener, cluster.broker(node), Vec::new(), &env);
        Self {
            env,
            addr: server.local_addr(),
            server,
        }
    }

    /// Sends a request such as `GET /subjects`, and returns the JSON body or the error code.
    async fn send(&self, target: &str, headers: &str, body: &str) -> Result<Value, u64> {
        let mut stream = self
            .env
            .net
            .connect(&self.addr.to_string())
            .await
            .unwrap()
            .stream;
        let request = format!(
            "{target} HTTP/1.1\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        tokio::time::timeout(PATIENCE, stream.read_to_string(&mut text))
            .await
            .unwrap()
            .unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let (status, body): (_, Value) = (&head[9..12], serde_json::from_str(body).unwrap());
        if status == "200" {
            return Ok(body);
        }
        let code = body["error_code"].as_u64().unwrap();
        assert!(
            code.to_string().starts_with(status) && body["message"].is_string(),
            "{text}"
        );
        Err(code)
    }

    async fn ask(&self, target: &str) -> Result<Value, u64> {
        self.send(target, "", "").await
    }

    async fn tell(&self, target: &str, body: &Value) -> Result<Value, u64> {
        self.send(
            target,
            "Content-Type: application/vnd.schemaregistry.v1+json\r\n",
            &body.to_string(),
        )
        .await
    }

    /// Returns the id.
    async fn register(&self, subject: &str, body: &Value) -> Result<u64, u64> {
        let added = self
            .tell(&format!("POST /subjects/{subject}/versions"), body)
            .await;
        Ok(added?["id"].as_u64().unwrap())
    }
}

/// An Avro record with these fields of the type int. A name that ends in `0` has a default.
fn record(name: &str, fields: &[&str]) -> Value {
    let field = |name: &&str| match name.ends_with('0') {
        true => json!({ "name": name, "type": "int", "default": 0 }),
        false => json!({ "name": name, "type": "int" }),
    };
    let schema = json!({ "type": "record", "name": name, "fields": Vec::from_iter(fields.iter().map(field)) });
    json!({ "schema": schema.to_string() })
}

/// An Avro record with one field of the type `Part`, which it imports.
fn whole(subject: &str, version: i32) -> Value {
    let schema = json!({ "type": "record", "name": "Whole", "fields": [{ "name": "part", "type": "Part" }] });
    json!({ "schema": schema.to_string(), "references": [{ "name": "Part", "subject": subject, "version": version }] })
}
