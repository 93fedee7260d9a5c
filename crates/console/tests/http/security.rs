//! The lists of users, ACLs and quotas.

use std::net::Ipv4Addr;

use floe_access::{
    AccessEdit, Grant, NamePattern, Operation, Permission, Principal, QuotaEntity, QuotaKey,
    QuotaName, QuotaRate, ResourceKind, Rule, Secret, UserName, password_edits,
};
use serde_json::json;

use super::closed::{ask_as, machines};
use super::*;

/// Creates the superuser `admin` and the user `ann`, who may read three topic prefixes and has a quota.
pub(super) async fn set_up(served: &TestServer, is_closed: bool) {
    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    };
    let [admin, ann] = ["admin", "ann"].map(|name| UserName::new(name).unwrap());
    let mut edits = Vec::new();
    for name in [&admin, &ann] {
        let salts = [[1; 16], [2; 16]];
        edits.extend(password_edits(name, &Secret::new("secret"), salts));
    }
    edits.extend(["a.", "b.", "c."].map(|prefix| {
        AccessEdit::AddRule(Rule {
            kind: ResourceKind::Topic,
            name: NamePattern::Prefix(prefix.to_owned()),
            user: Some(ann.clone()),
            grant: Grant {
                permission: Permission::Allow,
                operation: Some(Operation::Read),
                address: None,
            },
        })
    }));
    edits.push(AccessEdit::SetSuperuser {
        user: admin,
        is_superuser: true,
    });
    edits.push(AccessEdit::SetQuota {
        entity: QuotaEntity::Client {
            user: Some(QuotaName::Named("ann".to_owned())),
            client_id: Some(QuotaName::Default),
        },
        key: QuotaKey::ProducerByteRate,
        rate: QuotaRate::new(1e6),
    });
    let broker = served.node.broker();
    broker.alter_access(&owner, edits).await.unwrap();
    if is_closed {
        let close = vec![AccessEdit::SetClosed { is_closed }];
        broker.alter_access(&owner, close).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_acls_and_quotas_are_listed_searched_and_paged() {
    let served = serve().await;
    served.become_ready().await;
    assert_eq!(served.get("/api/v1/users").await["access"], "open");
    set_up(&served, false).await;
    let users = served.get("/api/v1/users?search=ADM").await;
    let mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    let admin = json!({ "user": "admin", "superuser": true, "mechanisms": mechanisms });
    assert_eq!(users["users"], json!([admin]), "and no credentials");
    assert_eq!(users["access"], "prepared");

    let first = served.get("/api/v1/acls?limit=2").await;
    assert_eq!(first["total"], 3);
    let acl = json!({
        "user": "ann", "permission": "allow", "operation": "Read", "resource": "topic",
        "pattern": "prefixed", "name": "a.", "from": "*",
    });
    assert_eq!(first["acls"][0], acl);
    let after = first["next"].as_str().unwrap().replace(' ', "+");
    let rest = served.get(&format!("/api/v1/acls?after={after}")).await;
    assert_eq!(rest["acls"][0]["name"], "c.");
    assert!(rest["next"].is_null(), "{rest}");

    let quota = json!({
        "user": "ann", "client_id": "default", "address": null,
        "quota": "producer_byte_rate", "limit": 1e6,
    });
    assert_eq!(served.get("/api/v1/quotas").await["quotas"], json!([quota]));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lists_require_the_describe_permission_on_the_cluster() {
    let certs = tempfile::tempdir().unwrap();
    let (of_node, browser) = machines(certs.path());
    let served = serve_in(of_node, true, true).await;
    served.become_ready().await;
    set_up(&served, true).await;
    for path in ["/api/v1/users", "/api/v1/acls", "/api/v1/quotas"] {
        for (user, expected) in [("", "401"), ("ann:secret", "403"), ("admin:secret", "200")] {
            let (status, body) = ask_as(&served, &browser, user, path).await;
            assert!(status.contains(expected), "{user} {path}: {status} {body}");
        }
    }
    served.stop().await;
}
