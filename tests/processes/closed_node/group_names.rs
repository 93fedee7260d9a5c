//! Tests that a client certificate cannot obtain the ACLs of a token's group through its name.

use std::fs;

use floe_client::Client;
use floe_env::{Env, ReservedPort};
use floe_tls::{Authority, TlsFiles, Validity, certified_env};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::{ClosedNode, METADATA, PATIENCE, over_tls, read_to_end, sized};

/// Whether a certificate for `Group:devs` can see that group's topic on the Kafka, HTTP and native ports.
async fn has_group_acls(settings: &[&str]) -> [bool; 3] {
    let closed = ClosedNode::start(&[&["tls.principal=CN"], settings].concat());
    closed.as_root("acl add --allow Group:devs --producer --topic ledger", b"");
    let (env, dir) = (Env::real().unwrap(), closed.secrets.path());
    let text = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let validity = Validity {
        now_s: env.clock.wall_ms() / 1000,
        days: 1,
    };
    let authority = Authority::read(&text("ca.pem"), &text("ca.key")).unwrap();
    let issued = authority.sign_client("Group:devs", validity).unwrap();
    let files = TlsFiles {
        cert: dir.join("devs.pem"),
        key: dir.join("devs.key"),
        ca: Some(dir.join("ca.pem")),
    };
    fs::write(&files.cert, &issued.certificate).unwrap();
    fs::write(&files.key, issued.key.as_bytes()).unwrap();
    let machine = certified_env(&env, &files).unwrap();

    // The node closes the connection of an anonymous Kafka client without a response.
    let all_topics = [0, METADATA, 0, 1, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];
    let mut kafka = over_tls(&machine, &closed.kafka).await;
    kafka.write_all(&sized(&all_topics)).await.unwrap();
    kafka.flush().await.unwrap();
    let mut response = [0; 1024];
    let read = timeout(PATIENCE, kafka.read(&mut response)).await.unwrap();
    let kafka = String::from_utf8_lossy(&response[..read.unwrap_or(0)]).contains("ledger");

    let http = read_to_end(closed.send(&machine, "GET /api/v1/topics", "").await).await;

    let builder = Client::builder().from_env(machine);
    let native = match builder.connect(closed.node.client_addr()).await {
        Ok(client) => client.admin().describe_topic("ledger").await.is_ok(),
        Err(_) => false,
    };
    [kafka, http.contains("ledger"), native]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_with_the_name_of_a_group_is_ignored_only_with_single_sign_on() {
    assert_eq!(has_group_acls(&[]).await, [true; 3]);
    // A node starts although its identity provider is unreachable.
    let provider = ReservedPort::any().unwrap();
    let url = format!("oauth.jwks_url=http://{}/keys", provider.addr());
    let settings = [
        "oauth.issuer=test",
        "oauth.audience=floe",
        "oauth.principal_claim=sub",
        &url,
    ];
    assert_eq!(has_group_acls(&settings).await, [false; 3]);
}
