//! Kafka clients over TLS.

use std::time::Duration;

use floe_access::{Mechanism, Operation, Resource};
use floe_env::{Env, Port};
use floe_kafka::GatewayLimits;
use floe_kafka_codec::messages::{ApiVersionsRequest, FetchRequest, MetadataRequest};
use floe_kafka_codec::{KafkaError, Request as _};
use floe_tls::{
    Authority, ClientPorts, Mode, NodeTls, NodeTlsSettings, PrincipalRules, TlsFiles, Validity,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::access::allow;
use crate::server::{Client, Server, batch, fetch_request};

/// A node's machine and a client's, which trusts the node.
fn machines(dir: &TempDir, mode: Mode) -> (Env, Env) {
    machines_with(dir, vec![(Port::Kafka, mode)])
}

/// Like [`machines`], with TLS on these ports.
pub(crate) fn machines_with(dir: &TempDir, ports: Vec<(Port, Mode)>) -> (Env, Env) {
    let env = Env::real().unwrap();
    let validity = Validity {
        now_s: env.clock.wall_ms() / 1000,
        days: 1,
    };
    let path = |name: &str| dir.path().join(name);
    let ca = Authority::make("test", validity).unwrap();
    std::fs::write(path("ca.pem"), &ca.certificate).unwrap();
    let key = std::str::from_utf8(ca.key.as_bytes()).unwrap();
    let authority = Authority::read(&ca.certificate, key).unwrap();
    let hosts = ["127.0.0.1".to_owned()];
    let issued = authority.sign_nodes("test", &[], &hosts, validity).unwrap();
    std::fs::write(path("node.pem"), &issued.certificate).unwrap();
    std::fs::write(path("node.key"), issued.key.as_bytes()).unwrap();
    let alice = authority.sign_client("alice", validity).unwrap();
    std::fs::write(path("alice.pem"), &alice.certificate).unwrap();
    std::fs::write(path("alice.key"), alice.key.as_bytes()).unwrap();
    let settings = NodeTlsSettings {
        clients: Some(ClientPorts {
            files: TlsFiles {
                cert: path("node.pem"),
                key: path("node.key"),
                ca: Some(path("ca.pem")),
            },
            ports,
            hosts: hosts.to_vec(),
            principals: PrincipalRules::CommonName,
        }),
        peers: None,
    };
    let node = NodeTls::load(&settings, &env).unwrap().around(&env);
    let client = floe_tls::client_env(&env, &path("ca.pem")).unwrap();
    (node, client)
}

async fn served(node: Env) -> Server {
    Server::on(
        TempDir::new().unwrap(),
        GatewayLimits::default(),
        |_| {},
        node,
    )
    .await
}

async fn client_of(client: &Env, server: &Server) -> Client {
    Client {
        stream: connected(client, &server.gateway.local_addr().to_string()).await,
        correlation_id: 0,
    }
}

pub(crate) async fn connected(client: &Env, addr: &str) -> floe_env::Stream {
    let stream = client.net.connect(addr).await.unwrap().stream;
    let tls = client.net.tls(Port::Client).unwrap();
    tls.connect(addr, stream).await.unwrap().stream
}

/// The last bytes of an answer must not stay in the buffers of TLS.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_reader_gets_whole_answers_over_tls() {
    let dir = TempDir::new().unwrap();
    let (node, client) = machines(&dir, Mode::Required);
    let server = served(node).await;
    server.topic("t", 1, &[]).await;
    let mut writer = client_of(&client, &server).await;
    let value = "0123456789".repeat(90_000);
    for _ in 0..4 {
        writer.produce("t", batch(&[&value])).await;
    }
    // More than sockets hold.
    let mut fetch = fetch_request("t", 0);
    fetch.topics[0].partitions[0].partition_max_bytes = 4 << 20;
    let mut stream = connected(&client, &server.gateway.local_addr().to_string()).await;
    let frame = fetch.to_frame(12, 7, Some("slow")).unwrap();
    stream.write_all(&frame.to_bytes()).await.unwrap();
    let reading = async {
        let mut size = [0; 4];
        stream.read_exact(&mut size).await.unwrap();
        let mut left = usize::try_from(i32::from_be_bytes(size)).unwrap();
        assert!(left > 3_000_000, "{left}");
        let mut answer = Vec::with_capacity(left);
        let mut part = vec![0; 100_000];
        while left > 0 {
            let room = left.min(part.len());
            let count = stream.read(&mut part[..room]).await.unwrap();
            assert!(count > 0, "cut off");
            answer.extend_from_slice(&part[..count]);
            left -= count;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        answer
    };
    let answer = tokio::time::timeout(Duration::from_secs(30), reading).await;
    let (_, answer) = FetchRequest::decode_response(&answer.unwrap().into(), 12).unwrap();
    assert!(answer.responses[0].partitions[0].records.is_some());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_tls_a_client_gets_not_a_byte_where_it_is_required_and_answers_where_it_is_optional()
 {
    for (mode, is_served) in [(Mode::Required, false), (Mode::Optional, true)] {
        let dir = TempDir::new().unwrap();
        let (node, client) = machines(&dir, mode);
        let server = served(node).await;
        let mut plain = server.connect().await;
        plain.send(0, &ApiVersionsRequest::default()).await;
        assert_eq!(plain.frame().await.is_some(), is_served);
        let mut encrypted = client_of(&client, &server).await;
        encrypted.call(0, &ApiVersionsRequest::default()).await;
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_identifies_its_user_until_the_client_authenticates_with_sasl() {
    let dir = TempDir::new().unwrap();
    let (node, nobody) = machines(&dir, Mode::Required);
    let files = TlsFiles {
        cert: dir.path().join("alice.pem"),
        key: dir.path().join("alice.key"),
        ca: Some(dir.path().join("ca.pem")),
    };
    let alice = floe_tls::certified_env(&Env::real().unwrap(), &files).unwrap();
    let server = served(node).await;
    server.topic("t", 1, &[]).await;
    server.close(&["bob"]).await;
    let write = allow("alice", Operation::Write, Resource::Topic("t"));
    server.alter(vec![write]).await;
    let mut anonymous = client_of(&nobody, &server).await;
    anonymous.send(12, &MetadataRequest::default()).await;
    assert!(anonymous.is_closed().await);
    let mut client = client_of(&alice, &server).await;
    assert_eq!(client.produce("t", batch(&["x"])).await.0, KafkaError::NONE);
    let refused = client.log_in(Mechanism::ScramSha512, "bob", "bob").await;
    assert_eq!(refused, None);
    let (code, _) = client.produce("t", batch(&["x"])).await;
    assert_eq!(code, KafkaError::TOPIC_AUTHORIZATION_FAILED);
    server.stop().await;
}
