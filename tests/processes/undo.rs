//! The commands that remove records say whether that can be undone, and the undo that they name works.

use std::fs;
use std::process::Output;

use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Node, refused, stdout};

/// A node with a bucket, which writes no periodic backup during a test.
struct Site {
    node: Node,
    home: TempDir,
}

impl Site {
    fn start(tiers_new_topics: bool) -> Self {
        let home = TempDir::new().unwrap();
        let bucket = home.path().join("bucket");
        fs::create_dir(&bucket).unwrap();

        let settings = [
            format!("remote.url={}", bucket.display()),
            format!("remote.new_topics={tiers_new_topics}"),
            "remote.backup_interval=1h".to_owned(),
        ];
        let node = Node::start_set(home.path(), &settings);
        Self { node, home }
    }

    fn run(&self, line: &str) -> Output {
        self.node.floe(&Vec::from_iter(line.split(' ')), b"")
    }

    /// Runs a command that must succeed and say these words, and returns its JSON.
    #[track_caller]
    fn says(&self, line: &str, words: &[&str]) -> Value {
        let output = self.run(&format!("{line} -o json"));
        refused(&output, 0, words);
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn create(&self, topic: &str, settings: &str) {
        self.says(
            &format!("topic create {topic} --partitions=1 --set {settings}"),
            &[],
        );
        self.produce(topic, "one\ntwo\n");
    }

    fn produce(&self, topic: &str, lines: &str) {
        let keyed = String::from_iter(lines.lines().map(|line| format!("{line}:{line}\n")));
        let command = ["produce", topic, "--key-separator", ":"];
        refused(&self.node.floe(&command, keyed.as_bytes()), 0, &[]);
    }

    fn records(&self, topic: &str) -> String {
        stdout(&self.run(&format!("consume {topic} --until-end")))
    }

    /// Runs `action` while the bucket fails.
    fn without_bucket<T>(&self, action: impl FnOnce() -> T) -> T {
        let bucket = self.home.path().join("bucket");
        let away = self.home.path().join("away");
        fs::rename(&bucket, &away).unwrap();
        fs::write(&bucket, "not a folder").unwrap();

        let outcome = action();
        fs::remove_file(&bucket).unwrap();
        fs::rename(&away, &bucket).unwrap();
        outcome
    }
}

#[test]
fn a_deletion_says_whether_it_can_be_undone_and_the_list_has_those_that_can() {
    let site = Site::start(false);
    site.create("plain", "cleanup.policy=delete");
    site.create("kept", "remote.storage.enable=true");
    site.create("unlucky", "remote.storage.enable=true");
    site.says("remote backup", &["no backup covers topic 'plain'"]);

    for dry_run in [" --dry-run", ""] {
        let plain = site.says(
            &format!("topic delete plain{dry_run}"),
            &["cannot be undone"],
        );
        assert_eq!(plain["undo"]["possible"], false);

        let kept = site.says(
            &format!("topic delete kept{dry_run}"),
            &["can be undone until"],
        );
        assert_eq!(kept["undo"]["possible"], true);
    }

    site.produce("unlucky", "three");
    let warnings = ["the bucket is failing", "final backup has failed"];
    let unlucky = site.without_bucket(|| site.says("topic delete unlucky", &warnings));
    assert_eq!(unlucky["undo"]["possible"], false);

    let deleted = || {
        let rows = site.says("topic list --deleted", &[]);
        let rows = rows.as_array().unwrap().iter();
        Vec::from_iter(rows.map(|row| format!("{} {}", row["name"], row["complete"])))
    };
    assert_eq!(deleted(), ["\"kept\" true", "\"unlucky\" false"]);

    assert_eq!(site.says("topic restore kept", &[])["keeps_kafka_id"], true);
    assert_eq!(deleted(), ["\"unlucky\" false"]);
    let partial = site.says("topic restore unlucky", &["restart the franz-go clients"]);
    assert_eq!(partial["keeps_kafka_id"], false);
}

#[test]
fn the_command_that_a_trim_or_a_shorter_retention_prints_copies_every_record_back() {
    let site = Site::start(true);

    for (topic, removal) in [
        ("trimmed", "topic delete-records trimmed --before end"),
        ("expired", "topic alter expired --set retention.ms=1"),
    ] {
        site.create(topic, "cleanup.policy=delete");
        site.says(&format!("{removal} --dry-run"), &["copied back until"]);

        let removed = site.run(removal);
        refused(&removed, 0, &["a backup has the records"]);
        let said = String::from_utf8(removed.stderr).unwrap();
        let undo = said
            .lines()
            .find_map(|line| line.get(line.find("topic restore ")?..))
            .unwrap();

        let copy = format!("{topic}-copy");
        site.says(&undo.replace("NEW_TOPIC", &copy), &[]);
        assert_eq!(site.records(&copy), "one\ntwo\n");
    }

    site.produce("trimmed", "three\nfour\nfive");
    let trim = "topic delete-records trimmed --before end";
    let rows = site.without_bucket(|| site.says(trim, &["up to 3 records", "were not saved"]));
    assert_eq!(rows[0]["undo"]["possible"], false);
    assert_eq!(site.records("trimmed"), "");
}

#[test]
fn the_end_of_compaction_tiers_a_topic_or_warns_that_its_backups_end() {
    let change = "topic alter table --set cleanup.policy=delete";

    let tiering = Site::start(true);
    tiering.create("table", "cleanup.policy=compact");
    assert_eq!(
        tiering.says(change, &[])["configs"]["remote.storage.enable"],
        "true"
    );

    let site = Site::start(false);
    site.create("table", "cleanup.policy=compact");
    site.says("remote backup", &[]);
    site.says(change, &["backups no longer cover topic 'table'"]);

    site.says("remote backup", &[]);
    site.says("topic delete table", &["cannot be undone"]);
    refused(
        &site.run("topic restore table"),
        1,
        &["an earlier backup has 2 more records"],
    );
}

#[test]
fn repeating_a_replacement_does_not_rewind_the_restored_topic() {
    let site = Site::start(true);

    for (topic, choice) in [
        ("newest", ""),
        ("absolute", " --at 2100-01-01T00:00:00Z"),
        ("relative", " --at @-1ms"),
    ] {
        site.create(topic, "cleanup.policy=delete");
        site.says(&format!("topic delete {topic}"), &[]);
        site.says(&format!("topic create {topic}"), &[]);

        let replacement = format!("topic restore {topic} --replace --accept-loss{choice}");
        site.says(&replacement, &[]);
        site.produce(topic, "three");

        let repeated = site.run(&replacement);
        assert!(!repeated.status.success(), "{topic}");
        assert!(String::from_utf8_lossy(&repeated.stderr).contains("is restored already"));
        assert_eq!(site.records(topic), "one\ntwo\nthree\n");
    }
}

#[test]
fn a_replacement_says_first_that_it_cannot_be_undone() {
    let site = Site::start(false);
    site.create("orders", "remote.storage.enable=true");
    site.says("topic delete orders", &[]);
    site.create("orders", "cleanup.policy=delete");

    let replacement = "topic restore orders --replace --accept-loss --dry-run";
    site.says(replacement, &["its replacement cannot be undone"]);
}
