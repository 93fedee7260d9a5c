//! Profiles select a cluster, and destructive commands name it and ask if the profile says so.

use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::Value;
use tempfile::TempDir;

use crate::launcher;
use crate::process::{Node, refused, stdout};

/// Runs a command for a user with this home directory, and without a terminal.
fn run(home: &Path, line: &str) -> Output {
    let mut command = launcher::floe();
    command
        .env("HOME", home)
        .args(line.split(' '))
        .output()
        .unwrap()
}

fn json(home: &Path, line: &str) -> Value {
    let output = run(home, &format!("{line} -o json"));
    refused(&output, 0, &[]);
    serde_json::from_str(&stdout(&output)).unwrap()
}

/// Creates the profiles `quick` and `careful` for a superuser, and selects the second.
fn create_profiles(home: &Path, server: &str) {
    fs::write(home.join("password"), "pencil").unwrap();
    json(
        home,
        &format!(
            "user create ann --superuser --new-password-file {0}/password --local {0}/data",
            home.display()
        ),
    );
    let options = format!("--server {server} --user ann --password-file ~/password");
    json(home, &format!("profile create careful {options} --confirm"));
    json(home, &format!("profile create quick {options}"));
    json(home, "profile use careful");
    assert_eq!(json(home, "profile ls")[0]["selected"], true);
}

#[test]
fn destructive_commands_name_the_cluster_and_ask_only_under_a_careful_profile() {
    let dir = TempDir::new().unwrap();
    let home = dir.path();
    let node = Node::start_set(home, &["cluster.name=shop".to_owned()]);
    let server = node.client_addr();
    let cluster = format!("cluster 'shop' at {server}");

    create_profiles(home, server);

    for harmless in [
        "topic create t",
        "queue create q -t t",
        "acl create --allow bob --producer -t t",
        "quota set --for-user bob producer_byte_rate=1MiB",
        "topic alter t --set retention.ms=30d",
        "group reset g -t t --to 0 --dry-run",
    ] {
        json(home, harmless);
    }
    refused(&node.floe(&["produce", "t"], b"a\n"), 0, &[]);
    fs::write(home.join("none.toml"), "quota = []").unwrap();

    for destructive in [
        "group reset g -t t --to 0",
        "group delete g",
        "queue alter q --unset errors.deadletterqueue.topic.name",
        "queue purge q",
        "queue reset q --to 0",
        "queue rm q",
        "topic delete-records t --before end",
        "topic alter t --set retention.ms=1h",
        "topic delete t",
        "schema rm s --if-exists",
        "acl delete --allow bob --producer -t t",
        &format!("apply {}/none.toml --remove-quotas", home.display()),
        "access set --without-rules allow",
        "access open",
    ] {
        refused(
            &run(home, destructive),
            2,
            &[&cluster, "'careful'", "--yes"],
        );
        refused(
            &run(home, &format!("--profile quick {destructive}")),
            0,
            &[&cluster],
        );
    }
    assert_eq!(json(home, "topic delete dlq.q --yes")["deleted"], true);

    // A named server replaces the selected profile, with its question.
    assert_eq!(
        json(
            home,
            &format!("--server {server} queue delete q --if-exists")
        )["deleted"],
        false
    );
    assert_eq!(
        json(
            home,
            &format!("--server {server} group delete g --if-exists")
        )["deleted"],
        false
    );

    json(home, "profile delete careful");
    refused(&run(home, "profile use careful"), 3, &["not found"]);
    assert_eq!(json(home, "profile list")[0]["name"], "quick");
}
