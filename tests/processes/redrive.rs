//! `floe queue redrive` after restores, disaster recoveries and a mirror's cutovers.

use std::fs;
use std::path::Path;
use std::process::Output;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

use floe_testkit::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::launcher;
use crate::process::{Node, refused, stdout};

const TIERED_JOBS: &str = "topic create jobs -p 1 --set remote.storage.enable=true";
/// The dead letters of the first queue have copies of their records, and those of the second only checksums.
const QUEUES: [&str; 2] = ["copying", "omitting"];

/// A timestamp that retention keeps.
static STARTED_MS: LazyLock<u128> = LazyLock::new(|| UNIX_EPOCH.elapsed().unwrap().as_millis());

/// A cluster of one node, with a bucket and a folder for the sources of mirrors.
struct Site {
    node: Node,
    home: TempDir,
}

fn remote_url(home: &Path) -> String {
    format!("remote.url={}", home.join("bucket").display())
}

impl Site {
    fn new() -> Self {
        let home = TempDir::new().unwrap();
        for folder in ["bucket", "sources"] {
            fs::create_dir(home.path().join(folder)).unwrap();
        }
        Self::start(home)
    }

    fn start(home: TempDir) -> Self {
        let settings = [
            remote_url(home.path()),
            "remote.backup_interval=1h".to_owned(),
            format!("mirror.sources={}", home.path().join("sources").display()),
            "listeners.kafka=127.0.0.1:0".to_owned(),
        ];
        let node = Node::start_set(home.path(), &settings);
        node.until_ready();
        Self { node, home }
    }

    fn with_queues(create_topic: &str) -> Self {
        let site = Self::new();
        site.run(create_topic);
        site.run("queue create copying -t jobs");
        site.run(
            "queue create omitting -t jobs --config errors.deadletterqueue.copy.record.enable=false",
        );
        site
    }

    fn attempt(&self, line: &str, input: &str) -> Output {
        let arguments = Vec::from_iter(line.split(' '));
        self.node.floe(&arguments, input.as_bytes())
    }

    fn feed(&self, line: &str, input: &str) -> String {
        let output = self.attempt(line, input);
        refused(&output, 0, &[]);
        stdout(&output)
    }

    fn run(&self, line: &str) -> String {
        self.feed(line, "")
    }

