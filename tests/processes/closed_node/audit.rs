//! The audit log of a node at the default log level.

use floe_client::{MoveOrder, NodeId, NodeOrder};
use serde_json::Value;

use super::*;

const DELETE_TOPICS: u8 = 20;
/// `eve:hunter2`, as a browser sends it.
const EVE_BASIC: &str = "ZXZlOmh1bnRlcjI=";

impl ClosedNode {
    /// Waits for an audit line that has these values, given as `field=value` with commas.
    pub(super) async fn audited(&self, fields: &str) -> Value {
        let matches = |line: &Value| {
            let mut fields = fields.split(',').map(|one| one.split_once('=').unwrap());
            line["target"] == "audit" && fields.all(|(name, value)| line[name] == value)
        };
        let found = timeout(PATIENCE, async {
            loop {
                let log = self.node.log();
                let mut lines = log
                    .lines()
                    .map(|line| serde_json::from_str(line).unwrap_or_default());
                if let Some(line) = lines.find(matches) {
                    return line;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        let found = found.await;
        found.unwrap_or_else(|_| panic!("no line with {fields}:\n{}", self.node.log()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_through_every_protocol_are_logged_with_principal_address_and_outcome() {
    let closed = ClosedNode::start(&["http.changes=true"]);
    let by_root = "event=change,principal=User:root,address=127.0.0.1,outcome=success";
    for (command, action) in [
        ("topic create t", "create_topic,resource=topic 't'"),
        (
            "topic alter t --partitions 2",
            "alter_topic,details=partitions=2",
        ),
        ("user create eve", "create_user,resource=user 'eve'"),
        (
            "acl add --allow eve --operation all --topic *",
            "create_acl",
        ),
        (
            "quota set --for-user eve producer_byte_rate=1000",
            "set_quota",
        ),
        ("user delete eve", "delete_acl,resource=topic '*'"),
        (
            "group seek g --topic t --to end",
            "reset_offsets,resource=group 'g'",
        ),
        ("group delete g", "delete_group"),
        ("cluster upgrade", "upgrade_cluster"),
    ] {
        closed.as_root(command, b"");
        closed
            .audited(&format!("{by_root},protocol=native,action={action}"))
            .await;
    }
    let mut kafka = closed.kafka_login(PASSWORD).await.unwrap();
    kafka_call(&mut kafka, DELETE_TOPICS, b"\0\0\0\x01\0\x01t\0\0\x75\x30").await;
    let deletion = "protocol=kafka,action=delete_topic,resource=topic 't'";
    closed.audited(&format!("{by_root},{deletion}")).await;
    let headers = format!("Authorization: Basic {BASIC}\r\nContent-Type: application/json\r\n");
    for (request, action) in [
        ("DELETE /api/v1/topics/hidden", "delete_topic"),
        ("POST /stopz", "stop_node"),
    ] {
        read_to_end(closed.send(&closed.machine(), request, &headers).await).await;
        closed
            .audited(&format!("{by_root},protocol=http,action={action}"))
            .await;
    }
    let admin = closed.native_login().await.admin();
    let unknown = admin
        .alter_topic("ledger")
        .config("sasl.password", "hunter2");
    unknown.send().await.unwrap_err();
    closed.audited("action=alter_topic,outcome=failure").await;
    let drain = admin.order_moves(MoveOrder::Node {
        node: NodeId(1),
        order: NodeOrder::Drain,
    });
    assert!(!drain.await.unwrap().is_ordered);
    closed.audited("action=drain_node,outcome=failure").await;
    closed.as_root("access open", b"");
    closed
        .audited(&format!("{by_root},action=open_cluster"))
        .await;
    assert!(!closed.node.log().contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_is_denied_once_and_not_at_every_refresh() {
    let closed = ClosedNode::start(&["http.changes=true"]);
    closed.as_root("user create eve --new-password-file -", b"hunter2");
    closed.as_root("acl add --allow eve --operation all --topic *", b"");
    let headers = format!("Authorization: Basic {EVE_BASIC}\r\nContent-Type: application/json\r\n");
    // A change makes the console refresh its snapshot before it answers the next request.
    let refreshed = async |topic: &str| {
        closed.as_root(&format!("topic create {topic}"), b"");
        let deletion = format!("DELETE /api/v1/topics/{topic}");
        read_to_end(closed.send(&closed.machine(), &deletion, &headers).await).await;
        closed.request("GET /api/v1/cluster", EVE_BASIC).await
    };
    for topic in ["a", "b"] {
        let page = refreshed(topic).await;
        assert!(page.contains(r#""reason":"denied""#), "{page}");
    }
    closed.as_root("acl add --allow eve --operation describe --cluster", b"");
    let page = refreshed("c").await;
    assert!(page.contains(r#""unknown":[]"#), "{page}");
    // The log is written in order, so all denials precede this line.
    closed
        .audited("action=create_topic,resource=topic 'c'")
        .await;
    let log = closed.node.log();
    let denials = log
        .lines()
        .filter(|line| line.contains(r#""event":"denial""#));
    assert_eq!(denials.count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_authentications_and_denials_are_logged_and_suppressed_ones_are_counted() {
    let closed = ClosedNode::start(&[]);
    let connect = async |user, password| {
        let client = Client::builder().from_env(closed.machine());
        let client = client.login(user, password);
        client.connect(closed.node.client_addr()).await
    };
    connect("eve\n\"}", "hunter2").await.unwrap_err();
    assert!(closed.kafka_login("hunter2").await.is_none());
    closed.request("GET /api/v1/topics", EVE_BASIC).await;
    for (protocol, user) in [("native", "eve\n\"}"), ("kafka", "root"), ("http", "eve")] {
        let failure = "event=authentication,outcome=failure,address=127.0.0.1";
        closed
            .audited(&format!(
                "{failure},protocol={protocol},principal=User:{user}"
            ))
            .await;
    }
    assert!(!closed.node.log().contains("hunter2"));

    closed.as_root("user create app --new-password-file -", b"first");
    let admin = connect("app", "first").await.unwrap().admin();
    for _ in 0..120 {
        admin.delete_group("g").await.unwrap_err();
    }
    let denial = "event=denial,principal=User:app,address=127.0.0.1";
    closed
        .audited(&format!("{denial},outcome=denied,resource=group 'g'"))
        .await;
    // A node reports the open window when it stops.
    closed.node.signal("TERM");
    let summary = closed
        .audited(&format!("{denial},outcome=suppressed"))
        .await;
    assert!(summary["suppressed"].as_u64().unwrap() > 0);
}
