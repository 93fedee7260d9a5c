//! Who may change the log level and collect a support bundle, and what a bundle never contains.

use std::path::Path;

use floe_testkit::until;
use floe_token::SigningKey;
use serde_json::json;

use super::*;
use crate::debugging::{gap, has_line, json_of};

const RECORD_KEY: &str = "planted-record-key";
const RECORD_VALUE: &str = "planted-record-value";
const HEADER_NAME: &str = "planted-header-name";
const HEADER_VALUE: &str = "planted-header-value";
const NEW_PASSWORD: &str = "planted-new-password";
const WRONG_PASSWORD: &str = "planted-wrong-password";
/// A password that a user has typed in the place of the name.
const MISPLACED_PASSWORD: &str = "planted-misplaced-password";

impl ClosedNode {
    /// Runs a command, which may fail, over TLS with these credentials.
    fn run_with(&self, credentials: &[&str], command: &str) -> Output {
        let ca = ca(self.secrets.path());
        let mut arguments: Vec<_> = command.split(' ').collect();
        arguments.extend(["--ca", &ca]);
        arguments.extend_from_slice(credentials);
        self.node.floe(&arguments, b"")
    }

    /// Runs a command as a user whose password is that of `root`.
    fn run_as(&self, user: &str, command: &str) -> Output {
        let file = self.secrets.path().join("password");
        let credentials = ["--user", user, "--password-file", file.to_str().unwrap()];
        self.run_with(&credentials, command)
    }
}

/// Writes and reads records, with a key in two partitions, which the doctor's report quotes.
async fn plant_records(closed: &ClosedNode) -> Vec<String> {
    let table = "--config cleanup.policy=compact --config key.index.enable=true";
    closed.as_root(&format!("topic create prices -p 2 {table}"), b"");

    for partition in 0..2 {
        let record = format!("--key {RECORD_KEY} --header {HEADER_NAME}={HEADER_VALUE}");
        let command = format!("produce prices -p {partition} {record}");
        closed.as_root(&command, format!("{RECORD_VALUE}\n").as_bytes());
    }

    let consumed = closed.as_root("consume prices --until-end", b"");
    assert!(stdout(&consumed).contains(RECORD_VALUE));
    until("the finding that quotes the key", || {
        let report = stdout(&closed.run_as("root", "doctor"));
        report.contains(RECORD_KEY).then_some(())
    })
    .await;

    let planted = [RECORD_KEY, RECORD_VALUE, HEADER_NAME, HEADER_VALUE];
    planted.map(str::to_owned).into()
}

/// Uses right and wrong passwords with every protocol.
async fn plant_passwords(closed: &ClosedNode) -> Vec<String> {
    let creation = "user create ann --new-password-file -";
    closed.as_root(creation, NEW_PASSWORD.as_bytes());
    closed.page("/api/v1/topics").await;
    assert!(closed.kafka_login(PASSWORD).await.is_some());

    let machine = closed.machine();
    for (user, password) in [("ann", WRONG_PASSWORD), (MISPLACED_PASSWORD, "ann")] {
        let client = Client::builder().from_env(machine.clone());
        let client = client.login(user, password);
        client.connect(closed.node.client_addr()).await.unwrap_err();

        let connection = kafka_login(&machine, &closed.kafka, user, password).await;
        assert!(connection.is_none());
    }

    let local_key = fs::read_to_string(closed.home.path().join("data/local.key")).unwrap();
    let mut lines = local_key.lines();
    let local_password = lines.find_map(|line| line.strip_prefix("password = "));
    let local_password = local_password.unwrap().trim_matches('"');

    let planted = [
        PASSWORD,
        BASIC,
        NEW_PASSWORD,
        WRONG_PASSWORD,
        MISPLACED_PASSWORD,
        local_password,
    ];
    planted.map(str::to_owned).into()
}

/// Presents a valid token and one for another audience. Returns their claims and signatures.
fn plant_tokens(closed: &ClosedNode, key: &SigningKey, dir: &Path) -> Vec<String> {
    let expiry_s = Env::real().unwrap().clock.wall_ms() / 1000 + 3600;
    let file = dir.join("token");
    let credentials = ["--token-file", file.to_str().unwrap()];

    let mut planted = Vec::new();
    for (audience, code) in [("floe", 0), ("other", 1)] {
        let claims = json!({ "iss": "provider", "aud": audience, "sub": "bob", "exp": expiry_s });
        let token = key.sign(&claims).unwrap();
        fs::write(&file, &token).unwrap();

        refused(&closed.run_with(&credentials, "topic list"), code, &[]);
        planted.extend(token.split('.').skip(1).map(str::to_owned));
    }
    planted
}

