//! `floe queue work` when its queue is missing, its leader changes, or the worker itself stops or dies.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, ChildStdout, Output, Stdio};

use floe_testkit::eventually_blocking;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::launcher;
use crate::process::{floe, refused, stdout};
use crate::signal;

fn run(cluster: &Cluster, line: &str, input: &[u8]) -> Output {
    let output = floe(&cluster.servers(), &Vec::from_iter(line.split(' ')), input);
    refused(&output, 0, &[]);
    output
}

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_slice(&run(cluster, &format!("{line} -o json"), b"").stdout).unwrap()
}

fn reaches(cluster: &Cluster, field: &str, value: u64) {
    eventually_blocking(field, || {
        json(cluster, "queue describe mailer")[field] == value
    });
}

/// A worker of the queue `mailer`, whose command is a shell script.
struct Worker {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Worker {
    fn start(cluster: &Cluster, platform: &str, script: &str) -> Self {
        let mut child = launcher::floe()
            .args([
                "queue", "work", "mailer", "-n", "1", "--", "sh", "-c", script,
            ])
            .env("FLOE_SERVER", cluster.servers())
            .env("FLOE_PLATFORM", platform)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Self { child, output }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim().to_owned()
    }

    fn signal(&self, name: &str) {
        signal::send(name, &self.child.id().to_string());
    }

    /// The output ends when the worker, its command and all their children have ended.
    fn rest(mut self) -> String {
        let mut rest = String::new();
        self.output.read_to_string(&mut rest).unwrap();
        rest
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[test]
fn a_killed_worker_takes_along_its_command_which_never_sees_a_shortened_input() {
    let cluster = Cluster::up(1);
    run(&cluster, "topic create emails -p 1", b"");
    run(
        &cluster,
        "queue create mailer -t emails --config share.retry.backoff.ms=1h",
        b"",
    );

    let with_children =
        "(sleep 120; echo child) & setsid sh -c 'echo started; sleep 120; echo detached' & wait";
    let reading_late = "echo started; while kill -0 $PPID 2>/dev/null; do :; done; wc -c";
    for platform in ["", "portable"] {
        for (bytes, script) in [(1, with_children), (300_000, reading_late)] {
            run(&cluster, "produce emails", &vec![b'x'; bytes]);
            let mut worker = Worker::start(&cluster, platform, script);
            assert_eq!(worker.line(), "started");
            reaches(&cluster, "locked", 1);

            worker.child.kill().unwrap();
            worker.child.wait().unwrap();
            assert_eq!(worker.rest(), "");
        }
    }
}

#[test]
fn a_job_stays_with_its_worker_when_the_leader_changes() {
    let cluster = Cluster::up(3);
    run(&cluster, "topic create emails -p 1", b"");
    run(&cluster, "queue create mailer -t emails", b"");
    run(&cluster, "produce emails", b"job");

    let mut busy = Worker::start(&cluster, "", "sleep 120 & echo $!; wait; echo finished");
    let pause = busy.line();
    let idle = Worker::start(&cluster, "", "cat");
    reaches(&cluster, "members", 2);

    let leader = json(&cluster, "topic describe emails")["partitions"][0]["leader"].as_u64();
    let next = leader.unwrap() % 3 + 1;
    run(
        &cluster,
        &format!("cluster elect --topic emails --partition 0 --to {next}"),
        b"",
    );
    signal::send("TERM", &pause);
    assert_eq!(busy.rest(), "finished\n");

    reaches(&cluster, "lag", 0);
    run(&cluster, "produce emails", b"another");
    reaches(&cluster, "lag", 0);
    assert_eq!(idle.rest(), "another");
}

#[test]
fn a_command_whose_record_has_gone_to_another_worker_is_killed() {
    let cluster = Cluster::up(1);
    run(&cluster, "topic create emails -p 1", b"");
    let settings = "share.record.lock.duration.ms=1s,share.retry.backoff.ms=0";
    run(
        &cluster,
        &format!("queue create mailer -t emails --config {settings}"),
        b"",
    );
    run(&cluster, "produce emails", b"job");

    let mut frozen = Worker::start(&cluster, "", "echo started; sleep 120; echo finished");
    assert_eq!(frozen.line(), "started");
    frozen.signal("STOP");
    assert_eq!(Worker::start(&cluster, "", "cat").rest(), "job");

    frozen.signal("CONT");
    assert_eq!(frozen.rest(), "");
}

#[test]
fn a_worker_creates_a_queue_whose_dead_letters_have_room_for_its_records() {
    let cluster = Cluster::up(1);
    run(
        &cluster,
        "topic create emails -p 1 --config max.message.bytes=2000100",
        b"",
    );
    run(&cluster, "queue create mailers -t emails", b"");
    run(
        &cluster,
        "produce emails -H trace-id=7",
        &vec![b'x'; 2_000_000],
    );

    let script = "echo $FLOE_RECORD_HEADER_TRACE_ID $(wc -c); exit 65";
    let words = "queue work mailer -t emails -n 1 -- sh -c".split(' ');
    let worked = cluster.floe(&Vec::from_iter(words.chain([script])));
    refused(
        &worked,
        0,
        &[
            "created queue 'mailer', with dead letters",
            "did you mean 'mailers'",
        ],
    );
    assert_eq!(stdout(&worked), "7 2000000\n");

    reaches(&cluster, "pending_dead_letters", 1);
    let dead = json(&cluster, "queue dead mailer");
    assert_eq!(dead["letter"]["value"].as_str().unwrap().len(), 2_000_000);

    assert_eq!(
        json(&cluster, "queue redrive mailer --dry-run")["reopened"],
        1
    );
    assert_eq!(json(&cluster, "queue redrive mailer")["reopened"], 1);
    assert_eq!(json(&cluster, "queue list")[0]["pending_dead_letters"], 0);
}

#[test]
fn a_purge_discards_delayed_jobs_and_a_reset_brings_them_back() {
    let cluster = Cluster::up(1);
    run(&cluster, "topic create emails -p 2", b"");
    run(
        &cluster,
        "queue create mailer -t emails --delay 1h --jitter 20",
        b"",
    );
    run(&cluster, "produce emails --partition 1", b"a\nb\nc\n");
    let worker = Worker::start(&cluster, "", "cat");
    reaches(&cluster, "members", 1);
    reaches(&cluster, "lag", 3);

    assert_eq!(
        json(&cluster, "queue purge mailer --dry-run")[1]["purged"],
        3
    );
    assert_eq!(json(&cluster, "queue purge mailer")[1]["purged"], 3);
    let reset = cluster.floe(&["queue", "reset", "mailer", "--to", "start"]);
    refused(&reset, 1, &["has consumers"]);

    run(&cluster, "queue alter mailer --delay 0s", b"");
    run(&cluster, "produce emails --partition 1", b"d\n");
    assert_eq!(worker.rest(), "d");

    let reset = json(&cluster, "queue reset mailer -t emails -p 1 --to 1");
    assert_eq!(reset[0]["previous_offset"], 4);
    let kept = run(&cluster, "queue reset mailer --to end --rewind-only", b"");
    refused(&kept, 0, &["in 1 of 2 partitions, --rewind-only keeps"]);
    assert_eq!(
        stdout(&run(&cluster, "queue work mailer -n 3 -- cat", b"")),
        "bcd"
    );
}
