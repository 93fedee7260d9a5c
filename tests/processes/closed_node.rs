//! Tests each port of one node that requires TLS and authentication: with passwords, with certificates and with many
//! unauthenticated connections.

mod audit;
mod credential_files;
mod debugging;
mod group_names;
mod mistakes;
mod sessions;
mod workers;

use std::fs;
use std::process::Output;
use std::time::Duration;

use floe_client::{AccessFault, Client, ErrorCode, ErrorKind};
use floe_env::{Env, Port, ReservedPort, Stream, lift_open_files_limit};
use floe_testkit::{eventually, eventually_blocking};
use floe_tls::{TlsFiles, certified_env, client_env};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::closing::files;
use crate::ledger::Workload;
use crate::process::{Node, floe, refused, stdout};
use crate::tls::{ca, cert, flags, settings};

const PASSWORD: &str = "correct-horse-battery";
/// `root:` and the password, as a browser sends them.
const BASIC: &str = "cm9vdDpjb3JyZWN0LWhvcnNlLWJhdHRlcnk=";
const PATIENCE: Duration = Duration::from_secs(60);

/// A node whose superuser is `root`, with the topics `ledger` and `hidden`.
struct ClosedNode {
    node: Node,
    set: Vec<String>,
    home: TempDir,
    secrets: TempDir,
    kafka: ReservedPort,
    http: ReservedPort,
}

impl ClosedNode {
    fn start(more: &[&str]) -> Self {
        let [home, secrets] = [(); 2].map(|()| TempDir::new().unwrap());
        let [kafka, http] = [(); 2].map(|()| ReservedPort::any().unwrap());
        let first = secrets.path().join("first");
        fs::write(&first, format!("root:{PASSWORD}")).unwrap();
        fs::write(secrets.path().join("password"), PASSWORD).unwrap();
        cert(secrets.path(), &["ca"]);
        let mut set = settings(&cert(secrets.path(), &["node"]));
        set.extend([
            "access.closed=true".to_owned(),
            format!("access.first_user_file={}", first.display()),
            format!("listeners.kafka={}", kafka.addr()),
            format!("listeners.http={}", http.addr()),
        ]);
        set.extend(more.iter().map(|&pair| pair.to_owned()));
        let node = Node::start_set(home.path(), &set);
        let closed = Self {
            node,
            set,
            home,
            secrets,
            kafka,
            http,
        };
        // At once: the user of the file is not refused for coming before he is made.
        closed.as_root("topic create ledger", b"");
        closed.as_root("topic create hidden", b"");
        closed
    }

    fn as_root(&self, command: &str, input: &[u8]) -> Output {
        let (ca, file) = (
            ca(self.secrets.path()),
            self.secrets.path().join("password"),
        );
        let mut arguments: Vec<_> = command.split(' ').collect();
        arguments.extend(["--ca", &ca, "--user", "root"]);
        arguments.extend(["--password-file", file.to_str().unwrap()]);
        let output = self.node.floe(&arguments, input);
        assert!(output.status.success(), "{command}: {output:?}");
        output
    }

    /// The machine of a client that trusts the node.
    fn machine(&self) -> Env {
        client_env(&Env::real().unwrap(), &self.secrets.path().join("ca.pem")).unwrap()
    }

    async fn native_login(&self) -> Client {
        let client = Client::builder()
            .from_env(self.machine())
            .login("root", PASSWORD);
        client.connect(self.node.client_addr()).await.unwrap()
    }

    /// A Kafka connection of `root`, if the password is his.
    async fn kafka_login(&self, password: &str) -> Option<Stream> {
        kafka_login(&self.machine(), &self.kafka, "root", password).await
    }

