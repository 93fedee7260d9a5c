//! A cluster that everybody may use is closed, step by step, while people write and read.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Output;

use floe_client::{AccessFault, Client};
use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::ledger::{Workload, connect};
use crate::process::{Node, refused, stdout};

/// Passwords of users, with where `floe` reads them.
struct Passwords {
    dir: TempDir,
    known: Vec<String>,
}

impl Passwords {
    fn new() -> Self {
        Self {
            dir: TempDir::new().unwrap(),
            known: Vec::new(),
        }
    }

    fn file(&self, user: &str) -> PathBuf {
        self.dir.path().join(user)
    }

    /// Keeps the password that a command made up.
    fn keep(&mut self, user: &str, printed: &Output) -> String {
        assert!(printed.status.success(), "{printed:?}");
        let made: Value = serde_json::from_slice(&printed.stdout).unwrap();
        let password = made["password"].as_str().unwrap().to_owned();
        assert_eq!((made["user"].as_str(), password.len()), (Some(user), 32));
        fs::write(self.file(user), &password).unwrap();
        self.known.push(password.clone());
        password
    }
}

pub(crate) fn get(addr: &str, path: &str) -> String {
    let mut browser = TcpStream::connect(addr).unwrap();
    write!(
        browser,
        "GET {path} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    browser.read_to_string(&mut answer).unwrap();
    answer
}

/// Every file below a directory, as bytes.
pub(crate) fn files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            // Files of a running node come and go.
            false => found.extend(fs::read(&path).ok().map(|bytes| (path, bytes))),
        }
    }
    found
}

