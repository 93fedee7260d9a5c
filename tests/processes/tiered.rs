//! What the commands say when the bucket lacks records or backups.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::closing::files;
use crate::launcher;
use crate::process::{Node, refused};

/// It is larger than the control entries that stay on the disk.
const RECORD: &[u8] = &[b'x'; 2_000];

fn remote_url(home: &Path) -> String {
    format!("remote.url={}", home.join("bucket").display())
}

fn start(home: &Path) -> Node {
    fs::create_dir_all(home.join("bucket")).unwrap();
    let intervals = [
        "remote.backup_interval=5s",
        "storage.checkpoint_interval=100ms",
    ];
    let mut set = Vec::from(intervals.map(str::to_owned));
    set.push(remote_url(home));
    Node::start_set(home, &set)
}

/// Leaves a stopped node with a backup, and with a topic whose record has left the disk.
fn prepare(home: &Path) {
    let node = start(home);
    let create = ["topic", "create", "t", "--partitions=1"];
    let tiered = [
        "--set=remote.storage.enable=true",
        "--set=local.retention.ms=1",
    ];
    refused(&node.floe(&[&create[..], &tiered].concat(), b""), 0, &[]);
    refused(&node.floe(&["produce", "t"], RECORD), 0, &[]);
    let json = |command: &[&str]| {
        let printed = node.floe(&[command, &["-o", "json"]].concat(), b"");
        serde_json::from_slice::<Value>(&printed.stdout).unwrap_or_default()
    };
    eventually_blocking("a backup, and the record to leave the disk", || {
        let disk_bytes = || json(&["topic", "describe", "t"])["disk_bytes"].as_u64();
        json(&["remote", "status"])["topics"][0]["restorable_offsets"] == 1
            && disk_bytes().is_some_and(|bytes| bytes < RECORD.len() as u64)
    });
    node.signal("TERM");
    assert_eq!(node.wait(), Some(0));
}

fn objects(home: &Path, is_wanted: impl Fn(&Path, &[u8]) -> bool) -> Vec<PathBuf> {
    let all = files(&home.join("bucket")).into_iter();
    let wanted = all.filter(|(path, bytes)| is_wanted(path, bytes));
    wanted.map(|(path, _)| path).collect()
}

#[test]
fn consume_says_where_it_waits_for_a_missing_object_and_continues_when_that_is_back() {
    let home = TempDir::new().unwrap();
    let home = home.path();
    prepare(home);
    let holds_record = |_: &Path, bytes: &[u8]| memchr::memmem::find(bytes, RECORD).is_some();
    let (object, away) = (objects(home, holds_record).remove(0), home.join("away"));
    fs::rename(&object, &away).unwrap();

    let (node, said) = (start(home), home.join("stderr"));
    // The command would otherwise outlive a failed test.
    let mut consume = launcher::floe_under("timeout", "150")
        .args(["consume", "t", "--until-end"])
        .env("FLOE_SERVER", node.client_addr())
        .stdout(Stdio::piped())
        .stderr(File::create(&said).unwrap())
        .spawn()
        .unwrap();
    eventually_blocking("the warning", || {
        let said = fs::read_to_string(&said).unwrap();
        said.contains("offset 0 of partition t-0") && said.contains("floe doctor")
    });
    fs::rename(&away, &object).unwrap();
    eventually_blocking("the end", || consume.try_wait().unwrap().is_some());
    let ended = consume.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(0));
    assert_eq!(ended.stdout.trim_ascii_end(), RECORD);
}

#[test]
fn survive_warns_if_the_backups_are_gone_from_the_clusters_bucket() {
    let home = TempDir::new().unwrap();
    let home = home.path();
    prepare(home);
    let warns = || {
        let dry_run = launcher::floe()
            .args(["log", "survive", "--set", &remote_url(home)])
            .arg(home.join("data"))
            .output()
            .unwrap();
        refused(&dry_run, 2, &["nothing was changed yet"]);
        String::from_utf8_lossy(&dry_run.stderr).contains("has no backup of this cluster")
    };
    assert!(!warns());
    let is_backup = |path: &Path, _: &[u8]| path.parent().unwrap().ends_with("backups");
    for backup in objects(home, is_backup) {
        fs::remove_file(backup).unwrap();
    }
    assert!(warns());
}

