//! ACLs and quotas apply to gets and watches, over the native protocol and over HTTP.

use std::net::Ipv4Addr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use floe_access::{
    AccessEdit, Grant, NamePattern, Operation, Permission, Principal, QuotaEntity, QuotaKey,
    QuotaName, QuotaRate, ResourceKind, Rule, Secret, UserName, password_edits,
};
use floe_client::{AccessFault, Change, Producer};
use floe_env::Port;

use super::closed::machines;
use super::latest::{PATH, create_table};
use super::records::hear;
use super::*;

const PASSWORD: &str = "secret";

/// A node that requires authentication, with the key `a` in its table. Ann may read the table, and Bob may not.
struct Secured {
    served: TestServer,
    browser: Env,
    producer: Producer,
    _certs: tempfile::TempDir,
}

fn user(name: &str) -> UserName {
    UserName::new(name).unwrap()
}

fn rule(name: &str, permission: Permission, operation: Operation) -> Rule {
    Rule {
        kind: ResourceKind::Topic,
        name: NamePattern::Exactly("couriers".to_owned()),
        user: Some(user(name)),
        grant: Grant {
            permission,
            operation: Some(operation),
            address: None,
        },
    }
}

async fn alter(served: &TestServer, edits: Vec<AccessEdit>) {
    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    };
    let broker = served.node.broker();
    broker.alter_access(&owner, edits).await.unwrap();
}

async fn client_of(served: &TestServer, name: &str) -> Client {
    let addr = served.node.client_addr().to_string();
    let builder = Client::builder().login(name, PASSWORD);
    builder.connect(&addr).await.unwrap()
}

impl Secured {
    async fn start() -> Self {
        let certs = tempfile::tempdir().unwrap();
        let (of_node, browser) = machines(certs.path());
        let served = serve_in(of_node, true, true).await;
        drop(create_table(&served, &["a"]).await);
        let salts = [[1; 16], [2; 16]];
        let passwords = ["admin", "ann", "bob"]
            .map(|name| password_edits(&user(name), &Secret::new(PASSWORD), salts));
        let mut edits: Vec<_> = passwords.into_iter().flatten().collect();
        edits.extend([
            AccessEdit::SetSuperuser {
                user: user("admin"),
                is_superuser: true,
            },
            AccessEdit::AddRule(rule("ann", Permission::Allow, Operation::Read)),
            AccessEdit::AddRule(rule("ann", Permission::Allow, Operation::Describe)),
            AccessEdit::AddRule(rule("bob", Permission::Allow, Operation::Describe)),
        ]);
        alter(&served, edits).await;
        alter(&served, vec![AccessEdit::SetClosed { is_closed: true }]).await;
        let admin = client_of(&served, "admin").await;
        Self {
            producer: admin.producer("couriers").build().await.unwrap(),
            served,
            browser,
            _certs: certs,
        }
    }

    async fn listen(&self, name: &str, query: &str) -> Stream {
        let (net, addr) = (
            &self.browser.net,
            self.served.console.local_addr().to_string(),
        );
        let stream = net.connect(&addr).await.unwrap().stream;
        let tls = net.tls(Port::Client).unwrap();
        let mut stream = tls.connect(&addr, stream).await.unwrap().stream;
        let login = BASE64_STANDARD.encode(format!("{name}:{PASSWORD}"));
        let request = format!(
            "GET {PATH}?{query} HTTP/1.1\r\nHost: {addr}\r\nAccept: text/event-stream\r\n\
             Authorization: Basic {login}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        stream
    }

    /// Applies `edit` while Ann has a stream of a key and one of a prefix. Both must end without the next record.
    async fn ends_streams(&self, edit: AccessEdit) {
        let mut streams = Vec::new();
        for query in ["key=a", "prefix=a"] {
            let mut stream = self.listen("ann", query).await;
            hear(&mut stream, "first").await;
            streams.push(stream);
        }
        alter(&self.served, vec![edit]).await;
        let record = Record::new("withheld").key("a");
        self.producer.send(record).await.unwrap();
        for stream in &mut streams {
            let heard = hear(stream, r#""code":"denied""#).await;
            assert!(!heard.contains("withheld"), "{heard}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_are_not_shared_between_users_and_end_when_read_is_revoked() {
    let secured = Secured::start().await;
    let mut allowed = secured.listen("admin", "key=a").await;
    hear(&mut allowed, "first").await;
    let mut refused = secured.listen("bob", "key=a").await;
    let heard = hear(&mut refused, r#""code":"denied""#).await;
    assert!(!heard.contains("first"), "{heard}");

    let ann = client_of(&secured.served, "ann").await;
    let table = ann.table("couriers").await.unwrap();
    let mut watch = table.watch().keys(["a"]).start();
    assert!(matches!(watch.next().await, Some(Ok(Change::Record(_)))));
    let revocation = AccessEdit::RemoveRule(rule("ann", Permission::Allow, Operation::Read));
    let (next, ()) = tokio::join!(watch.next(), secured.ends_streams(revocation));
    let refusals = [
        next.unwrap().unwrap_err(),
        table.get("a").await.unwrap_err(),
        table.list().start().next().await.unwrap().unwrap_err(),
    ];
    for refusal in refusals {
        assert_eq!(refusal.access(), Some(AccessFault::Denied), "{refusal}");
    }
    assert!(watch.next().await.is_none());
    hear(&mut allowed, "withheld").await;
    secured.served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_address_is_denied() {
    let secured = Secured::start().await;
    // The cluster still lets Ann read, so only the console can end the streams.
    let mut denial = rule("ann", Permission::Deny, Operation::Write);
    denial.grant.address = Some(Ipv4Addr::LOCALHOST.into());
    secured.ends_streams(AccessEdit::AddRule(denial)).await;
    secured.served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gets_and_watches_count_against_the_consumer_quota() {
    const RATE: f64 = 10_000.0;
    let secured = Secured::start().await;
    let served = &secured.served;
    // Reading this record once uses the quota of a minute.
    let large = Record::new(vec![b'v'; 600_000]).key("large");
    secured.producer.send(large).await.unwrap();
    let quota = AccessEdit::SetQuota {
        entity: QuotaEntity::Client {
            user: Some(QuotaName::Default),
            client_id: None,
        },
        key: QuotaKey::ConsumerByteRate,
        rate: QuotaRate::new(RATE),
    };
    let reading = AccessEdit::AddRule(rule("bob", Permission::Allow, Operation::Read));
    alter(served, vec![quota, reading]).await;
    for name in ["ann", "bob"] {
        let table = client_of(served, name).await.table("couriers").await;
        let table = table.unwrap().timeout(LIMIT);
        assert!(table.get("a").await.unwrap().is_some());
        match name {
            "ann" => assert!(table.get("large").await.unwrap().is_some()),
            _ => drop(hear(&mut secured.listen(name, "key=large").await, "vvv").await),
        }
        // Partitions without the key still respond. Otherwise this would last until the quota is available again.
        assert_eq!(table.get("absent").await.unwrap(), None);
        let hasty = table.timeout(Duration::from_millis(1500));
        let refusal = hasty.get("a").await.unwrap_err();
        assert!(refusal.is_retriable(), "{refusal}");
        assert!(refusal.to_string().contains("quota"), "{name}: {refusal}");
    }
    secured.served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_user_is_deleted() {
    let secured = Secured::start().await;
    let deletion = AccessEdit::RemoveUser { user: user("ann") };
    secured.ends_streams(deletion).await;
    secured.served.stop().await;
}
