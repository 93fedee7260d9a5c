//! What commands say when a change loses or blocks the jobs of a queue, and workers that decode.

use std::io::{BufRead as _, BufReader};
use std::process::{Output, Stdio};

use floe_testkit::eventually_blocking;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Node, refused, stdout};
use crate::{launcher, signal};

/// A node with the queue `mailer`, which reads the empty topic `emails`.
struct Mailer {
    node: Node,
    _home: TempDir,
}

impl Mailer {
    fn start() -> Self {
        let home = TempDir::new().unwrap();
        let node = Node::start_set(home.path(), &[]);
        let mailer = Self { node, _home: home };

        mailer.says("topic create emails", &[]);
        mailer.says("queue create mailer -t emails", &[]);
        mailer
    }

    fn run(&self, line: &str, input: &[u8]) -> Output {
        self.node.floe(&Vec::from_iter(line.split(' ')), input)
    }

    /// Runs a command that must succeed with these words on stderr, and returns its JSON.
    fn says(&self, line: &str, words: &[&str]) -> Value {
        let output = self.run(&format!("{line} -o json --timeout 60s"), b"");
        refused(&output, 0, words);
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn produce(&self, line: &str, input: &[u8]) {
        stdout(&self.run(&format!("produce {line}"), input));
    }

    fn has_lag(&self, lag: u64) {
        eventually_blocking("the lag", || {
            self.says("queue describe mailer", &[])["lag"] == lag
        });
    }

    /// Two jobs from the year 2020, and a new one. The topic keeps them for ever.
    fn fill(&self) {
        self.says("topic alter emails --set retention.ms=-1", &[]);
        let old = b"{\"value\":\"old\",\"timestamp_ms\":1600000000000}\n";
        self.produce("emails --input json", &old.repeat(2));
        self.produce("emails", b"new\n");
        self.has_lag(3);
    }

    fn doctor_objects(&self) -> bool {
        stdout(&self.run("doctor -o json", b"")).contains("queue_misconfigured")
    }
}

fn problems(outcome: &Value) -> Vec<&str> {
    let rows = outcome["queue_problems"].as_array().unwrap();
    rows.iter()
        .filter_map(|row| row["problem"].as_str())
        .collect()
}

#[test]
fn every_command_and_the_doctor_name_a_conflict_before_a_job_fails() {
    let mailer = Mailer::start();
    let delay = ["delay_exceeds_retention"];
    assert!(!mailer.doctor_objects());

    let altered = mailer.says("queue alter mailer --delay 12h", &[]);
    assert!(problems(&altered).is_empty());
    for change in [
        "topic defaults --set log.retention.ms=1h --dry-run",
        "topic alter emails --set retention.ms=1h --dry-run",
        "topic alter emails --set retention.ms=1h",
        "queue create late -t emails --delay 2h",
        "queue alter late --delay 3h --dry-run",
    ] {
        let outcome = mailer.says(
            change,
            &["warning", "the retention of topic 'emails' is 1h"],
        );
        assert_eq!(problems(&outcome), delay, "{change}");
    }
    assert!(mailer.doctor_objects());

    let unrelated = mailer.says("topic alter emails --set compression.type=lz4", &[]);
    assert!(problems(&unrelated).is_empty());
    mailer.says("topic alter emails --unset retention.ms", &[]);
    assert!(!mailer.doctor_objects());

    for (change, problem) in [
        (
            "topic alter dlq.mailer --set confluent.value.schema.validation=true --dry-run",
            "dead_letter_topic_unsuitable",
        ),
        (
            "topic alter dlq.mailer --set max.message.bytes=10KiB --dry-run",
            "dead_letter_topic_too_small",
        ),
        (
            "topic delete dlq.mailer --dry-run",
            "dead_letter_topic_missing",
        ),
        ("topic delete dlq.mailer", "dead_letter_topic_missing"),
    ] {
        assert!(!mailer.doctor_objects());
        assert_eq!(
            problems(&mailer.says(change, &["queue 'mailer'"])),
            [problem]
        );
    }
    assert!(mailer.doctor_objects());
}

#[test]
fn whatever_drops_unfinished_jobs_counts_them() {
    let mailer = Mailer::start();
    mailer.fill();
    let old = ["queue 'mailer' would lose up to 2 unfinished jobs of topic 'emails'"];
    let all = ["lose 3 unfinished jobs"];

    let reset = mailer.says("queue reset mailer --to @-1d --dry-run", &old);
    assert_eq!(reset[0]["skipped_jobs"], 2);
    let trim = mailer.says("topic delete-records emails --before 2 --dry-run", &old);
    assert_eq!(trim[0]["unfinished_jobs"], 2);
    let altered = mailer.says("topic alter emails --set retention.ms=1d --dry-run", &old);
    assert_eq!(altered["dropped_jobs"][0]["jobs"], 2);
    for change in [
        "queue delete mailer",
        "queue alter mailer --remove-topic emails",
        "topic delete emails",
    ] {
        let outcome = mailer.says(&format!("{change} --dry-run"), &all);
        assert_eq!(outcome["dropped_jobs"][0]["jobs"], 3, "{change}");
    }

    let rewound = mailer.says("queue reset mailer --to @-1d --rewind-only", &[]);
    assert_eq!(rewound[0]["skipped_jobs"], 0);
    mailer.has_lag(3);
    mailer.says(
        "queue reset mailer --to @-1d",
        &["will lose up to 2 unfinished jobs"],
    );
    mailer.has_lag(1);
    let finished = mailer.says("topic delete-records emails --before 2", &[]);
    assert_eq!(finished[0]["unfinished_jobs"], 0);

    let reject = [
        "queue", "work", "mailer", "-n", "1", "--", "sh", "-c", "exit 65",
    ];
    stdout(&mailer.node.floe(&reject, b""));
    mailer.has_lag(0);
    mailer.says(
        "topic trim dlq.mailer --before end",
        &["up to 1 pending dead letter"],
    );

    mailer.says("topic delete dlq.mailer", &[]);
    mailer.produce("emails", b"blocked\n");
    stdout(&mailer.node.floe(&reject, b""));
    let unset = "queue alter mailer --unset errors.deadletterqueue.topic.name";
    mailer.says(unset, &["will lose 1 unfinished job of"]);
}

#[test]
fn a_file_counts_the_dead_letters_that_it_drops() {
    let mailer = Mailer::start();
    let reject = |job: &[u8]| {
        mailer.produce("emails", job);
        let arguments = [
            "queue", "work", "mailer", "-n", "1", "--", "sh", "-c", "exit 65",
        ];
        stdout(&mailer.node.floe(&arguments, b""));
    };
    let apply = |lines: &str| {
        let file = lines.replace('|', "\n");
        stdout(&mailer.run("apply - --accept-loss --timeout 60s", file.as_bytes()))
    };

    reject(b"written\n");
    mailer.has_lag(0);
    let difference = apply(
        "[[topic]]|name = 'dlq.mailer'|errors.deadletterqueue.group.enable = true|retention.ms = 1",
    );
    let line = "! queue 'mailer' will lose up to 1 pending dead letter of topic 'dlq.mailer'";
    assert!(difference.contains(line), "{difference}");

    mailer.says("topic delete dlq.mailer", &[]);
    reject(b"blocked\n");
    let difference =
        apply("[[queue]]|name = 'mailer'|topics = 'emails'|errors.deadletterqueue.topic.name = ''");
    let line = "! queue 'mailer' will lose 1 unfinished job of topic 'emails'";
    assert!(difference.contains(line), "{difference}");
}

#[test]
fn a_removed_topic_stays_removed_even_if_it_was_deleted_first() {
    let mailer = Mailer::start();
    let topics = || mailer.says("queue describe mailer", &[])["topics"].take();
    mailer.fill();
    mailer.says("topic create texts", &[]);
    mailer.produce("texts", b"a\nb\n");

    let mut worker = launcher::floe()
        .args(["queue", "work", "mailer", "-n", "1", "--", "sleep", "600"])
        .env("FLOE_SERVER", mailer.node.client_addr())
        .spawn()
        .unwrap();
    eventually_blocking("the worker", || {
        mailer.says("queue describe mailer", &[])["locked"] == 1
    });
    let rename = "queue alter mailer -t texts --remove-topic emails";
    refused(&mailer.run(rename, b""), 1, &["has consumers"]);
    assert_eq!(topics(), json!(["emails"]));
    eventually_blocking("the worker to leave", || {
        signal::send("TERM", &worker.id().to_string());
        worker.try_wait().unwrap().is_some()
    });
    worker.wait().unwrap();

    let words = ["will lose 3 unfinished jobs", "gets 2 existing records"];
    let renamed = mailer.says(rename, &words);
    assert_eq!(renamed["added_topics"][0]["existing_records"], 2);
    assert_eq!(topics(), json!(["texts"]));
    refused(
        &mailer.run(rename, b""),
        3,
        &["does not read topic 'emails'"],
    );

    mailer.says("topic delete texts", &["will lose 2 unfinished jobs"]);
    mailer.says("queue alter mailer --remove-topic texts", &[]);
    mailer.says("topic create texts", &[]);
    assert_eq!(topics(), json!([]));

    let again = mailer.run("queue work mailer -t emails -n 1 -- true", b"");
    refused(&again, 0, &["gets 3 existing records"]);
}

#[test]
fn a_worker_decodes_rejects_what_it_cannot_and_outlasts_an_outage_of_the_registry() {
    let mailer = Mailer::start();
    let schema = br#"{"type":"record","name":"Mail","fields":[{"name":"to","type":"string"}]}"#;
    stdout(&mailer.run("schema add emails-value - --type avro", schema));
    mailer.produce("emails --schema emails-value", b"{\"to\":\"ada\"}\n");

    // Nothing listens at the reserved port.
    let unreachable = floe_env::ReservedPort::any().unwrap();
    let url = format!("http://{}", unreachable.addr());
    let mut waiting = launcher::floe()
        .args([
            "queue",
            "work",
            "mailer",
            "--schema-registry",
            &url,
            "--",
            "false",
        ])
        .env("FLOE_SERVER", mailer.node.client_addr())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(waiting.stderr.take().unwrap()).lines();
    assert!(said.any(|line| {
        line.unwrap()
            .contains("jobs wait until their schemas are available")
    }));
    signal::send("TERM", &waiting.id().to_string());
    assert!(waiting.wait().unwrap().success());

    let work = |script: &str| {
        let arguments = [
            "queue", "work", "mailer", "-n", "1", "--decode", "--", "sh", "-c", script,
        ];
        mailer.node.floe(&arguments, b"")
    };
    let decoded = work("echo $FLOE_RECORD_DELIVERY $FLOE_RECORD_SCHEMA_ID; cat; exit 65");
    assert_eq!(stdout(&decoded), "1 1\n{\"to\":\"ada\"}");
    mailer.has_lag(0);
    let letter = mailer.says("queue dead mailer --decode", &[]);
    assert_eq!(letter["letter"]["value_decoded"], json!({ "to": "ada" }));
    assert!(stdout(&mailer.run("queue dead mailer --decode", b"")).contains(r#"{"to":"ada"}"#));

    mailer.produce("emails", b"plain\n");
    assert_eq!(stdout(&work("cat")), "plain");

    mailer.produce("emails", b"\0\0\0\0\x63unknown\n");
    let rejected = work("echo started");
    refused(&rejected, 0, &["rejected", "cannot be decoded"]);
    assert_eq!(stdout(&rejected), "");
    mailer.has_lag(0);
    assert!(stdout(&mailer.run("queue dead mailer", b"")).contains("cannot be decoded"));
}