    fn json(&self, line: &str) -> Value {
        let output = self.attempt(&format!("{line} -o json"), "");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    fn await_queue(&self, queue: &str, lag: u64) {
        eventually_blocking("the queue's lag", || {
            self.json(&format!("queue describe {queue}"))["lag"] == lag
        });
    }

    /// Finishes the only open job of a queue with this exit code, and returns its value.
    fn work(&self, queue: &str, code: u8) -> String {
        self.await_queue(queue, 1);

        let script = format!("cat; exit {code}");
        let arguments = ["queue", "work", queue, "-n", "1", "--", "sh", "-c", &script];
        let output = self.node.floe(&arguments, b"");
        refused(&output, 0, &[]);

        self.await_queue(queue, 0);
        stdout(&output)
    }

    /// Produces a job, which becomes a dead letter of both queues. All jobs have the same timestamp, as in a replay.
    fn fail(&self, job: &str) {
        let record = format!(r#"{{"value":"{job}","timestamp_ms":{}}}"#, *STARTED_MS);
        self.feed("produce jobs --input json", &record);

        for queue in QUEUES {
            assert_eq!(self.work(queue, 65), job);
        }
    }

    /// Asserts that a redrive of each queue delivers exactly this job.
    fn redrive(&self, job: &str) {
        for queue in QUEUES {
            for flag in [" --dry-run", ""] {
                let counts = self.run(&format!("queue redrive {queue} -o json{flag}"));
                let counts: Value = serde_json::from_str(&counts).unwrap();
                assert_eq!(counts["reopened"], 1, "{queue}{flag}: {counts}");
            }
            assert_eq!(self.work(queue, 0), job);
        }
    }

    fn assert_missing(&self) {
        for queue in QUEUES {
            let redrive = self.attempt(&format!("queue redrive {queue}"), "");
            refused(&redrive, 1, &["no longer exists"]);
            assert_eq!(self.json(&format!("queue describe {queue}"))["lag"], 0);
        }
    }

    fn delete_and_restore(&self, topics: &[&str]) {
        self.run("remote backup");
        for topic in topics {
            self.run(&format!("topic delete {topic} --yes"));
        }
        for topic in topics {
            self.run(&format!("topic restore {topic}"));
        }
    }

    fn mirror(&self, name: &str, source: &Self) {
        let log = source.node.log();
        let mut entries = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let started = entries.find(|it| it["message"] == "node started").unwrap();

        let file = self.home.path().join(format!("sources/{name}.toml"));
        fs::write(file, format!("bootstrap = [{}]\n", started["kafka"])).unwrap();
        self.run(&format!("mirror add {name} --topics *"));
    }

    fn await_mirror(&self, name: &str) {
        for queue in QUEUES {
            self.run(&format!("mirror wait {name} --group {queue} --within 3m"));
        }
    }

    fn stop(self) -> TempDir {
        self.node.signal("TERM");
        assert_eq!(self.node.wait(), Some(0));
        self.home
    }

    fn export_letters(&self) -> [String; 2] {
        QUEUES.map(|queue| self.run(&format!("consume dlq.{queue} --until-end -o json")))
    }

    /// The recovery has kept the `letters` of the job "lost", whose offset a new job now takes.
    fn assert_offset_reuse_is_noticed(&self, letters: &[String; 2]) {
        for (queue, letter) in QUEUES.iter().zip(letters) {
            self.feed(&format!("produce dlq.{queue} --input json"), letter);
        }
        self.assert_missing();

        self.fail("new");
        self.assert_missing();

        let counts = self.json("queue redrive copying --republish");
        assert_eq!(counts["reopened"], 1, "{counts}");
        assert_eq!(counts["republished"], 1, "{counts}");
        let delivered = self.run("queue work copying -n 2 -- cat");
        assert!(["newlost", "lostnew"].contains(&delivered.as_str()));
    }
}

#[test]
fn letters_and_the_position_outlast_repeated_restores_of_their_topics() {
    let site = Site::with_queues(TIERED_JOBS);
    site.fail("first");
    site.delete_and_restore(&["jobs"]);
    site.redrive("first");

    site.fail("second");
    site.delete_and_restore(&["jobs", "dlq.copying", "dlq.omitting"]);
    site.delete_and_restore(&["jobs"]);
    site.redrive("second");
}

#[test]
fn a_letter_reopens_nothing_in_an_unrelated_topic_until_a_restore_replaces_it() {
    let site = Site::with_queues(TIERED_JOBS);
    site.fail("original");
    site.run("remote backup");
    site.run("topic delete jobs --yes");

    site.run("topic create jobs -p 1");
    site.fail("unrelated");
    site.assert_missing();

    site.run("topic restore jobs --replace --accept-loss");
    for queue in QUEUES {
        let counts = site.json(&format!("queue redrive {queue} --skip-missing"));
        assert_eq!(counts["reopened"], 1, "{counts}");
        assert_eq!(counts["skipped"], 1, "{counts}");
        assert_eq!(site.work(queue, 0), "original");
    }
}

#[test]
fn after_a_restore_of_the_cluster_a_letter_never_reopens_the_successor_of_its_record() {
    let site = Site::with_queues(TIERED_JOBS);
    let backup = site.json("remote backup");
    let cluster = site.json(&format!("restore --set {}", remote_url(site.home.path())));
    site.fail("lost");
    let letters = site.export_letters();

    let home = site.stop();
    fs::remove_dir_all(home.path().join("data")).unwrap();
    let restore = launcher::floe()
        .args(["restore", "--set", &remote_url(home.path()), "--config"])
        .arg(home.path().join("node.toml"))
        .args(["--cluster", cluster[0]["cluster"].as_str().unwrap()])
        .args(["--at", backup["time"].as_str().unwrap()])
        .output();
    refused(&restore.unwrap(), 0, &[]);

    Site::start(home).assert_offset_reuse_is_noticed(&letters);
}

#[test]
fn after_survive_a_letter_never_reopens_the_successor_of_its_record() {
    let home = Site::with_queues("topic create jobs -p 1").stop();
    let data = home.path().join("data");
    let lagging = home.path().join("lagging");
    let copied = launcher::command("cp")
        .arg("-a")
        .args([&data, &lagging])
        .status();
    assert!(copied.unwrap().success());

    let site = Site::start(home);
    site.fail("lost");
    let letters = site.export_letters();

    let home = site.stop();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&lagging, &data).unwrap();
    let survive = launcher::floe()
        .args(["log", "survive", "--accept-loss", "--without-bucket"])
        .arg(&data)
        .output();
    refused(&survive.unwrap(), 0, &[]);

    Site::start(home).assert_offset_reuse_is_noticed(&letters);
}

#[test]
fn letters_follow_a_failover_and_a_failback_that_replaces_their_topic() {
    let east = Site::with_queues("topic create jobs -p 1");
    let west = Site::new();
    east.fail("before");
    west.mirror("east", &east);
    west.await_mirror("east");

    west.run("mirror failover east --all --accept-loss");
    west.run("mirror delete east --yes");
    west.redrive("before");
    west.fail("after");
    east.feed("produce jobs", "stranded");

    east.mirror("west", &west);
    east.run("mirror add west --replace jobs --yes");
    east.await_mirror("west");
    east.run("mirror promote west --all --idle 1s");
    east.redrive("after");
}

#[test]
fn a_failback_repeats_a_redrive_that_the_standby_has_missed() {
    let east = Site::with_queues("topic create jobs -p 1");
    let west = Site::new();
    east.fail("first");
    east.redrive("first");
    east.fail("second");
    west.mirror("east", &east);
    west.await_mirror("east");

    west.run("mirror promote east --all --idle 1s");
    west.run("mirror delete east --yes");
    for queue in QUEUES {
        east.run(&format!("queue redrive {queue}"));
    }

    east.mirror("west", &west);
    east.await_mirror("west");
    east.run("mirror promote west --all --idle 1s");
    east.redrive("second");
}
