//! Writes and watches of many users, each with a token of their own.

use std::sync::Arc;

use floe_access::{
    Acl, AclEdit, AclHost, NamePattern, Operation, Permission, ResourceKind, UserName,
};
use floe_testkit::{UnsignedTokens, eventually};
use futures::StreamExt as _;
use serde_json::json;

use super::records::hear;
use super::tokens::{HOUR_MS, close, owner, token};
use super::*;

const USERS: usize = 1000;
const ORDERS: &str = "/api/v1/topics/orders";

/// A closed cluster whose table `orders` takes batches of up to 1 KiB.
async fn start(tune: fn(&mut NodeConfig)) -> TestServer {
    floe_env::lift_open_files_limit().unwrap();
    let tune = |config: &mut NodeConfig| {
        config.tokens = Some(Arc::new(UnsignedTokens {
            allows_plaintext: true,
        }));
        tune(config);
    };
    let served = close(serve_tuned(Env::real().unwrap(), true, true, &tune).await).await;

    let change = json!({ "configs": { "key.index.enable": "true", "max.message.bytes": "1024" } });
    let (status, body) = served
        .send(
            "PATCH",
            ORDERS,
            &headers("ann", HOUR_MS),
            &change.to_string(),
        )
        .await;
    assert_eq!(status, 200, "{body}");
    served
}

/// Tokens differ in their expiry, so every call rotates the user's token.
fn headers(user: &str, lifetime_ms: i64) -> String {
    let token = token(user, &["devs"], lifetime_ms);
    format!("Content-Type: application/json\r\nAuthorization: Bearer {token}")
}

async fn write(served: &TestServer, user: &str, value: &str) -> (u16, Value) {
    let record = json!({ "key": "a", "value": value }).to_string();
    let path = format!("{ORDERS}/records");
    let (status, body) = served
        .send("POST", &path, &headers(user, HOUR_MS), &record)
        .await;
    (status, serde_json::from_str(&body).unwrap())
}

