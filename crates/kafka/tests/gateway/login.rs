//! Logging in by SASL, and what a closed cluster tells those who do not.

use std::time::{Duration, Instant};

use floe_access::{AccessEdit, Mechanism, ScramClient, Secret};
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{ApiVersionsRequest, MetadataRequest};

use crate::access::{ADMIN, password, user};
use crate::server::{Client, Server, batch};

/// The answer to the first message, and to the last.
async fn try_to_log_in(
    client: &mut Client,
    first: &[u8],
    name: &str,
    secret: &str,
) -> (usize, String) {
    assert_eq!(client.shake(1, "SCRAM-SHA-256").await, KafkaError::NONE);
    let told = client.tell(2, first.to_vec()).await;
    if told.error_code != KafkaError::NONE {
        return (0, told.error_message.unwrap());
    }
    let scram = ScramClient::new(name, "nonce");
    let answered = scram.answer(
        Mechanism::ScramSha256,
        &told.auth_bytes.0,
        &Secret::new(secret),
    );
    let last = client.tell(2, answered.unwrap().0).await;
    assert_eq!(last.error_code, KafkaError::SASL_AUTHENTICATION_FAILED);
    (told.auth_bytes.0.len(), last.error_message.unwrap())
}

#[tokio::test]
async fn users_log_in_by_each_mechanism_and_version_and_are_served() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    server.close(&["a,b=c"]).await;
    server
        .alter(vec![AccessEdit::SetSuperuser {
            user: user("a,b=c"),
            is_superuser: true,
        }])
        .await;
    for mechanism in Mechanism::ALL {
        for version in 0..=2 {
            let mut client = server.connect().await;
            client.call(3, &named_versions()).await;
            assert_eq!(client.shake(1, mechanism.name()).await, KafkaError::NONE);
            let scram = ScramClient::new("a,b=c", "nonce");
            let told = client.tell(version, scram.first()).await;
            let secret = Secret::new("a,b=c");
            let answered = scram.answer(mechanism, &told.auth_bytes.0, &secret);
            let (proof, confirmation) = answered.unwrap();
            let told = client.tell(version, proof).await;
            confirmation.finish(&told.auth_bytes.0).unwrap();
            let produced = client.produce("t", batch(&["x"])).await;
            assert_eq!(produced.0, KafkaError::NONE, "{mechanism} {version}");
        }
    }
    server.stop().await;
}

fn named_versions() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    }
}

/// Clients of before Kafka 1.0 send the messages behind their size and nothing else.
#[tokio::test]
async fn a_login_without_requests_of_its_own_is_served() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    for secret in ["alice", "wrong"] {
        let mut client = server.connect().await;
        let mechanism = Mechanism::ScramSha512;
        assert_eq!(client.shake(0, mechanism.name()).await, KafkaError::NONE);
        let scram = ScramClient::new("alice", "nonce");
        client.send_token(&scram.first()).await;
        let first = client.frame().await.unwrap();
        let answered = scram.answer(mechanism, &first, &Secret::new(secret));
        let (proof, confirmation) = answered.unwrap();
        client.send_token(&proof).await;
        if secret == "wrong" {
            assert!(client.is_closed().await);
            continue;
        }
        confirmation.finish(&client.frame().await.unwrap()).unwrap();
        let metadata = client.call(12, &MetadataRequest::default()).await;
        assert_eq!(metadata.brokers.len(), 1);
    }
    server.stop().await;
}

impl Client {
    async fn send_token(&mut self, token: &[u8]) {
        let size = i32::try_from(token.len()).unwrap().to_be_bytes();
        self.send_bytes(&[&size, token].concat()).await;
    }
}

#[tokio::test]
async fn unauthenticated_clients_get_only_api_versions_when_authentication_is_required() {
    let server = Server::start().await;
    let mut earlier = server.connect().await;
    earlier.call(12, &MetadataRequest::default()).await;
    server.close(&[]).await;
    earlier.send(12, &MetadataRequest::default()).await;
    assert!(
        earlier.is_closed().await,
        "connections that are open already"
    );
    let mut unauthenticated = server.connect().await;
    let versions = unauthenticated.call(3, &named_versions()).await;
    assert_eq!(versions.error_code, KafkaError::NONE);
    unauthenticated.send(12, &MetadataRequest::default()).await;
    assert!(unauthenticated.is_closed().await);
    server.stop().await;
}

