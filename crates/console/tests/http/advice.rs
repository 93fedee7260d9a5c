//! Advice about clients, and the blocking record on the page of a group.

use std::net::Ipv4Addr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use floe_access::{
    AccessEdit, Grant, NamePattern, Operation, Permission, Principal, ResourceKind, Rule, Secret,
    UserName, password_edits,
};
use floe_admin::health::{AdviceKind, ClientAdvice};
use floe_client::{Consumer, Start};
use floe_env::Port;
use floe_model::Acks;
use floe_testkit::eventually;

use super::closed::machines;
use super::*;

const PAGE: &str = "/api/v1/group?name=billing&stuck_after_ms=0";
const HOUR: Duration = Duration::from_secs(3600);

/// Produces two records that are 55 minutes old, and returns a consumer that has committed only the first.
async fn stuck_consumer(served: &TestServer, client: &Client, acks: Acks) -> Consumer {
    client
        .admin()
        .create_topic("orders")
        .partitions(1)
        .send()
        .await
        .unwrap();
    let producer = client.producer("orders").acks(acks).build().await.unwrap();
    for value in ["fine", "poison"] {
        let record = Record::new(value).timestamp_ms(served.env.clock.wall_ms() - 55 * 60_000);
        producer.send(record).await.unwrap();
    }
    let consumer = client
        .consumer("billing")
        .topics(["orders"])
        .start(Start::Start);
    let mut consumer = consumer.manual_commit().build().await.unwrap();
    consumer.next().await.unwrap().unwrap();
    consumer.commit().await.unwrap();
    consumer
}

async fn kinds(client: &Client, stuck_after: Duration) -> Vec<AdviceKind> {
    let admin = client.admin();
    let nodes = admin.cluster().await.unwrap().nodes;
    let found = Box::pin(ClientAdvice::ask(&admin, &nodes, stuck_after)).await;
    found.advice.iter().map(|row| row.finding).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_follows_what_producers_and_consumers_do() {
    use AdviceKind::{ConsumerStuck, RetentionOvertakes, WeakAcks};
    let served = serve_with(false, false).await;
    served.become_ready().await;
    let client = served.client().await;
    let mut consumer = stuck_consumer(&served, &client, Acks::Leader).await;
    let becomes = async |stuck_after, expected: &[AdviceKind]| {
        let is_given = async || kinds(&client, stuck_after).await == expected;
        eventually(&format!("{expected:?}"), is_given).await;
    };
    becomes(HOUR / 2, &[WeakAcks]).await;
    becomes(Duration::ZERO, &[ConsumerStuck, WeakAcks]).await;
    eventually("the advice", async || {
        served.get(PAGE).await["advice"][0]["offset"] == 1
    })
    .await;
    let page = served.get(PAGE).await.to_string();
    assert!(!page.contains("poison"), "records are disabled: {page}");

    let alter = client.admin().alter_topic("orders");
    alter
        .config("retention.ms", "3600000")
        .send()
        .await
        .unwrap();
    becomes(HOUR, &[RetentionOvertakes, WeakAcks]).await;

    consumer.next().await.unwrap().unwrap();
    consumer.commit().await.unwrap();
    becomes(Duration::ZERO, &[WeakAcks]).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_named_after_the_deletion_of_records_that_it_had_not_read() {
    let served = serve_with(false, false).await;
    served.become_ready().await;
    let client = served.client().await;
    let _consumer = stuck_consumer(&served, &client, Acks::Quorum).await;
    assert_eq!(kinds(&client, HOUR).await, []);

    let (admin, partition) = (client.admin(), floe_model::PartitionIndex(0));
    let end = floe_model::Offset(2);
    admin.trim("orders", partition, end).await.unwrap();
    eventually("the advice", async || {
        kinds(&client, HOUR).await == [AdviceKind::UnreadRecordsDeleted]
    })
    .await;
    served.stop().await;
}

async fn page_as(served: &TestServer, browser: &Env, name: &str) -> String {
    let addr = served.console.local_addr().to_string();
    let tls = browser.net.tls(Port::Client).unwrap();
    let stream = browser.net.connect(&addr).await.unwrap().stream;
    let mut stream = tls.connect(&addr, stream).await.unwrap().stream;
    let login = BASE64_STANDARD.encode(format!("{name}:secret"));
    let request =
        format!("GET {PAGE} HTTP/1.0\r\nHost: {addr}\r\nAuthorization: Basic {login}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    answer(&mut stream).await.1
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_viewer_who_may_read_the_topic_sees_the_blocking_record() {
    let certs = tempfile::tempdir().unwrap();
    let (of_node, browser) = machines(certs.path());
    let served = serve_in(of_node, true, false).await;
    served.become_ready().await;
    let user = |name: &str| UserName::new(name).unwrap();
    let password = |name| password_edits(&user(name), &Secret::new("secret"), [[1; 16], [2; 16]]);
    let mut edits: Vec<_> = ["admin", "bob", "eve"]
        .into_iter()
        .flat_map(password)
        .collect();
    edits.push(AccessEdit::SetSuperuser {
        user: user("admin"),
        is_superuser: true,
    });
    for (kind, user) in [
        (ResourceKind::Group, None),
        (ResourceKind::Topic, Some(user("bob"))),
    ] {
        let grant = Grant {
            permission: Permission::Allow,
            operation: Some(Operation::Describe),
            address: None,
        };
        edits.push(AccessEdit::AddRule(Rule {
            kind,
            name: NamePattern::Any,
            user,
            grant,
        }));
    }
    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    };
    let broker = served.node.broker();
    for edits in [edits, vec![AccessEdit::SetClosed { is_closed: true }]] {
        broker.alter_access(&owner, edits).await.unwrap();
    }
    let addr = served.node.client_addr().to_string();
    let connect = async |name: &str| {
        Client::builder()
            .login(name, "secret")
            .connect(&addr)
            .await
            .unwrap()
    };
    let client = connect("admin").await;
    let _consumer = stuck_consumer(&served, &client, Acks::Quorum).await;
    assert_eq!(kinds(&client, HOUR).await, []);

    for (name, text) in [
        ("admin", "poison"),
        ("bob", "stuck at offset 1 of orders-0"),
    ] {
        eventually(text, async || {
            page_as(&served, &browser, name).await.contains(text)
        })
        .await;
    }
    assert!(!page_as(&served, &browser, "bob").await.contains("poison"));
    let (eve, group) = (
        connect("eve").await.admin(),
        floe_model::GroupName::new("billing").unwrap(),
    );
    assert_eq!(
        eve.client_report(&addr, Some(&group)).await.unwrap().groups,
        []
    );
    served.stop().await;
}