async fn connect_as(servers: &str, user: &str, password: &str) -> Client {
    let client = Client::builder().login(user, password).connect(servers);
    client.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one step after another")]
async fn a_running_cluster_is_closed_and_opened_while_people_write_and_read() {
    let cluster = Cluster::up(3);
    let mut passwords = Passwords::new();
    let client = connect(&cluster.servers()).await;
    for topic in ["before", "ledger"] {
        let topic = client.admin().create_topic(topic).partitions(6);
        topic.send().await.unwrap();
    }
    let anonymous_clients = Workload::start(&cluster.servers(), "before", 2).await;
    anonymous_clients.progress(100).await;

    // The first superuser takes the machine of a node.
    let create = ["user", "create", "admin", "--superuser", "-o", "json"];
    refused(&cluster.floe(&create), 1, &["--local DATA_DIR"]);
    let data = cluster.data_dir(2);
    let local = [&create[..], &["--local", data.to_str().unwrap()]].concat();
    passwords.keep("admin", &cluster.floe(&local));
    let admin_file = passwords.file("admin");
    let as_admin = |arguments: &[&str]| {
        let login = [
            "--user",
            "admin",
            "--password-file",
            admin_file.to_str().unwrap(),
        ];
        cluster.floe(&[arguments, &login].concat())
    };
    anonymous_clients.progress(100).await;

    // Prepared: nobody is refused, and it is known who would be.
    let another = ["user", "create", "eve", "--superuser"];
    refused(
        &cluster.floe(&another),
        1,
        &["only superusers can change users"],
    );
    let made = as_admin(&["user", "create", "app", "-o", "json"]);
    let password = passwords.keep("app", &made);
    let rule = ["acl", "add", "--allow", "app", "--producer", "--consumer"];
    let on = ["--topic-prefix", "led", "--group", "readers"];
    assert!(as_admin(&[&rule[..], &on].concat()).status.success());
    let status = as_admin(&["access", "status", "-o", "json"]);
    let status: Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(status["state"], "prepared");
    let refusals = status["would_refuse"].as_array().unwrap();
    let is_anonymous =
        |one: &&Value| one["who"] == "User:ANONYMOUS" && one["resource"] == "topic 'before'";
    assert!(refusals.iter().any(|one| is_anonymous(&one)), "{status}");

    let app = connect_as(&cluster.servers(), "app", &password).await;
    let users = Workload::start_as(app, "ledger", 2).await;
    users.progress(100).await;
    anonymous_clients.verify().await;

    // Closed: anonymous clients are refused, even on existing connections. Users are still served.
    refused(&as_admin(&["access", "close"]), 2, &["--yes"]);
    refused(
        &cluster.floe(&["access", "close", "--yes"]),
        2,
        &["authenticate as a superuser"],
    );
    let closed = as_admin(&["access", "close", "--yes"]);
    refused(&closed, 0, &["floe access open"]);
    users.progress(300).await;
    let error = client.admin().topics().await.unwrap_err();
    assert_eq!(error.access(), Some(AccessFault::LoginRequired), "{error}");
    refused(
        &cluster.floe(&["topic", "list"]),
        1,
        &["authenticate", "--user NAME"],
    );
    let (wrong, servers) = (Client::builder().login("app", "x"), cluster.servers());
    let error = wrong.connect(&servers).await.unwrap_err();
    assert_eq!(error.access(), Some(AccessFault::LoginFailed), "{error}");
    let health = get(&cluster.http_addr(1), "/readyz");
    assert!(
        health.contains("200 OK") && !health.contains("reasons"),
        "{health}"
    );
    for path in ["/", "/metrics", "/api/v1/cluster"] {
        let answer = get(&cluster.http_addr(1), path);
        assert!(
            answer.contains("403") && answer.contains("https://"),
            "{answer}"
        );
    }

    // As far as the rules allow.
    let as_app = |arguments: &[&str]| {
        let file = passwords.file("app");
        let login = ["--user", "app", "--password-file", file.to_str().unwrap()];
        cluster.floe(&[arguments, &login].concat())
    };
    let listed = stdout(&as_app(&["topic", "list"]));
    assert!(
        listed.contains("ledger") && !listed.contains("before"),
        "{listed}"
    );
    let read = ["consume", "before", "--until-end"];
    refused(
        &as_app(&read),
        1,
        &["floe acl add --allow app --operation", "--topic before"],
    );
    refused(&as_app(&["access", "open"]), 1, &["User:app"]);

    // After a crash and restart, nodes serve users and still refuse anonymous clients.
    for node in cluster.nodes() {
        cluster.kill(node);
        users.progress(100).await;
        cluster.start(node);
        users.progress(100).await;
        refused(&cluster.floe(&["topic", "list"]), 1, &["authenticate"]);
    }

    // And back.
    assert!(as_admin(&["access", "open"]).status.success());
    assert!(cluster.floe(&["topic", "list"]).status.success());
    users.progress(100).await;
    users.verify().await;

    let metrics = get(&cluster.http_addr(1), "/metrics");
    cluster.down();
    let logs = cluster.nodes().map(|node| cluster.home(node));
    let mut kept: Vec<_> = logs.flat_map(|home| files(&home)).collect();
    kept.push(("metrics".into(), metrics.into_bytes()));
    for password in &passwords.known {
        for (path, bytes) in &kept {
            let found = memchr::memmem::find(bytes, password.as_bytes());
            assert_eq!(found, None, "{path:?}");
        }
    }
}

#[test]
fn a_cluster_begins_closed_with_the_user_of_a_file() {
    let (home, passwords) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let first = passwords.path().join("first");
    fs::write(&first, "root:a:b\n").unwrap();
    let set = [
        "access.closed=true".to_owned(),
        format!("access.first_user_file={}", first.display()),
    ];
    let password = passwords.path().join("password");
    let as_root = |node: &Node, password_text: &str, arguments: &[&str]| {
        fs::write(&password, password_text).unwrap();
        let login = [
            "--user",
            "root",
            "--password-file",
            password.to_str().unwrap(),
        ];
        node.floe(&[arguments, &login].concat(), b"")
    };
    let node = Node::start_set(home.path(), &set);
    refused(&node.floe(&["topic", "list"], b""), 1, &["--user NAME"]);
    let made = as_root(&node, "a:b", &["topic", "create", "t"]);
    assert!(made.status.success(), "{made:?}");
    let other = as_root(&node, "a:b", &["user", "create", "other", "--superuser"]);
    assert!(other.status.success(), "{other:?}");
    let deleted = as_root(&node, "a:b", &["user", "delete", "root"]);
    assert!(deleted.status.success(), "{deleted:?}");
    drop(node);

    // The file counts once: neither its user nor another password of his comes back.
    fs::write(&first, "root:new\n").unwrap();
    let node = Node::start_set(home.path(), &set);
    for password in ["a:b", "new"] {
        refused(&as_root(&node, password, &["topic", "list"]), 1, &["wrong"]);
    }
    // Whoever owns the machine gets in, also without any password.
    let data = home.path().join("data");
    let local = [
        "user",
        "list",
        "-o",
        "json",
        "--local",
        data.to_str().unwrap(),
    ];
    let users = node.floe(&local, b"");
    let users: Value = serde_json::from_slice(&users.stdout).unwrap();
    assert_eq!(users[0]["user"], "other");
    assert_eq!(users.as_array().unwrap().len(), 1);
}

#[test]
fn closing_warns_of_a_node_that_is_down() {
    let (cluster, mut passwords) = (Cluster::up(3), Passwords::new());
    let data = cluster.data_dir(1);
    let create = ["user", "create", "admin", "--superuser", "-o", "json"];
    let local = [&create[..], &["--local", data.to_str().unwrap()]].concat();
    passwords.keep("admin", &cluster.floe(&local));
    let file = passwords.file("admin");
    let login = ["--user", "admin", "--password-file", file.to_str().unwrap()];
    // Without --yes, the command prints its warnings and changes nothing.
    let close = || cluster.floe(&[&["access", "close"], &login[..]].concat());
    let warns = || {
        let said = String::from_utf8(close().stderr).unwrap();
        said.contains("node 3 is down") && said.contains("access.closed = true")
    };
    eventually_blocking("a run without the warning", || {
        close().status.code() == Some(2) && !warns()
    });
    cluster.kill(3);
    eventually_blocking("the warning", warns);
}
