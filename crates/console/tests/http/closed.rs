//! The console of a closed cluster: over TLS, to users, as far as they may.

use std::net::Ipv4Addr;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use floe_access::{
    AccessEdit, Grant, NamePattern, Operation, Permission, Principal, ResourceKind, Rule, Secret,
    UserName, password_edits,
};
use floe_env::Port;
use floe_tls::{
    Authority, ClientPorts, Mode, NodeTls, NodeTlsSettings, PrincipalRules, TlsFiles, Validity,
    client_env,
};

use super::*;

/// The machine of a node with a certificate, and that of a browser which trusts it.
pub(super) fn machines(dir: &Path) -> (Env, Env) {
    let env = Env::real().unwrap();
    let validity = Validity {
        now_s: env.clock.wall_ms() / 1000,
        days: 2,
    };
    let made = Authority::make("test", validity).unwrap();
    let key = std::str::from_utf8(made.key.as_bytes()).unwrap();
    let authority = Authority::read(&made.certificate, key).unwrap();
    let hosts = ["127.0.0.1".to_owned()];
    let node = authority.sign_nodes("floe", &[], &hosts, validity).unwrap();
    let path = |name: &str| dir.join(name);
    std::fs::write(path("ca.pem"), &made.certificate).unwrap();
    std::fs::write(path("node.pem"), &node.certificate).unwrap();
    std::fs::write(path("node.key"), node.key.as_bytes()).unwrap();
    let settings = NodeTlsSettings {
        clients: Some(ClientPorts {
            files: TlsFiles {
                cert: path("node.pem"),
                key: path("node.key"),
                ca: Some(path("ca.pem")),
            },
            ports: vec![(Port::Http, Mode::Optional), (Port::Client, Mode::Optional)],
            hosts: hosts.to_vec(),
            principals: PrincipalRules::CommonName,
        }),
        peers: None,
    };
    let of_node = NodeTls::load(&settings, &env).unwrap().around(&env);
    (of_node, client_env(&env, &path("ca.pem")).unwrap())
}

/// Status and body of a question over TLS, as this user.
pub(super) async fn ask_as(
    served: &TestServer,
    browser: &Env,
    user: &str,
    path: &str,
) -> (String, String) {
    send_as(served, browser, user, &format!("GET {path}"), "").await
}

/// Like `ask_as`, but `target` is a method and a path.
pub(super) async fn send_as(
    served: &TestServer,
    browser: &Env,
    user: &str,
    target: &str,
    body: &str,
) -> (String, String) {
    let addr = served.console.local_addr().to_string();
    let stream = browser.net.connect(&addr).await.unwrap().stream;
    let tls = browser.net.tls(Port::Client).unwrap();
    let mut stream = tls.connect(&addr, stream).await.unwrap().stream;
    let login = match user {
        "" => String::new(),
        user => format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(user)),
    };
    let request = format!(
        "{target} HTTP/1.1\r\nHost: {addr}\r\n{login}Content-Type: application/json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    answer(&mut stream).await
}

#[tokio::test(flavor = "multi_thread")]
async fn users_see_only_what_acls_allow_and_anonymous_clients_see_nothing() {
    let certs = tempfile::tempdir().unwrap();
    let (of_node, browser) = machines(certs.path());
    let served = serve_in(of_node, true, true).await;
    served.become_ready().await;
    let client = served.client().await;
    for topic in ["orders", "salaries"] {
        client.admin().create_topic(topic).send().await.unwrap();
    }

    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    };
    let [admin, ann] = ["admin", "ann"].map(|name| UserName::new(name).unwrap());
    let mut edits = Vec::new();
    for name in [&admin, &ann] {
        edits.extend(password_edits(
            name,
            &Secret::new("a:b"),
            [[1; 16], [2; 16]],
        ));
    }
    edits.extend([
        AccessEdit::SetSuperuser {
            user: admin,
            is_superuser: true,
        },
        AccessEdit::AddRule(Rule {
            kind: ResourceKind::Topic,
            name: NamePattern::Exactly("orders".to_owned()),
            user: Some(ann),
            grant: Grant {
                permission: Permission::Allow,
                operation: Some(Operation::Read),
                address: None,
            },
        }),
    ]);
    let broker = served.node.broker();
    broker.alter_access(&owner, edits).await.unwrap();
    // Nobody looks at passwords before: they may be those of a proxy.
    let proxied = "Authorization: Basic eDp5";
    assert_eq!(served.send("GET", "/metrics", proxied, "").await.0, 200);
    let close = vec![AccessEdit::SetClosed { is_closed: true }];
    broker.alter_access(&owner, close).await.unwrap();

    for path in ["/", "/topics", "/api/v1/topics", "/metrics", "/stopz"] {
        let (status, body) = served.send("GET", path, proxied, "").await;
        assert!(status == 403 && body.contains("https://"), "{path}: {body}");
        for user in ["", "ann:x", "nobody:a:b"] {
            let (status, _) = ask_as(&served, &browser, user, path).await;
            assert!(status.contains("401"), "{user} {path}: {status}");
        }
    }
    // A body that never comes is not waited for.
    let mut anonymous = served.connect().await;
    let head = b"GET /api/v1/topics HTTP/1.0\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n";
    anonymous.write_all(head).await.unwrap();
    assert!(answer(&mut anonymous).await.1.contains("tls_required"));
    let (_, body) = served.send("GET", "/readyz", "Accept: */*", "").await;
    assert_eq!(body, r#"{"ready":true}"#);

    let topics = |text: String| -> Vec<String> {
        let document: Value = serde_json::from_str(&text).unwrap();
        let topics = document["topics"].as_array().unwrap().iter();
        topics
            .map(|topic| topic["name"].as_str().unwrap().to_owned())
            .collect()
    };
    let of = async |user| ask_as(&served, &browser, user, "/api/v1/topics").await.1;
    assert_eq!(topics(of("ann:a:b").await), ["orders"]);
    assert_eq!(topics(of("admin:a:b").await), ["orders", "salaries"]);
    assert_eq!(
        topics(of("ann:a:b").await),
        ["orders"],
        "each has a look of his own"
    );
    let (status, _) = ask_as(&served, &browser, "ann:a:b", "/metrics").await;
    assert!(status.contains("403"), "{status}");
    let (status, _) = ask_as(&served, &browser, "admin:a:b", "/metrics").await;
    assert!(status.contains("200"), "{status}");

    let (status, body) = ask_as(&served, &browser, "ann:a:b", "/api/v1/topics/salaries").await;
    assert!(
        status.contains("403") && body.contains(r#""denied""#),
        "{status} {body}"
    );

    let colons = UserName::new("team:ops").unwrap();
    let edits = password_edits(&colons, &Secret::new("a:b"), [[1; 16], [2; 16]]);
    broker.alter_access(&owner, edits).await.unwrap();
    assert!(topics(of("team:ops:a:b").await).is_empty());

    // The console is no way around a denial by address.
    for (address, expected) in [([192, 0, 2, 1], "200"), ([127, 0, 0, 1], "403")] {
        let rule = AccessEdit::AddRule(Rule {
            kind: ResourceKind::Topic,
            name: NamePattern::Any,
            user: None,
            grant: Grant {
                permission: Permission::Deny,
                operation: Some(Operation::Write),
                address: Some(address.into()),
            },
        });
        broker.alter_access(&owner, vec![rule]).await.unwrap();
        let (status, _) = ask_as(&served, &browser, "ann:a:b", "/api/v1").await;
        assert!(status.contains(expected), "{status}");
    }
    served.stop().await;
}