async fn listen(served: &TestServer, route: &str, headers: &str) -> Stream {
    let request = format!(
        "GET {ORDERS}/{route} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n{headers}\r\n\r\n"
    );

    let mut stream = served.connect().await;
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Opens the watches of `user-0` and the following users, and waits for the value `first` in each.
async fn watches(served: &TestServer, count: usize) -> Vec<Stream> {
    let open = |number| async move {
        let headers = headers(&format!("user-{number}"), HOUR_MS);
        let mut stream = listen(served, "latest?key=a", &headers).await;
        hear(&mut stream, "first").await;
        stream
    };

    futures::stream::iter(0..count)
        .map(open)
        .buffered(50)
        .collect()
        .await
}

async fn deny(served: &TestServer, user: &str, operation: Operation) {
    let acl = AclEdit::Add(Acl {
        kind: ResourceKind::Topic,
        name: NamePattern::Any,
        user: UserName::new(user).ok(),
        permission: Permission::Deny,
        operation: Some(operation),
        host: AclHost::Any,
    });
    served
        .node
        .broker()
        .alter_acls(&owner(), vec![acl])
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_writers_share_a_few_producers_and_are_refused_separately() {
    if floe_env::open_files_hard_limit() < 4_096 {
        return floe_testkit::skip("this needs a hard limit of 4,096 open files");
    }

    // The budget has room for about 100 producers, and the node for the clients of 128 users.
    let served = &start(|config| {
        config.producer_state_bytes_max = 32 << 10;
        config.client_connections_max = 512;
    })
    .await;
    deny(served, "reader", Operation::Write).await;

    let send = |number: usize| async move {
        let user = format!("user-{number}");
        match number % 10 {
            0 => assert_eq!(write(served, "reader", "denied").await.0, 403),
            1 => assert_eq!(write(served, &user, &"x".repeat(2000)).await.0, 413),
            _ => {}
        }

        let (status, ack) = write(served, &user, &user).await;
        assert_eq!(status, 200, "{ack}");
        ack["offset"].as_u64().unwrap()
    };
    // On a busy machine, a longer queue of logins exceeds the client's timeout of two seconds.
    let writes = futures::stream::iter(0..USERS)
        .map(send)
        .buffer_unordered(8);

    let offsets: BTreeSet<_> = writes.collect().await;
    assert!(offsets.into_iter().eq(0..USERS as u64));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_users_keep_their_watches_until_their_own_rights_end() {
    if floe_env::open_files_hard_limit() < 10_240 {
        return floe_testkit::skip("this needs a hard limit of 10,240 open files");
    }

    let served = start(|_| {}).await;
    assert_eq!(write(&served, "ann", "first").await.0, 200);
    let mut streams = watches(&served, USERS).await;

    let mut expiring = listen(&served, "latest?key=a", &headers("user-1", 3_000)).await;
    hear(&mut expiring, "expired").await;

    deny(&served, "user-0", Operation::Read).await;
    assert_eq!(write(&served, "ann", "second").await.0, 200);

    let revoked = hear(&mut streams[0], r#""code":"denied""#).await;
    assert!(!revoked.contains("second"), "{revoked}");
    for stream in &mut streams[1..] {
        hear(stream, "second").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_limit_of_users_only_the_streams_of_further_users_are_refused() {
    let served = start(|config| config.client_connections_max = 256).await;
    assert_eq!(write(&served, "ann", "first").await.0, 200);
    let mut tail = listen(&served, "records", &headers("ann", HOUR_MS)).await;
    hear(&mut tail, "retry").await;
    let mut streams = watches(&served, 63).await;
    streams.push(tail);

    let late = async || {
        let mut stream = listen(&served, "latest?key=a", &headers("late", HOUR_MS)).await;
        hear(&mut stream, "}\n\n").await
    };
    assert!(late().await.contains(r#""code":"busy""#));

    assert_eq!(write(&served, "late", "second").await.0, 200);
    for stream in &mut streams {
        hear(stream, "second").await;
    }

    streams.pop();
    eventually("a free place", async || late().await.contains("second")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_not_mistaken_for_the_retry_of_a_cancelled_one() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    let admin = client.admin();
    admin
        .create_topic("orders")
        .partitions(1)
        .send()
        .await
        .unwrap();
    let writer = floe_client::ProducerPool::default().writer(&client);

    // Each round abandons a write at a later point at which it waits.
    for polls in 1..8 {
        let mut abandoned = writer.send("orders", Record::new("abandoned"), LIMIT);
        let mut left = polls;
        std::future::poll_fn(move |context| {
            if left == 0 {
                return std::task::Poll::Ready(());
            }
            left -= 1;
            abandoned.as_mut().poll(context).map(drop)
        })
        .await;

        let ack = writer
            .send("orders", Record::new("kept"), LIMIT)
            .await
            .unwrap();
        let stored = served
            .get(&format!("{ORDERS}/records/0/{}", ack.offset))
            .await;
        assert_eq!(stored["value"], "kept");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_users_of_several_consoles_leave_native_connections_for_other_clients() {
    if floe_env::open_files_hard_limit() < 4_096 {
        return floe_testkit::skip("this needs a hard limit of 4,096 open files");
    }

    const CONNECTIONS: usize = 600;
    let mut served = start(|config| config.client_connections_max = CONNECTIONS).await;
    let broker = served.node.broker();
    let options = ConsoleOptions {
        external_registry: None,
        client_addr: served.node.client_addr().to_string(),
        records: true,
        changes: true,
        hosts: Vec::new(),
    };

    // Each console alone could keep its 150 users, who have two connections each.
    let mut others = Vec::new();
    for _ in 0..3 {
        for number in 0..150 {
            assert_eq!(
                write(&served, &format!("user-{number}"), "here").await.0,
                200
            );
            assert!(broker.native_connections() < CONNECTIONS);
        }

        let listener = served.env.net.listen("127.0.0.1:0").await.unwrap();
        let next = Console::start(listener, broker.clone(), options.clone(), &served.env);
        others.push(std::mem::replace(&mut served.console, next));
    }

    let has_room = async || broker.native_connections() < CONNECTIONS / 2;
    eventually("idle users to be dropped", has_room).await;
}