/// The full lines of the private key with which the node serves TLS.
fn private_key_lines(closed: &ClosedNode) -> Vec<String> {
    let mut settings = closed.set.iter();
    let path = settings.find_map(|pair| pair.strip_prefix("tls.key="));
    let pem = fs::read_to_string(path.unwrap()).unwrap();

    let full_lines = pem.lines().filter(|line| line.len() >= 64);
    let lines: Vec<_> = full_lines.map(str::to_owned).collect();
    assert!(!lines.is_empty());
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_contains_no_record_password_token_or_private_key() {
    let provider = TempDir::new().unwrap();
    let key = SigningKey::generate().unwrap();
    let key_set = provider.path().join("keys.json");
    fs::write(&key_set, key.key_set()).unwrap();

    // The setting raises the level of the libraries too, which the command cannot do.
    let closed = ClosedNode::start(&[
        "log.level=debug,floe=info",
        "oauth.issuer=provider",
        "oauth.audience=floe",
        "oauth.principal_claim=sub",
        &format!("oauth.jwks_file={}", key_set.display()),
    ]);
    closed.as_root("node log-level 1 debug", b"");

    let mut planted = Box::pin(plant_records(&closed)).await;
    planted.extend(Box::pin(plant_passwords(&closed)).await);
    planted.extend(plant_tokens(&closed, &key, provider.path()));
    planted.extend(private_key_lines(&closed));

    let output = closed.as_root("doctor --bundle -", b"");
    let bundle = json_of(&output, 0);
    let node = &bundle["nodes"][0];
    assert_eq!(bundle["incomplete"], json!([]));
    assert_eq!(node["build"], bundle["created_by"]);
    assert!(node["settings"].to_string().contains("tls.key"));
    assert!(has_line(&node["metrics"], "floe_build_info"));
    assert!(has_line(&node["log"], "authentication failed"));
    assert!(!has_line(&node["log"], r#""target":"audit""#));

    let text = stdout(&output);
    for secret in planted {
        assert!(!text.contains(&secret), "the bundle contains {secret}");

        let as_numbers = format!("{:?}", secret.as_bytes());
        let as_numbers = as_numbers.trim_matches(['[', ']']);
        assert!(!text.contains(as_numbers), "the bundle encodes {secret}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn debugging_is_authorized_and_cannot_silence_the_audit_log() {
    let closed = ClosedNode::start(&[]);
    closed.as_root("user create ann --new-password-file -", PASSWORD.as_bytes());
    closed.as_root("acl add --allow ann --operation describe --cluster", b"");

    let change = "event=change,principal=User:root,resource=node 1,outcome=success";
    let details = r#"details=level="off" duration_ms=600000 modules=[]"#;
    closed.as_root("node log-level 1 off", b"");
    closed
        .audited(&format!("{change},action=set_log_level,{details}"))
        .await;

    let denied = closed.run_as("ann", "node log-level 1 debug");
    refused(&denied, 1, &["--operation AlterConfigs --cluster"]);
    closed
        .audited("event=denial,principal=User:ann,action=AlterConfigs")
        .await;

    let bundle = json_of(&closed.run_as("ann", "doctor --bundle -"), 5);
    let node = &bundle["nodes"][0];
    assert!(has_line(&node["metrics"], "floe_build_info"));
    assert!(node["log"].is_null() && node["settings"].is_null());
    assert_eq!(bundle["cluster"]["topics"], json!([]));

    let reason = gap(&bundle, "node", Some("1"));
    for text in ["log lines", "Alter on", "settings", "DescribeConfigs on"] {
        assert!(reason.contains(text), "{reason}");
    }
    assert!(gap(&bundle, "topic", Some("*")).contains("ACLs hide"));

    closed.as_root("node log-level 1 --reset", b"");
    closed
        .audited(&format!("{change},action=reset_log_level"))
        .await;
    let levels = json_of(&closed.as_root("node log-level 1 -o json", b""), 0);
    assert!(levels["nodes"][0]["override"].is_null(), "{levels}");
}
