//! Several Kafka listeners on one node, each with its own addresses, TLS mode and authentication.

use floe_access::Mechanism;
use floe_broker::NodeConfig;
use floe_broker::api::AuthenticationMethod::{self, Anonymous, Certificate, Plain, Scram};
use floe_broker::api::NamedListener;
use floe_env::{Env, Port};
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    ApiVersionsRequest, DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest,
    SaslHandshakeRequest,
};
use floe_tls::{Mode, TlsFiles};
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::server::{Client, PATIENCE, Server};
use crate::tls::{connected, machines_with};

/// Starts a node with one named listener for each list of methods.
async fn serve(methods: &[&[AuthenticationMethod]], limits: GatewayLimits, env: Env) -> Server {
    let tune = |config: &mut NodeConfig| {
        for (index, methods) in methods.iter().enumerate() {
            config.named_listeners.push(NamedListener {
                name: format!("listener{index}"),
                authentication: methods.iter().copied().collect(),
                ..NamedListener::default()
            });
        }
    };
    Server::on(TempDir::new().unwrap(), limits, tune, env).await
}

async fn serve_plain(methods: &[&[AuthenticationMethod]]) -> Server {
    serve(methods, GatewayLimits::default(), Env::real().unwrap()).await
}

fn address(server: &Server, index: usize) -> String {
    let broker = server.broker();
    let listener = &broker.config().named_listeners[index];
    listener.kafka_advertised.clone().unwrap()
}

async fn plaintext(addr: &str) -> Client {
    Client {
        stream: Box::new(TcpStream::connect(addr).await.unwrap()),
        correlation_id: 0,
    }
}

async fn encrypted(machine: &Env, addr: &str) -> Client {
    Client {
        stream: connected(machine, addr).await,
        correlation_id: 0,
    }
}

async fn is_served(mut client: Client) -> bool {
    client.send(12, &MetadataRequest::default()).await;
    client.frame().await.is_some()
}

async fn coordinator(client: &mut Client) -> String {
    let request = FindCoordinatorRequest {
        key: "readers".to_owned(),
        ..FindCoordinatorRequest::default()
    };
    loop {
        let found = client.call(3, &request).await;
        if found.error_code == KafkaError::NONE {
            return format!("{}:{}", found.host, found.port);
        }
    }
}

#[tokio::test]
async fn every_response_names_the_listener_that_the_client_came_through() {
    let server = serve_plain(&[&[Anonymous], &[Anonymous]]).await;
    let default = server.gateway.local_addr().to_string();
    for addr in [default, address(&server, 0), address(&server, 1)] {
        let mut client = plaintext(&addr).await;
        let brokers = client.call(12, &MetadataRequest::default()).await.brokers;
        assert_eq!(format!("{}:{}", brokers[0].host, brokers[0].port), addr);
        let request = DescribeClusterRequest::default();
        let brokers = client.call(0, &request).await.brokers;
        assert_eq!(format!("{}:{}", brokers[0].host, brokers[0].port), addr);
        let found = tokio::time::timeout(PATIENCE, coordinator(&mut client)).await;
        assert_eq!(found.unwrap(), addr);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_listener_can_require_authentication_in_an_open_cluster() {
    let server = serve_plain(&[&[Scram]]).await;
    let strict = address(&server, 0);
    assert!(is_served(server.connect().await).await);
    assert!(!is_served(plaintext(&strict).await).await);
    server.prepare(&["alice"]).await;
    let mut client = plaintext(&strict).await;
    let refused = client.log_in(Mechanism::ScramSha512, "alice", "alice");
    assert_eq!(refused.await, None);
    assert!(is_served(client).await);
    server.stop().await;
}

#[tokio::test]
async fn no_listener_admits_anonymous_clients_to_a_closed_cluster() {
    let server = serve_plain(&[&[Anonymous], &AuthenticationMethod::ALL]).await;
    let addresses = [address(&server, 0), address(&server, 1)];
    let mut earlier = Vec::new();
    for addr in &addresses {
        let mut client = plaintext(addr).await;
        client.call(12, &MetadataRequest::default()).await;
        earlier.push(client);
    }
    server.close(&[]).await;
    for (addr, client) in addresses.iter().zip(earlier) {
        assert!(!is_served(client).await, "an open connection to {addr}");
        assert!(!is_served(plaintext(addr).await).await, "{addr}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_listener_has_its_own_tls_mode_and_methods() {
    let dir = TempDir::new().unwrap();
    let ports = [0, 1].map(|index| (Port::NamedKafka(index), Mode::Required));
    let (node, nobody) = machines_with(&dir, ports.into());
    let files = TlsFiles {
        cert: dir.path().join("alice.pem"),
        key: dir.path().join("alice.key"),
        ca: Some(dir.path().join("ca.pem")),
    };
    let alice = floe_tls::certified_env(&Env::real().unwrap(), &files).unwrap();
    let server = serve(&[&[Certificate], &[Plain]], GatewayLimits::default(), node).await;
    let (by_certificate, by_password) = (address(&server, 0), address(&server, 1));
    assert!(is_served(server.connect().await).await);
    let mut plain = plaintext(&by_certificate).await;
    plain.send(0, &ApiVersionsRequest::default()).await;
    assert!(plain.is_closed().await);
    assert!(is_served(encrypted(&alice, &by_certificate).await).await);
    assert!(!is_served(encrypted(&nobody, &by_certificate).await).await);
    assert!(!is_served(encrypted(&alice, &by_password).await).await);
    let mechanism = "SCRAM-SHA-256".to_owned();
    let mut client = encrypted(&nobody, &by_password).await;
    let refused = client.call(1, &SaslHandshakeRequest { mechanism }).await;
    assert_eq!(refused.error_code, KafkaError::UNSUPPORTED_SASL_MECHANISM);
    assert_eq!(refused.mechanisms, ["PLAIN"]);
    server.stop().await;
}

#[tokio::test]
async fn only_a_listener_that_allows_it_offers_plain_without_tls() {
    let tune = |config: &mut NodeConfig| {
        for (name, allows_plain_without_tls) in [("proxied", true), ("direct", false)] {
            config.named_listeners.push(NamedListener {
                name: name.to_owned(),
                authentication: [Scram, Plain].into_iter().collect(),
                allows_plain_without_tls,
                ..NamedListener::default()
            });
        }
    };
    let server = Server::tuned(GatewayLimits::default(), tune).await;
    server.close(&["alice"]).await;

    for mut client in [
        server.connect().await,
        plaintext(&address(&server, 1)).await,
    ] {
        let error = client.shake(1, "PLAIN").await;
        assert_eq!(error, KafkaError::UNSUPPORTED_SASL_MECHANISM);
    }

    for (password, expected) in [
        ("alice", KafkaError::NONE),
        ("wrong", KafkaError::SASL_AUTHENTICATION_FAILED),
    ] {
        let mut client = plaintext(&address(&server, 0)).await;
        assert_eq!(client.shake(1, "PLAIN").await, KafkaError::NONE);

        let message = format!("\0alice\0{password}").into_bytes();
        assert_eq!(client.tell(2, message).await.error_code, expected);
    }
    server.stop().await;
}

#[tokio::test]
async fn all_listeners_share_the_connection_limit() {
    let limits = GatewayLimits {
        connections_max: 1,
        ..GatewayLimits::default()
    };
    let server = serve(&[&[Anonymous]], limits, Env::real().unwrap()).await;
    let mut first = server.connect().await;
    first.call(12, &MetadataRequest::default()).await;
    assert!(plaintext(&address(&server, 0)).await.is_closed().await);
    server.stop().await;
}
