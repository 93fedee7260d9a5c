//! Bearer tokens in the HTTP API and in the Rust client, which the console itself uses.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use floe_access::{
    AccessEdit, Acl, AclEdit, AclHost, NamePattern, Permission, Principal, ResourceKind, Secret,
    UserName, password_edits,
};
use floe_client::{AccessFault, ClientBuilder, Start};
use floe_testkit::{UNVERIFIABLE_TOKEN, UnsignedTokens, eventually, unsigned_token};

use super::*;

pub(super) const HOUR_MS: i64 = 3_600_000;

pub(super) fn owner() -> Principal {
    Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    }
}

fn with_password(user: &UserName) -> Vec<AccessEdit> {
    password_edits(user, &Secret::new("pencil"), [[1; 16], [2; 16]])
}

async fn start(allows_plaintext: bool) -> TestServer {
    let tune = |config: &mut NodeConfig| {
        config.tokens = Some(Arc::new(UnsignedTokens { allows_plaintext }));
    };
    serve_tuned(Env::real().unwrap(), true, true, &tune).await
}

async fn closed(allows_plaintext: bool) -> TestServer {
    close(start(allows_plaintext).await).await
}

/// Closes a cluster with the superuser `admin`. The group `devs` may use the topic `orders`, but not `salaries`.
pub(super) async fn close(served: TestServer) -> TestServer {
    served.become_ready().await;
    let admin = served.client().await.admin();
    for topic in ["orders", "salaries"] {
        let creation = admin.create_topic(topic).partitions(1);
        creation.send().await.unwrap();
    }
    let (user, is_superuser) = (UserName::new("admin").unwrap(), true);
    let mut edits = with_password(&user);
    edits.push(AccessEdit::SetSuperuser { user, is_superuser });
    edits.push(AccessEdit::SetClosed { is_closed: true });
    let broker = served.node.broker();
    broker.alter_access(&owner(), edits).await.unwrap();
    let acl = AclEdit::Add(Acl {
        kind: ResourceKind::Topic,
        name: NamePattern::Exactly("orders".to_owned()),
        user: UserName::group("devs").ok(),
        permission: Permission::Allow,
        operation: None,
        host: AclHost::Any,
    });
    broker.alter_acls(&owner(), vec![acl]).await.unwrap();
    served
}

pub(super) fn token(user: &str, groups: &[&str], lifetime_ms: i64) -> String {
    let now_ms = Env::real().unwrap().clock.wall_ms();
    unsigned_token(user, groups, now_ms + lifetime_ms)
}

async fn get(served: &TestServer, path: &str, token: &str) -> (u16, String) {
    let header = format!("Authorization: Bearer {token}");
    served.send("GET", path, &header, "").await
}