#[test]
fn the_commands_write_and_list_backups_and_name_the_topics_that_have_none() {
    let home = TempDir::new().unwrap();
    let node = start(home.path());
    let json = |command: &[&str]| {
        let printed = node.floe(&[command, &["-o", "json"]].concat(), b"");
        refused(&printed, 0, &[]);
        serde_json::from_slice::<Value>(&printed.stdout).unwrap()
    };
    json(&["topic", "create", "plain", "--partitions=1"]);
    refused(&node.floe(&["produce", "plain"], RECORD), 0, &[]);

    let written = json(&["remote", "backup"]);
    assert_eq!(written["state"], "current");
    assert_eq!(written["lacking"][0]["lost_offsets"], 1);
    assert!(
        json(&["remote", "list"])
            .as_array()
            .unwrap()
            .contains(&written)
    );

    let url = remote_url(home.path());
    let clusters = json(&["restore", "--set", &url]);
    let cluster = clusters[0]["cluster"].as_str().unwrap();
    let time = written["time"].as_str().unwrap();
    assert_eq!(
        json(&[
            "restore",
            "--set",
            &url,
            "--cluster",
            cluster,
            "--list",
            "--at",
            time
        ])[0],
        written
    );

    let advice = &json(&["doctor"])["advice"][0];
    assert_eq!(advice["finding"], "topic_not_backed_up");
    assert_eq!(advice["topics"][0], "plain");
}

#[test]
fn a_deleted_topic_is_restored_once_with_its_newest_record() {
    let home = TempDir::new().unwrap();
    prepare(home.path());
    let node = start(home.path());
    let run = |line: &str| node.floe(&line.split(' ').collect::<Vec<_>>(), b"");

    refused(&node.floe(&["produce", "t"], b"newest"), 0, &[]);
    refused(&run("topic delete t"), 0, &[]);
    refused(
        &run("topic restore t --at 2001-01-01T00:00:00Z"),
        1,
        &["no backup"],
    );
    refused(
        &run("topic restore t --dry-run"),
        0,
        &["would restore", "every record"],
    );

    let report: Value = serde_json::from_slice(&run("topic restore t -o json").stdout).unwrap();
    assert_eq!(report["partitions"][0]["end_offset"], 2);
    assert_eq!(report["partitions"][0]["lost_offsets_since_saved"], 0);
    assert_eq!(report["complete"], true);
    assert!(run("consume t --until-end").stdout.starts_with(RECORD));

    refused(&run("topic restore t"), 1, &["already exists"]);
    eventually_blocking("the audit record", || node.log().contains("restore_topic"));
}

#[test]
fn a_restore_replaces_a_topic_that_was_created_again_and_drops_its_records_only_with_consent() {
    let home = TempDir::new().unwrap();
    let node = start(home.path());
    let run = |line: &str| node.floe(&line.split(' ').collect::<Vec<_>>(), b"");
    let create_with = |settings: &str, records: &[u8]| {
        let line = format!("topic create t --partitions=1 --set {settings}");
        refused(&run(&line), 0, &[]);
        refused(&node.floe(&["produce", "t"], records), 0, &[]);
    };
    create_with("remote.storage.enable=true", b"original\n");
    refused(&run("topic delete t"), 0, &[]);
    create_with("remote.storage.enable=true", b"one\ntwo\n");

    refused(&run("topic restore t"), 1, &["--replace", "--as"]);
    let dry_run = run("topic restore t --dry-run");
    refused(&dry_run, 1, &["would restore", "2 records", "--replace"]);
    let unaccepted = run("topic restore t --replace");
    refused(&unaccepted, 1, &["2 records", "--accept-loss"]);
    assert_eq!(run("consume t --until-end").stdout, b"one\ntwo\n");

    let accepted = run("topic restore t --replace --accept-loss");
    refused(&accepted, 0, &["dropped", "2 records", "final backup has"]);
    assert_eq!(run("consume t --until-end").stdout, b"original\n");
    eventually_blocking("the audit record", || {
        node.log().contains("dropped_records=2")
    });
}