    /// Sends an HTTP request such as `GET /`, with more header lines.
    async fn send(&self, machine: &Env, request: &str, headers: &str) -> Stream {
        let mut stream = over_tls(machine, &self.http).await;
        let head = format!("{request} HTTP/1.0\r\nHost: localhost\r\n{headers}\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        stream
    }

    /// The response to an HTTP request with these Basic credentials.
    async fn request(&self, request: &str, basic: &str) -> String {
        let header = format!("Authorization: Basic {basic}\r\n");
        read_to_end(self.send(&self.machine(), request, &header).await).await
    }

    async fn page(&self, path: &str) -> String {
        let answer = self.request(&format!("GET {path}"), BASIC).await;
        assert!(answer.contains(" 200 OK"), "{answer}");
        answer
    }
}

#[test]
fn deleting_records_requires_the_permission_to_check_for_compaction() {
    let closed = ClosedNode::start(&[]);
    let file = closed.secrets.path().join("password");
    let (ca, file) = (ca(closed.secrets.path()), file.to_str().unwrap());
    closed.as_root(&format!("user create ann --new-password-file {file}"), b"");
    closed.as_root("produce ledger", b"a\n");
    let delete_with = |operation: &str| {
        let grant = format!("acl add --allow ann --operation {operation} --topic ledger");
        closed.as_root(&grant, b"");
        let mut arguments = vec!["topic", "delete-records", "ledger", "--before", "end"];
        arguments.extend(["--ca", &ca, "--user", "ann", "--password-file", file]);
        closed.node.floe(&arguments, b"")
    };
    let words = ["nothing was deleted", "DescribeConfigs"];
    refused(&delete_with("Delete"), 1, &words);
    let words = ["deleted records from 1 partition"];
    refused(&delete_with("DescribeConfigs"), 0, &words);
}

#[test]
fn only_a_user_to_whom_acls_apply_is_told_that_they_may_hide_topics() {
    let closed = ClosedNode::start(&[]);
    let file = closed.secrets.path().join("password");
    let file = file.to_str().unwrap();
    closed.as_root(&format!("user create ann --new-password-file {file}"), b"");
    let note = "that you may describe";

    let of_root = closed.as_root("topic list", b"");
    let said = String::from_utf8_lossy(&of_root.stderr);
    assert!(!said.contains(note), "{said}");

    let ca = ca(closed.secrets.path());
    let mut arguments = vec!["topic", "list", "--ca", &ca];
    arguments.extend(["--user", "ann", "--password-file", file]);
    refused(&closed.node.floe(&arguments, b""), 0, &[note]);
}

#[test]
fn a_denied_schema_is_not_blamed_on_the_producers_topic() {
    let closed = ClosedNode::start(&[]);
    let file = closed.secrets.path().join("password");
    let (ca, file) = (ca(closed.secrets.path()), file.to_str().unwrap());
    closed.as_root(&format!("user create ann --new-password-file {file}"), b"");
    closed.as_root("acl add --allow ann --operation write --topic ledger", b"");
    closed.as_root("schema add hidden-value - --type avro", b"\"int\"");
    let mut arguments = vec!["produce", "ledger", "--schema", "hidden-value"];
    arguments.extend(["--ca", &ca, "--user", "ann", "--password-file", file]);
    let output = closed.node.floe(&arguments, b"1\n");
    refused(&output, 1, &["hidden"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!said.contains("ledger"), "{said}");
}

#[test]
fn revoking_superuser_status_without_a_flag_prints_a_warning() {
    let closed = ClosedNode::start(&[]);
    closed.as_root("user create bob", b"");
    for (flag, is_superuser, warning) in [
        (" --superuser", true, None),
        (" --no-superuser", false, None),
        ("", false, Some("nothing changed")),
        (" --superuser", true, None),
        ("", false, Some("'bob' is no longer a superuser")),
    ] {
        let output = closed.as_root(&format!("user alter bob{flag}"), b"");
        let said = String::from_utf8_lossy(&output.stderr);
        let is_expected = warning.map_or(!said.contains("superuser"), |text| said.contains(text));
        assert!(is_expected, "{flag}: {said}");
        let users = stdout(&closed.as_root("user list -o json", b""));
        let bob = format!(r#""user":"bob","superuser":{is_superuser}"#);
        assert!(users.contains(&bob), "{flag}: {users}");
    }
}

pub(crate) async fn read_to_end(mut stream: Stream) -> String {
    let mut answer = Vec::new();
    // Servers end TLS as they like.
    drop(timeout(PATIENCE, stream.read_to_end(&mut answer)).await);
    String::from_utf8(answer).unwrap()
}

pub(crate) async fn over_tls(machine: &Env, port: &ReservedPort) -> Stream {
    let addr = port.addr().to_string();
    let stream = machine.net.connect(&addr).await.unwrap().stream;
    let tls = machine.net.tls(Port::Client).unwrap();
    let secured = timeout(PATIENCE, tls.connect(&addr, stream)).await;
    secured.unwrap().unwrap().stream
}

const METADATA: u8 = 3;
const SASL_HANDSHAKE: u8 = 17;
const SASL_AUTHENTICATE: u8 = 36;

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// The body of the answer to a request in version 1.
async fn kafka_call(stream: &mut Stream, api: u8, body: &[u8]) -> Vec<u8> {
    let request = [&[0, api, 0, 1, 0, 0, 0, 0, 0, 0], body].concat();
    stream.write_all(&sized(&request)).await.unwrap();
    stream.flush().await.unwrap();
    let size = timeout(PATIENCE, stream.read_u32()).await.unwrap();
    let mut answer = vec![0; size.unwrap() as usize];
    stream.read_exact(&mut answer).await.unwrap();
    answer.split_off(4)
}

/// A Kafka connection of `user`, if the node accepts the password.
pub(crate) async fn kafka_login(
    machine: &Env,
    port: &ReservedPort,
    user: &str,
    password: &str,
) -> Option<Stream> {
    let mut stream = over_tls(machine, port).await;
    kafka_call(&mut stream, SASL_HANDSHAKE, b"\0\x05PLAIN").await;

    let token = sized(format!("\0{user}\0{password}").as_bytes());
    let answer = kafka_call(&mut stream, SASL_AUTHENTICATE, &token).await;
    answer.starts_with(&[0, 0]).then_some(stream)
}

/// What a Kafka client is told of all topics, as far as it is text.
pub(crate) async fn kafka_topics(stream: &mut Stream) -> String {
    String::from_utf8_lossy(&kafka_call(stream, METADATA, &[0xff; 4]).await).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_unauthenticated_connections_to_any_port_affect_neither_users_nor_new_logins()
{
    lift_open_files_limit().unwrap();
    if floe_env::open_files_limit() < 12_000 {
        return floe_testkit::skip("this needs a hard limit of 12,000 open files");
    }

    // TLS is optional, so that plaintext connections reach the protocol handlers.
    let closed = ClosedNode::start(&["tls.kafka=optional", "tls.client=optional"]);
    let users = Workload::start_as(closed.native_login().await, "ledger", 1).await;
    let mut kafka_user = closed.kafka_login(PASSWORD).await.unwrap();
    let no_body = b"GET /api/v1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n";
    let halves: [(String, &[u8]); 3] = [
        (closed.kafka.addr().to_string(), &[0, 1, 0, 0, 0, 18]),
        (closed.node.client_addr().to_owned(), b"FLOE\0\x02\0\0"),
        (closed.http.addr().to_string(), no_body),
    ];
    for (addr, half_request) in halves {
        let mut idle_sockets = Vec::new();
        for number in 1..=10_000 {
            let idle_socket = timeout(PATIENCE, TcpStream::connect(&addr)).await;
            let mut idle_socket = idle_socket.unwrap().expect("this takes 10,000 open files");
            // Nothing, half of a TLS handshake, or half of a request. The node may already have evicted it.
            let begun = [&[][..], &[0x16, 3, 1, 2], half_request][number % 3];
            drop(idle_socket.write_all(begun).await);
            idle_sockets.push(idle_socket);
            if number % 5_000 == 0 {
                closed.native_login().await;
                assert!(closed.kafka_login(PASSWORD).await.is_some());
                assert!(closed.page("/api/v1/topics").await.contains("ledger"));
                assert!(kafka_topics(&mut kafka_user).await.contains("ledger"));
                users.progress(100).await;
            }
        }
    }
    users.verify().await;
    assert!(!closed.node.log().contains("too many"), "a port was full");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_a_user_with_its_acls_at_every_port() {
    let closed = ClosedNode::start(&["tls.principal=CN"]);
    let dir = closed.secrets.path();
    cert(dir, &["client", "billing"]);
    closed.as_root("acl add --allow billing --producer --topic ledger", b"");
    let files = TlsFiles {
        cert: dir.join("client-billing.pem"),
        key: dir.join("client-billing.key"),
        ca: Some(dir.join("ca.pem")),
    };
    let machine = certified_env(&Env::real().unwrap(), &files).unwrap();
    let told = kafka_topics(&mut over_tls(&machine, &closed.kafka).await).await;
    assert!(
        told.contains("ledger") && !told.contains("hidden"),
        "{told}"
    );

    let listed = read_to_end(closed.send(&machine, "GET /api/v1/topics", "").await).await;
    assert!(
        listed.contains("ledger") && !listed.contains("hidden"),
        "{listed}"
    );

    check_certified_clients(&files, closed.node.client_addr()).await;
}

/// The Rust client presents the certificate of `billing` from files and from memory.
async fn check_certified_clients(files: &TlsFiles, addr: &str) {
    let ca = files.ca.as_ref().unwrap();
    let [ca_text, cert_text, key_text] =
        [ca, &files.cert, &files.key].map(|path| std::fs::read(path).unwrap());

    let mismatch = Client::builder().certificate_pem(&ca_text, &ca_text, &key_text);
    assert_eq!(mismatch.unwrap_err().kind(), ErrorKind::InvalidInput);

    for builder in [
        Client::builder().certificate_files(ca, &files.cert, &files.key),
        Client::builder().certificate_pem(ca_text, cert_text, key_text),
    ] {
        let admin = builder.unwrap().connect(addr).await.unwrap().admin();
        admin.describe_topic("ledger").await.unwrap();
        let error = admin.describe_topic("hidden").await.unwrap_err();
        assert_eq!(error.access(), Some(AccessFault::Denied), "{error}");
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passwords_and_keys_are_in_no_debug_log_metric_setting_or_data() {
    let closed = ClosedNode::start(&["log.level=debug"]);
    closed.as_root(
        "user create other --new-password-file -",
        PASSWORD.as_bytes(),
    );
    assert!(closed.kafka_login(PASSWORD).await.is_some());
    assert!(closed.kafka_login(&format!("{PASSWORD}?")).await.is_none());
    eventually("the log entry of the authentication", async || {
        closed.node.log().contains("a Kafka client authenticated")
    })
    .await;

    let shown = floe(
        "",
        &[&["config", "show"], &flags(&closed.set)[..]].concat(),
        b"",
    );
    assert!(stdout(&shown).contains("first_user_file"), "{shown:?}");
    let mut places = vec![
        ("config show".into(), shown.stdout),
        (
            "console".into(),
            closed.page("/api/v1/cluster").await.into_bytes(),
        ),
        ("metrics".into(), closed.page("/metrics").await.into_bytes()),
        ("log".into(), closed.node.log().into_bytes()),
    ];
    places.extend(files(closed.home.path()));

    let key = fs::read_to_string(closed.secrets.path().join("node-1.key")).unwrap();
    let local = fs::read_to_string(closed.home.path().join("data/local.key")).unwrap();
    let local = local
        .lines()
        .find_map(|line| line.strip_prefix("password = "));
    let as_numbers = format!("{:?}", PASSWORD.as_bytes());
    let secrets = [
        PASSWORD,
        BASIC,
        as_numbers.trim_matches(['[', ']']),
        key.lines().nth(1).unwrap(),
        local.unwrap().trim_matches('"'),
    ];
    for (place, bytes) in places
        .iter()
        .filter(|(place, _)| !place.ends_with("local.key"))
    {
        let text = String::from_utf8_lossy(bytes);
        for secret in secrets {
            assert!(!text.contains(secret), "{secret} in {place:?}");
        }
    }
}

#[test]
fn a_closed_node_asks_nodes_for_certificates_from_its_start_though_that_was_optional() {
    let peer = ReservedPort::any().unwrap();
    let listener = format!("listeners.peer={}", peer.addr());
    let mut closed = ClosedNode::start(&["tls.peer=optional", &listener]);
    let knock = || floe(&peer.addr().to_string(), &["topic", "list"], b"");
    refused(&knock(), 1, &["requires TLS"]);
    drop(closed.node);
    let state = fs::read_to_string(closed.home.path().join("data/access.state"));
    assert_eq!(state.unwrap(), "closed\n");
    closed.set.retain(|pair| pair != "access.closed=true");
    closed.node = Node::start_set(closed.home.path(), &closed.set);
    refused(&knock(), 1, &["requires TLS"]);
    closed.as_root("access open", b"");
    eventually_blocking("the port accepts plaintext", || {
        closed.node.floe(&["topic", "list"], b"").status.success()
    });
}

#[test]
fn a_deleted_access_state_is_reported_and_written_again() {
    let mut closed = ClosedNode::start(&["tls.peer=optional"]);
    let state = closed.home.path().join("data/access.state");
    eventually_blocking("the copy", || state.with_extension("state.copy").exists());
    drop(closed.node);

    fs::remove_file(&state).unwrap();
    closed.set.retain(|pair| pair != "access.closed=true");
    closed.node = Node::start_set(closed.home.path(), &closed.set);
    assert!(closed.node.log().contains("using access.state.copy"));
    eventually_blocking("the file", || {
        fs::read(&state).is_ok_and(|said| said == b"closed\n")
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_native_client_above_its_quota_is_held_back_and_loses_nothing() {
    let closed = ClosedNode::start(&[]);
    closed.as_root(
        "quota set --for-user root producer_byte_rate=1000 consumer_byte_rate=1000",
        b"",
    );
    let was_throttled = async |api: &str| {
        let busy = format!("api=\"{api}\",code=\"{}\"", ErrorCode::Busy.number());
        closed.page("/metrics").await.contains(&busy)
    };
    // One record exceeds the quota for as long as the node measures it, about ten seconds. On a
    // loaded machine the next request can come later than that, so repeat until one is throttled.
    let (mut letters, mut written) = ('a'..='h', String::new());
    while !was_throttled("produce").await {
        let letter = letters.next().expect("no produce request was throttled");
        let line = letter.to_string().repeat(20_000) + "\n";
        closed.as_root("produce ledger --partition 0", line.as_bytes());
        written += &line;
    }
    for reads in 1.. {
        let read = closed.as_root("consume ledger --until-end", b"");
        assert_eq!(stdout(&read), written);
        if was_throttled("fetch").await {
            break;
        }
        assert!(reads < 4, "no fetch request was throttled");
    }
    let metrics = closed.page("/metrics").await;
    assert!(metrics.contains("reason=\"quota\""), "{metrics}");
}

#[test]
fn a_topic_is_not_copied_to_a_name_that_has_more_readers() {
    let bucket = TempDir::new().unwrap();
    let closed = ClosedNode::start(&[&format!("remote.url={}", bucket.path().display())]);
    closed.as_root("topic alter hidden --set remote.storage.enable=true", b"");
    closed.as_root("produce hidden", b"secret");
    closed.as_root("remote backup", b"");
    closed.as_root(
        "acl add --allow app --operation read --topic-prefix open.",
        b"",
    );

    let ca = ca(closed.secrets.path());
    let file = closed.secrets.path().join("password");
    let mut copy = vec!["topic", "restore", "hidden", "--as", "open.old"];
    copy.extend(["--ca", &ca, "--user", "root"]);
    copy.extend(["--password-file", file.to_str().unwrap()]);
    refused(&closed.node.floe(&copy, b""), 1, &["User:app", "deny"]);

    closed.as_root("acl add --deny app --operation read --topic open.old", b"");
    refused(&closed.node.floe(&copy, b""), 0, &["as 'open.old'"]);
}
