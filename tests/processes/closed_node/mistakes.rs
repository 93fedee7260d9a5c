//! Tests that mistakes which would silently weaken access control are refused or reported.

use std::fs;

use floe_client::{Acl, AclEdit, AclHost, NamePattern, Permission, ResourceKind, UserName};
use floe_tls::{Authority, Validity};
use tempfile::TempDir;

use super::ClosedNode;
use crate::process::{Node, refused, stdout};
use crate::tls::{ca, cert, settings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acl_that_can_never_match_is_refused_and_a_stored_one_is_reported() {
    let closed = ClosedNode::start(&[]);
    let (ca, file) = (
        ca(closed.secrets.path()),
        closed.secrets.path().join("password"),
    );
    let run = |command: &str| {
        let mut arguments: Vec<_> = command.split(' ').collect();
        arguments.extend(["--ca", &ca, "--user", "root"]);
        arguments.extend(["--password-file", file.to_str().unwrap()]);
        closed.node.floe(&arguments, b"")
    };
    for (options, code, words) in [
        (
            "eve --operation read --topic a,b",
            2,
            "no topic can match 'a,b'",
        ),
        ("eve --operation read --cluster", 2, "has no effect"),
        ("eve\u{200b} --operation read --topic a", 0, "invisible"),
        ("CN=a,\u{a0}O=b --operation all --cluster", 0, "subject"),
        (
            "eve --operation all --cluster --from 0.0.0.0",
            2,
            "no client",
        ),
        (
            "eve,bob --operation read --topic a",
            0,
            "one name, not a list",
        ),
        (
            "eve --operation read,write --topic a --group g",
            0,
            "3 ACLs",
        ),
    ] {
        refused(&run(&format!("acl add --deny {options}")), code, &[words]);
    }
    let removed = run("acl remove --deny eve --operation read,write --topic a --group g");
    refused(&removed, 0, &["3 ACLs"]);
    let admin = closed.native_login().await.admin();
    for (user, topic) in [("eve", "a,b"), ("User:eve", "a")] {
        let acl = Acl {
            kind: ResourceKind::Topic,
            name: NamePattern::Exactly(topic.to_owned()),
            user: UserName::new(user).ok(),
            permission: Permission::Deny,
            operation: None,
            host: AclHost::Any,
        };
        let error = admin.alter_acls(vec![AclEdit::Add(acl)]).await.unwrap_err();
        assert!(error.to_string().contains("match"), "{error}");
    }

    // Deleting the user turns the allow ACL into a deny ACL, which stands in for one that an earlier release stored.
    closed.as_root("access set --without-rules allow", b"");
    closed.as_root("user create ann", b"");
    closed.as_root("acl add --allow ann --operation write --group g", b"");
    closed.as_root("user delete ann", b"");
    let findings = || stdout(&run("doctor -o json"));
    assert!(
        findings().contains("Deny ann Write on group 'g'"),
        "{}",
        findings()
    );
    closed.as_root("acl remove --deny ann --operation write --group g", b"");
    assert!(!findings().contains("ineffective_acls"));
}

#[test]
fn an_outdated_revocation_list_is_reported() {
    let [home, secrets] = [(); 2].map(|()| TempDir::new().unwrap());
    let path = |name: &str| secrets.path().join(name);
    cert(secrets.path(), &["ca"]);
    let mut set = settings(&cert(secrets.path(), &["node"]));
    // A list is due for an update when its CA expires.
    let made = Authority::make(
        "former",
        Validity {
            now_s: 1_000_000_000,
            days: 1,
        },
    )
    .unwrap();
    let key = std::str::from_utf8(made.key.as_bytes()).unwrap();
    let former = Authority::read(&made.certificate, key).unwrap();
    fs::write(
        path("ca.crl"),
        former.revoke(None, None, 1_000_000_000).unwrap(),
    )
    .unwrap();
    let current = fs::read_to_string(path("ca.pem")).unwrap();
    fs::write(path("ca.pem"), current + &made.certificate).unwrap();
    set.push(format!("tls.crl={}", path("ca.crl").display()));
    let node = Node::start_set(home.path(), &set);
    node.until_ready();

    let findings = stdout(&node.floe(&["doctor", "-o", "json"], b""));
    assert!(findings.contains("crl_outdated"), "{findings}");
}
