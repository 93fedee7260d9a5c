//! SASL OAUTHBEARER: authentication, group ACLs, expiry and re-authentication.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Operation, Resource};
use floe_env::Env;
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{FetchRequest, SaslAuthenticateRequest, SaslAuthenticateResponse};
use floe_testkit::{UNVERIFIABLE_TOKEN, UnsignedTokens, unsigned_token};

use crate::access::{ADMIN, allow};
use crate::server::{Client, Server, batch, fetch_request};

const MECHANISM: &str = "OAUTHBEARER";
const HOUR_MS: i64 = 3_600_000;

/// A closed cluster in which the group `devs` may read and write the topic `t`.
async fn server(allows_plaintext: bool) -> Server {
    let server = Server::tuned(GatewayLimits::default(), |config| {
        config.tokens = Some(Arc::new(UnsignedTokens { allows_plaintext }));
    })
    .await;
    server.topic("t", 1, &[]).await;
    server.close(&[]).await;
    let operations = [Operation::Read, Operation::Write];
    let acls = operations.map(|operation| allow("Group:devs", operation, Resource::Topic("t")));
    server.alter(acls.into()).await;
    server
}

fn token(user: &str, groups: &[&str], lifetime_ms: i64) -> String {
    let now_ms = Env::real().unwrap().clock.wall_ms();
    unsigned_token(user, groups, now_ms + lifetime_ms)
}

fn message(authorization_id: &str, token: &str) -> Vec<u8> {
    format!("n,{authorization_id},\u{1}auth=Bearer {token}\u{1}\u{1}").into_bytes()
}

async fn present(client: &mut Client, token: &str) -> SaslAuthenticateResponse {
    assert_eq!(client.shake(1, MECHANISM).await, KafkaError::NONE);
    client.tell(2, message("", token)).await
}

async fn write(client: &mut Client) -> KafkaError {
    client.produce("t", batch(&["x"])).await.0
}

#[tokio::test]
async fn a_token_has_the_acls_of_its_groups_and_never_the_rights_of_a_superuser() {
    let server = server(true).await;
    let denied = KafkaError::TOPIC_AUTHORIZATION_FAILED;
    for (user, group, expected) in [
        ("ann", "devs", KafkaError::NONE),
        ("ann", "sales", denied),
        (ADMIN, "sales", denied),
    ] {
        let mut client = server.connect().await;
        let response = present(&mut client, &token(user, &[group], HOUR_MS)).await;
        assert_eq!(response.error_code, KafkaError::NONE);
        assert!((HOUR_MS / 2..=HOUR_MS).contains(&response.session_lifetime_ms));
        assert_eq!(write(&mut client).await, expected, "{user} in {group}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_refused_client_is_told_the_cause_and_disconnected() {
    let server = server(true).await;
    let valid = token("ann", &["devs"], HOUR_MS);
    for (message, cause) in [
        (message("", "wrong"), "signature is invalid"),
        (message("a=admin", &valid), "another user"),
        (valid.into_bytes(), "malformed"),
    ] {
        let mut client = server.connect().await;
        assert_eq!(client.shake(1, MECHANISM).await, KafkaError::NONE);
        let response = client.tell(2, message).await;
        assert_eq!(response.error_code, KafkaError::SASL_AUTHENTICATION_FAILED);
        assert!(response.error_message.unwrap().contains(cause), "{cause}");
        assert!(client.is_closed().await);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_node_without_current_keys_disconnects_so_that_the_client_retries() {
    let server = server(true).await;
    let mut client = server.connect().await;
    assert_eq!(client.shake(1, MECHANISM).await, KafkaError::NONE);
    let auth_bytes = message("", UNVERIFIABLE_TOKEN).into();
    client
        .send(2, &SaslAuthenticateRequest { auth_bytes })
        .await;
    assert!(client.is_closed().await);
    server.stop().await;
}

#[tokio::test]
async fn the_mechanism_is_not_offered_without_tls_or_without_an_identity_provider() {
    for server in [server(false).await, Server::start().await] {
        let refused = server.connect().await.shake(1, MECHANISM).await;
        assert_eq!(refused, KafkaError::UNSUPPORTED_SASL_MECHANISM);
        server.stop().await;
    }
}

#[tokio::test]
async fn expiry_ends_a_waiting_fetch_with_a_retriable_error_but_spares_a_renewed_session() {
    let server = server(true).await;
    let (mut renewing, mut waiting) = (server.connect().await, server.connect().await);
    let short = token("ann", &["devs"], 4_000);
    present(&mut renewing, &short).await;
    present(&mut waiting, &short).await;
    let request = FetchRequest {
        max_wait_ms: 60_000,
        ..fetch_request("t", 0)
    };
    waiting.send(12, &request).await;
    // A connection may authenticate again only after a second.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let renewed = present(&mut renewing, &token("ann", &["devs"], HOUR_MS)).await;
    assert_eq!(renewed.error_code, KafkaError::NONE);

    let (_, response) = waiting.answer::<FetchRequest>(12).await;
    let error = response.responses[0].partitions[0].error_code;
    assert_eq!(error, KafkaError::NOT_LEADER_OR_FOLLOWER);
    assert!(waiting.is_closed().await);
    assert_eq!(write(&mut renewing).await, KafkaError::NONE);
    server.stop().await;
}

#[tokio::test]
async fn a_renewed_token_brings_its_own_groups_and_must_name_the_same_user() {
    let server = server(true).await;
    let (mut demoted, mut other) = (server.connect().await, server.connect().await);
    for client in [&mut demoted, &mut other] {
        present(client, &token("ann", &["devs"], HOUR_MS)).await;
    }
    // A connection may authenticate again only after a second.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    present(&mut demoted, &token("ann", &[], HOUR_MS)).await;
    let denied = KafkaError::TOPIC_AUTHORIZATION_FAILED;
    assert_eq!(write(&mut demoted).await, denied);
    let refused = present(&mut other, &token("bob", &["devs"], HOUR_MS)).await;
    assert_eq!(refused.error_code, KafkaError::SASL_AUTHENTICATION_FAILED);
    server.stop().await;
}
