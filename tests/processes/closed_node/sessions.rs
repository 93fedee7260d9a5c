//! What the clients of a user see when the user is deleted, changes the password, or does not use TLS.

use floe_client::{Record, Start};

use super::*;

/// `app:first`, as a browser sends it.
const APP_BASIC: &str = "YXBwOmZpcnN0";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clients_of_a_deleted_user_fail_with_a_reason_though_the_name_is_created_again() {
    let closed = ClosedNode::start(&["http.records=true"]);
    let create = |password: &[u8]| {
        closed.as_root("user create app --new-password-file -", password);
        closed.as_root("acl add --allow app --operation all --topic ledger", b"");
    };
    create(b"first");
    let client = Client::builder().from_env(closed.machine());
    let client = client.login("app", "first");
    let client = client.connect(closed.node.client_addr()).await.unwrap();
    let producer = client.producer("ledger").build().await.unwrap();
    producer.send(Record::new("before")).await.unwrap();
    let reader = client.reader().assign("ledger", 0, Start::Start);
    let mut reader = reader.build().await.unwrap();
    reader.next().await.unwrap().unwrap();
    let headers = format!("Authorization: Basic {APP_BASIC}\r\nAccept: text/event-stream\r\n");
    let request = "GET /api/v1/topics/ledger/records";
    let mut tail = closed.send(&closed.machine(), request, &headers).await;
    tail.read_u8().await.unwrap();

    closed.as_root("user delete app", b"");
    create(b"second");
    closed.as_root("produce ledger", b"secret\n");
    let error = producer.send(Record::new("after")).await.unwrap_err();
    assert_eq!(error.access(), Some(AccessFault::LoginFailed), "{error}");
    let next = timeout(PATIENCE, reader.next()).await.unwrap();
    let error = next.unwrap().unwrap_err();
    assert!(error.to_string().contains("was deleted"), "{error}");
    let events = read_to_end(tail).await;
    assert!(
        events.contains("was deleted") && !events.contains("secret"),
        "{events}"
    );
}

#[test]
fn a_user_without_tls_is_named_before_the_cluster_closes_and_can_change_their_own_password() {
    let closed = ClosedNode::start(&[]);
    closed.as_root("user create app --new-password-file -", b"first");
    let (ca, file) = (ca(closed.secrets.path()), closed.secrets.path().join("app"));
    let as_app = |password: &str, arguments: &[&str], input: &[u8]| {
        fs::write(&file, password).unwrap();
        let login = ["--user", "app", "--password-file", file.to_str().unwrap()];
        closed.node.floe(&[arguments, &login].concat(), input)
    };
    let passwd = |name| {
        [
            "user",
            "passwd",
            name,
            "--new-password-file",
            "-",
            "--ca",
            &ca,
        ]
    };
    refused(&as_app("first", &passwd("root"), b"x"), 1, &["not allowed"]);
    refused(&as_app("first", &passwd("app"), b"second"), 0, &[]);
    let list = ["topic", "list", "--ca", &ca];
    refused(&as_app("first", &list, b""), 1, &["wrong"]);

    closed.as_root("access open", b"");
    eventually_blocking("the port accepts plaintext", || {
        as_app("second", &list[..2], b"").status.success()
    });
    let status = stdout(&closed.as_root("access status", b""));
    assert!(
        status.contains("without TLS, which a closed cluster refuses: User:app."),
        "{status}"
    );
    refused(&closed.as_root("access close --yes", b""), 0, &["User:app"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_acl_is_listed_in_full_or_not_at_all() {
    let closed = ClosedNode::start(&[]);
    let acl = "--deny app --operation read --topic ledger --from 10.0.0.0/8";
    closed.as_root(&format!("acl add {acl}"), b"");
    assert!(stdout(&closed.as_root("acl list", b"")).contains("10.0.0.0/8"));
    closed.as_root("quota list", b"");
    // This is the request that released clients send.
    let admin = closed.native_login().await.admin();
    let with_rules = floe_client::AccessQuestion { wants_rules: true };
    let refused = admin.access(with_rules).await.unwrap_err().to_string();
    assert!(refused.contains("address ranges"), "{refused}");
    closed.as_root(&format!("acl remove {acl}"), b"");
    assert_eq!(admin.access(with_rules).await.unwrap().rules, []);
}