/// Whoever tries names out learns nothing: neither from texts nor from sizes.
#[tokio::test]
async fn every_login_fails_in_the_same_way() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    let scram = |name: &str| ScramClient::new(name, "nonce").first();
    // Alice proves her password and says that she is the administrator.
    let as_admin = b"n,a=admin,n=alice,r=nonce".to_vec();
    let mut told = Vec::new();
    for (first, name, secret) in [
        (scram("alice"), "alice", "wrong"),
        (scram("nobod"), "nobod", "wrong"),
        (as_admin, "alice", "alice"),
        (b"nonsense".to_vec(), "alice", "alice"),
    ] {
        let mut client = server.connect().await;
        told.push(try_to_log_in(&mut client, &first, name, secret).await);
        assert!(client.is_closed().await);
    }
    assert_eq!(told[0], told[1], "a user who exists and one who does not");
    assert!(told.iter().all(|(_, text)| *text == told[0].1), "{told:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_recorded_login_is_worth_nothing() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    let mechanism = Mechanism::ScramSha256;
    let mut proofs = Vec::new();
    for _ in 0..2 {
        let mut client = server.connect().await;
        client.shake(1, mechanism.name()).await;
        let scram = ScramClient::new("alice", "nonce");
        let told = client.tell(2, scram.first()).await;
        let answered = scram.answer(mechanism, &told.auth_bytes.0, &Secret::new("alice"));
        proofs.push(answered.unwrap().0);
        let told = client.tell(2, proofs[0].clone()).await;
        let is_first = proofs.len() == 1;
        assert_eq!(told.error_code == KafkaError::NONE, is_first);
    }
    server.stop().await;
}

#[tokio::test]
async fn requests_in_the_middle_of_a_login_end_it() {
    let server = Server::start().await;
    server.prepare(&["alice"]).await;
    let mut client = server.connect().await;
    assert_eq!(client.shake(1, "SCRAM-SHA-256").await, KafkaError::NONE);
    let again = client.shake(1, "SCRAM-SHA-256").await;
    assert_eq!(again, KafkaError::ILLEGAL_SASL_STATE);
    assert!(client.is_closed().await);
    let mut client = server.connect().await;
    client.shake(1, "SCRAM-SHA-256").await;
    client.send(12, &MetadataRequest::default()).await;
    assert!(client.is_closed().await);
    let mut client = server.connect().await;
    let unknown = client.shake(1, "GSSAPI").await;
    assert_eq!(unknown, KafkaError::UNSUPPORTED_SASL_MECHANISM);
    assert!(client.is_closed().await);
    // Passwords are not sent in the clear.
    let mut client = server.connect().await;
    let plain = client.shake(1, "PLAIN").await;
    assert_eq!(plain, KafkaError::UNSUPPORTED_SASL_MECHANISM);
    let mut client = server.connect_as("alice").await;
    let again = client.shake(1, "SCRAM-SHA-256").await;
    assert_eq!(again, KafkaError::ILLEGAL_SASL_STATE);
    client.call(12, &MetadataRequest::default()).await;
    server.stop().await;
}