async fn connect_with(
    served: &TestServer,
    builder: ClientBuilder,
) -> Result<Client, floe_client::Error> {
    let addr = served.node.client_addr().to_string();
    builder.connect(&addr).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_token_sees_what_its_own_groups_may_and_none_is_a_superuser() {
    let served = closed(true).await;
    for (user, group, sees_orders) in [
        ("ann", "devs", true),
        ("ann", "sales", false),
        ("admin", "sales", false),
    ] {
        let token = token(user, &[group], HOUR_MS);
        let (status, body) = get(&served, "/api/v1/topics", &token).await;
        assert_eq!(status, 200, "{body}");
        assert_eq!(body.contains("orders"), sees_orders, "{user}: {body}");
        assert!(!body.contains("salaries"), "{user}: {body}");
        assert_eq!(get(&served, "/metrics", &token).await.0, 403);
    }
    let (status, body) = get(&served, "/api/v1/topics", "wrong").await;
    assert!(status == 401 && body.contains("signature"), "{body}");
    assert_eq!(get(&served, "/metrics", UNVERIFIABLE_TOKEN).await.0, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_refused_without_tls_by_default() {
    let served = closed(false).await;
    let token = token("ann", &["devs"], HOUR_MS);
    let (status, body) = get(&served, "/api/v1/topics", &token).await;
    assert!(status == 403 && body.contains("tls_required"), "{body}");
    let refused = connect_with(&served, Client::builder().token(token)).await;
    let error = refused.err().unwrap();
    assert_eq!(error.access(), Some(AccessFault::LoginFailed));
    assert!(error.is_token_rejected() && error.to_string().contains("only over TLS"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_stream_ends_when_its_token_expires() {
    let served = closed(true).await;
    let (mut stream, token) = (served.connect().await, token("ann", &["devs"], 4_000));
    let request = format!(
        "GET /api/v1/topics/orders/records HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\
         Authorization: Bearer {token}\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut heard = String::new();
    let ended = tokio::time::timeout(LIMIT, stream.read_to_string(&mut heard)).await;
    ended.unwrap().unwrap();
    assert!(heard.contains("token has expired"), "{heard}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_reader_and_a_producer_outlive_their_first_tokens() {
    let served = closed(true).await;
    let issued = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&issued);
    let provider = move || {
        counter.fetch_add(1, Ordering::Relaxed);
        std::future::ready(Ok::<_, std::io::Error>(token("ann", &["devs"], 1_000)))
    };
    let client = connect_with(&served, Client::builder().token_provider(provider)).await;
    let client = client.unwrap();
    let producer = client.producer("orders").build().await.unwrap();
    let reader = client.reader().topic("orders", Start::Start);
    let mut reader = reader.build().await.unwrap();
    producer.send(Record::new("first")).await.unwrap();
    reader.next().await.unwrap().unwrap();
    // The reader's waiting fetch makes it connect again after every expiry.
    let enough = issued.load(Ordering::Relaxed) + 3;
    let writing = async {
        let is_renewed = async || issued.load(Ordering::Relaxed) >= enough;
        eventually("the tokens to be renewed", is_renewed).await;
        producer.send(Record::new("second")).await.unwrap();
    };
    let (message, ()) = tokio::join!(tokio::time::timeout(LIMIT, reader.next()), writing);
    assert_eq!(message.unwrap().unwrap().unwrap().offset.0, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_replaces_its_connection_before_the_token_expires() {
    let served = closed(true).await;
    let (clock, begun) = (Arc::clone(&served.env.clock), served.env.clock.now());
    let last_issued_s = Arc::new(AtomicU32::new(0));
    let issued_s = Arc::clone(&last_issued_s);
    let provider = move || {
        let elapsed = clock.now().saturating_sub(begun);
        issued_s.store(u32::try_from(elapsed.as_secs()).unwrap(), Ordering::Relaxed);
        std::future::ready(Ok::<_, std::io::Error>(token("ann", &["devs"], 10_000)))
    };
    let client = connect_with(&served, Client::builder().token_provider(provider)).await;
    let admin = client.unwrap().admin();
    let is_renewed = async || {
        admin.describe_topic("orders").await.unwrap();
        last_issued_s.load(Ordering::Relaxed) >= 7
    };
    eventually("the connection to be renewed", is_renewed).await;
    assert!(last_issued_s.load(Ordering::Relaxed) < 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_file_is_read_for_every_connection_and_may_exceed_a_handshake_message() {
    let served = closed(true).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    let builder = Client::builder().token_file(&path);
    std::fs::write(&path, "wrong\n").unwrap();
    let refused = connect_with(&served, builder.clone()).await.err().unwrap();
    assert!(refused.is_token_rejected(), "{refused}");
    let groups = [vec!["a-group-without-acls"; 500], vec!["devs"]].concat();
    std::fs::write(&path, token("ann", &groups, HOUR_MS) + "\n").unwrap();
    let client = connect_with(&served, builder).await.unwrap();
    client.admin().describe_topic("orders").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_user_can_be_created_with_the_name_of_a_group() {
    let served = closed(true).await;
    let edits = with_password(&UserName::group("devs").unwrap());
    let refused = served.node.broker().alter_access(&owner(), edits).await;
    assert!(refused.unwrap_err().to_string().contains("names a group"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_of_groups_are_not_reserved_without_an_identity_provider() {
    let served = serve().await;
    served.become_ready().await;
    let (broker, user) = (served.node.broker(), UserName::group("devs").unwrap());
    let edits = with_password(&user);
    broker.alter_access(&owner(), edits).await.unwrap();
    assert!(broker.access().user(&user).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acl_for_a_wildcard_group_or_an_unnamed_one_is_refused() {
    let served = closed(true).await;
    for (name, cause) in [("Group:*", "not a wildcard"), ("Group:", "name of a group")] {
        let acl = AclEdit::Add(Acl {
            kind: ResourceKind::Topic,
            name: NamePattern::Any,
            user: UserName::new(name).ok(),
            permission: Permission::Deny,
            operation: None,
            host: AclHost::Any,
        });
        let refused = served.node.broker().alter_acls(&owner(), vec![acl]).await;
        assert!(refused.unwrap_err().to_string().contains(cause), "{name}");
    }
}
