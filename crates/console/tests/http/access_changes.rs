//! Changes of users and ACLs, and who may make them.

use serde_json::json;

use super::closed::{machines, send_as};
use super::schema_changes::with_parsers;
use super::security::set_up;
use super::*;

pub(super) const ADMIN: &str = "admin:secret";
pub(super) const ANN: &str = "ann:secret";

/// A node that enforces ACLs, and a browser.
pub(super) struct Site {
    pub(super) served: TestServer,
    browser: Env,
    _certs: tempfile::TempDir,
}

impl Site {
    pub(super) async fn start(is_closed: bool) -> Self {
        let certs = tempfile::tempdir().unwrap();
        let (of_node, browser) = machines(certs.path());
        let served = serve_tuned(of_node, true, true, &with_parsers).await;
        served.become_ready().await;
        set_up(&served, is_closed).await;
        Self {
            served,
            browser,
            _certs: certs,
        }
    }

    pub(super) async fn expect(&self, code: u16, user: &str, target: &str, body: &Value) -> Value {
        let target = target.replace(' ', " /api/v1/");
        let (status, answer) = send_as(
            &self.served,
            &self.browser,
            user,
            &target,
            &body.to_string(),
        )
        .await;
        assert!(
            status.contains(&code.to_string()),
            "{user} {target} {body}: {status} {answer}"
        );
        serde_json::from_str(&answer).unwrap()
    }
}

fn ann_alters_the_cluster() -> Value {
    json!({
        "user": "ann", "permission": "allow", "operation": "Alter", "resource": "cluster",
        "pattern": "literal", "name": "kafka-cluster", "from": "127.0.0.0/8",
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_and_ordinary_users_change_nothing() {
    for is_closed in [false, true] {
        let site = Site::start(is_closed).await;
        let version = site.served.node.broker().access().version();
        for (target, body) in [
            ("POST users", json!({ "user": "bob", "password": "p" })),
            ("PATCH user?name=admin", json!({ "password": "p" })),
            ("PATCH user?name=ann", json!({ "superuser": true })),
            ("DELETE user?name=admin", json!({})),
            ("PATCH acls", json!({ "add": [ann_alters_the_cluster()] })),
        ] {
            site.expect(403, ANN, target, &body).await;
            site.expect(if is_closed { 401 } else { 403 }, "", target, &body)
                .await;
        }
        assert_eq!(site.served.node.broker().access().version(), version);
        site.served.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_created_changed_and_deleted() {
    let site = Site::start(true).await;
    let bob = json!({ "user": "bob", "password": "first" });
    let (password, promotion) = (
        json!({ "password": "second" }),
        json!({ "superuser": true }),
    );
    let (grant, none) = (json!({ "add": [ann_alters_the_cluster()] }), json!({}));
    for (code, user, target, body) in [
        (200, ADMIN, "PATCH acls", &grant),
        (404, ANN, "PATCH user?name=bob", &password),
        (200, ANN, "POST users", &bob),
        (409, ANN, "POST users", &bob),
        (400, ANN, "PATCH user?name=bob", &none),
        (400, ANN, "PATCH user?name=bob", &json!({ "password": "" })),
        // Only a superuser changes superusers.
        (403, ANN, "PATCH user?name=bob", &promotion),
        (403, ANN, "PATCH user?name=admin", &password),
        (400, ADMIN, "DELETE user?name=admin", &none),
        (200, "bob:first", "PATCH user?name=bob", &password),
        (401, "bob:first", "GET users", &none),
        (403, "bob:second", "GET users", &none),
        (200, ADMIN, "PATCH user?name=bob", &promotion),
        (200, "bob:second", "GET users", &none),
        (200, ADMIN, "DELETE user?name=bob", &none),
        (404, ADMIN, "DELETE user?name=bob", &none),
        (401, "bob:second", "GET users", &none),
    ] {
        site.expect(code, user, target, body).await;
    }
    let number = json!({ "user": "bob", "password": 4711 });
    let refusal = site.expect(400, ADMIN, "POST users", &number).await;
    assert!(!refusal.to_string().contains("4711"), "{refusal}");
    site.served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_are_changed_completely_or_not_at_all() {
    let site = Site::start(true).await;
    let list = async || site.expect(200, ADMIN, "GET acls", &json!({})).await["acls"].take();
    let patch = async |code, body: Value| site.expect(code, ADMIN, "PATCH acls", &body).await;
    let before = list().await;
    let with = |field: &str, value: &str| {
        let mut acl = before[0].clone();
        acl[field] = value.into();
        acl
    };
    for (field, value) in [
        ("name", "a,b"),
        ("name", ""),
        ("from", "db1"),
        ("operation", "Eat"),
        ("permission", ""),
        ("host", "*"),
    ] {
        patch(
            400,
            json!({ "remove": before, "add": [with(field, value)] }),
        )
        .await;
    }
    patch(
        404,
        json!({ "remove": [before[0], with("pattern", "literal")] }),
    )
    .await;
    assert_eq!(list().await, before);

    let odd = with("user", "ann,bob");
    let changed = patch(200, json!({ "remove": before, "add": [odd] })).await;
    assert!(changed["warnings"].to_string().contains("not a list"));
    assert_eq!(list().await, json!([odd]));
    site.served.stop().await;
}