#[tokio::test]
async fn a_deleted_user_is_disconnected_and_a_new_password_leaves_connections_alone() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    let mut client = server.connect_as("alice").await;
    client.call(12, &MetadataRequest::default()).await;
    server.alter(password("alice", "another")).await;
    client.call(12, &MetadataRequest::default()).await;
    let alice = user("alice");
    server
        .alter(vec![AccessEdit::RemoveUser { user: alice }])
        .await;
    assert!(client.is_closed().await);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_can_connect_despite_any_number_of_unauthenticated_connections() {
    if floe_env::open_files_hard_limit() < 4_096 {
        return floe_testkit::skip("this needs a hard limit of 4,096 open files");
    }
    floe_env::lift_open_files_limit().unwrap();

    let server = Server::start().await;
    server.close(&["alice"]).await;
    let mut connections = Vec::new();
    for number in 0..1100 {
        let mut unauthenticated = server.connect().await;
        if number % 2 == 0 {
            // The largest frame that anybody may claim, and nothing of it.
            unauthenticated
                .send_bytes(&i32::to_be_bytes(64 << 10))
                .await;
        }
        connections.push(unauthenticated);
    }
    let began = Instant::now();
    server.connect_as("alice").await;
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "{:?}",
        began.elapsed()
    );
    let mut first = connections.swap_remove(1);
    assert!(first.is_closed().await, "who was silent longest makes way");
    let mut liar = server.connect().await;
    liar.send_bytes(&i32::to_be_bytes((64 << 10) + 1)).await;
    assert!(liar.is_closed().await);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unauthenticated_connection_makes_room_for_a_user_on_a_full_node() {
    let limits = GatewayLimits {
        connections_max: 4,
        login_limit: Duration::from_secs(600),
        ..GatewayLimits::default()
    };
    let server = Server::tuned(limits, |_| {}).await;
    server.close(&["alice"]).await;
    let mut idle = Vec::new();
    for _ in 0..4 {
        let mut client = server.connect().await;
        client.call(0, &ApiVersionsRequest::default()).await;
        idle.push(client);
    }
    let mut users = Vec::new();
    for displaced in &mut idle {
        users.push(server.connect_as("alice").await);
        assert!(displaced.is_closed().await);
    }
    for user in &mut users {
        user.call(12, &MetadataRequest::default()).await;
    }
    assert!(server.connect().await.is_closed().await);
    server.stop().await;
}

#[tokio::test]
async fn a_login_ends_and_is_made_anew_by_the_same_user_in_the_same_way() {
    let lifetime = Duration::from_secs(3);
    let server = Server::tuned(GatewayLimits::default(), |config| {
        config.session_lifetime = Some(lifetime);
    })
    .await;
    server.close(&["alice", "bob"]).await;
    let scram = Mechanism::ScramSha256;
    let mut idle = server.connect_as("alice").await;
    let mut other = server.connect_as("alice").await;
    let mut client = server.connect_as("alice").await;
    let too_soon = client.shake(1, scram.name()).await;
    assert_eq!(too_soon, KafkaError::ILLEGAL_SASL_STATE);

    // A late renewal leaves most of the new session for the last request.
    let remaining = Duration::from_millis(500);
    tokio::time::sleep(lifetime - remaining).await;
    let refused = other.log_in(scram, "bob", "bob").await;
    let (code, _) = refused.unwrap();
    assert_eq!(code, KafkaError::SASL_AUTHENTICATION_FAILED);
    assert!(other.is_closed().await);
    assert_eq!(client.log_in(scram, "alice", "alice").await, None);

    // The new login counts from its own beginning.
    tokio::time::sleep(remaining).await;
    client.call(12, &MetadataRequest::default()).await;
    idle.send(12, &MetadataRequest::default()).await;
    assert!(idle.is_closed().await);
    server.stop().await;
}

#[tokio::test]
async fn partial_frames_of_unauthenticated_clients_take_no_memory_from_producers() {
    let limits = GatewayLimits {
        in_progress_bytes_max: 64 << 10,
        login_limit: Duration::from_secs(3600),
        stall_limit: Duration::from_secs(3600),
        ..GatewayLimits::default()
    };
    let server = Server::with(limits).await;
    server.topic("t", 1, &[]).await;
    server.close(&[]).await;
    let mut unauthenticated = server.connect().await;
    unauthenticated
        .send_bytes(&i32::to_be_bytes(64 << 10))
        .await;
    unauthenticated.send_bytes(&vec![0; 32 << 10]).await;
    let mut admin = server.connect_as(ADMIN).await;
    assert_eq!(
        admin.produce("t", batch(&["x"])).await,
        (KafkaError::NONE, 0)
    );
    server.stop().await;
}

#[tokio::test]
async fn api_versions_does_not_keep_an_anonymous_connection_open_once_authentication_is_required() {
    let limits = GatewayLimits {
        login_limit: Duration::from_millis(50),
        ..GatewayLimits::default()
    };
    let server = Server::with(limits).await;
    server.topic("t", 1, &[]).await;
    let mut unauthenticated = server.connect().await;
    unauthenticated
        .call(0, &ApiVersionsRequest::default())
        .await;
    server.close(&[]).await;
    unauthenticated
        .call(0, &ApiVersionsRequest::default())
        .await;
    assert!(unauthenticated.is_closed().await);
    server.stop().await;
}