#[test]
fn a_restore_counts_the_jobs_of_the_topic_that_it_replaces() {
    let home = TempDir::new().unwrap();
    let node = start(home.path());
    let run = |line: &str| {
        let line = format!("{line} -o json --timeout 60s");
        node.floe(&line.split(' ').collect::<Vec<_>>(), b"")
    };
    let json = |stdout: &[u8]| serde_json::from_slice::<Value>(stdout).unwrap();

    for line in [
        "topic create t --set remote.storage.enable=true",
        "queue create mailer -t t",
        "topic delete t",
        "topic create t",
    ] {
        refused(&run(line), 0, &[]);
    }
    refused(&node.floe(&["produce", "t"], b"one\ntwo\n"), 0, &[]);
    eventually_blocking("the lag", || {
        json(&run("queue describe mailer").stdout)["lag"] == 2
    });

    let warning = "queue 'mailer' would lose 2 unfinished jobs of topic 't'";
    refused(&run("topic restore t --dry-run"), 1, &[warning]);
    refused(&run("topic restore t --replace"), 1, &[warning]);

    let accepted = run("topic restore t --replace --accept-loss");
    refused(&accepted, 0, &["will lose 2 unfinished jobs"]);
    assert_eq!(json(&accepted.stdout)["dropped_jobs"][0]["jobs"], 2);
}

#[test]
fn a_restore_counts_the_records_that_a_failing_bucket_did_not_get() {
    let home = TempDir::new().unwrap();
    prepare(home.path());
    let node = start(home.path());
    let run = |line: &str| node.floe(&line.split(' ').collect::<Vec<_>>(), b"");

    let bucket = home.path().join("bucket");
    let away = home.path().join("away");
    fs::rename(&bucket, &away).unwrap();
    fs::write(&bucket, "not a folder").unwrap();
    refused(&node.floe(&["produce", "t"], b"one\ntwo\n"), 0, &[]);
    refused(&run("topic delete t"), 0, &[]);
    fs::remove_file(&bucket).unwrap();
    fs::rename(&away, &bucket).unwrap();

    let restored = run("topic restore t -o json");
    refused(&restored, 0, &["2 records are lost"]);
    let report: Value = serde_json::from_slice(&restored.stdout).unwrap();
    assert_eq!(report["complete"], false);
}

#[test]
fn dead_letters_are_tiered_if_backups_have_the_jobs() {
    let home = TempDir::new().unwrap();
    let node = start(home.path());
    let run = |line: &str| node.floe(&line.split(' ').collect::<Vec<_>>(), b"");

    for (name, setting, tiering) in [
        ("tiered", "remote.storage.enable=true", Some("true")),
        ("table", "cleanup.policy=compact", Some("true")),
        ("plain", "cleanup.policy=delete", None),
    ] {
        refused(
            &run(&format!("topic create {name} --set {setting}")),
            0,
            &[],
        );
        refused(&run(&format!("queue create {name} -t {name}")), 0, &[]);

        let described = run(&format!("topic describe dlq.{name} -o json"));
        let topic: Value = serde_json::from_slice(&described.stdout).unwrap();
        assert_eq!(topic["configs"]["remote.storage.enable"].as_str(), tiering);
    }

    refused(
        &run("queue alter plain -t tiered"),
        0,
        &["would lose the dead letters"],
    );
}

#[test]
fn a_topic_that_was_created_again_is_restored_only_by_choice() {
    let home = TempDir::new().unwrap();
    let node = start(home.path());
    let run = |line: &str| node.floe(&line.split(' ').collect::<Vec<_>>(), b"");
    let json = |line: &str| -> Value {
        serde_json::from_slice(&run(&format!("{line} -o json")).stdout).unwrap()
    };

    for records in ["a\nb\nc\n", "d\n"] {
        let create = "topic create t --partitions=1 --set=remote.storage.enable=true";
        refused(&run(create), 0, &[]);
        refused(&node.floe(&["produce", "t"], records.as_bytes()), 0, &[]);
        refused(&run("remote backup"), 0, &[]);
        refused(&run("topic delete t"), 0, &[]);
    }

    refused(
        &run("topic restore t"),
        1,
        &["--topic-id", "with 3 records"],
    );
    refused(
        &run("topic restore t --dry-run"),
        1,
        &["2 topics named 't'"],
    );
    let history = &json("topic restore t --dry-run")["history"];
    assert_eq!([&history[0]["records"], &history[1]["records"]], [1, 3]);

    refused(&run("topic restore t --at @-1h"), 1, &["no backup"]);
    assert_eq!(
        json("topic restore t --at @-0s")["source_topic_id"],
        history[0]["topic_id"]
    );

    let original = history[1]["topic_id"].as_str().unwrap();
    let copy = json(&format!("topic restore t --topic-id {original} --as old"));
    assert_eq!(copy["name"], "old");
    assert_eq!(run("consume old --until-end").stdout, b"a\nb\nc\n");
    assert_eq!(run("consume t --until-end").stdout, b"d\n");
}
