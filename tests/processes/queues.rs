//! `floe queue`, with a node down.

use std::process::Output;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::{floe, refused, stdout};

/// Prints its input, rejects "bad", and fails at the first delivery of "flaky".
const WORKER: &str = r#"value=$(cat); case "$value:$FLOE_RECORD_DELIVERY" in bad:*) exit 65;; flaky:1) exit 1;; esac; echo "$value""#;

fn run_at(cluster: &Cluster, line: &str, last: &[&str]) -> Output {
    cluster.floe(&[&line.split(' ').collect::<Vec<_>>(), last].concat())
}

fn create_queue_between_wrong_commands(cluster: &Cluster) {
    let run = |line: &str| run_at(cluster, line, &[]);
    stdout(&run("topic create emails -p 1"));
    refused(
        &run("queue create mailer -t emails --config share.delivery.count.limit=1"),
        2,
        &["share.delivery.count.limit"],
    );
    refused(&run("queue describe mailer"), 3, &["no such queue"]);
    stdout(&run(
        "queue create mailer -t emails --config share.retry.backoff.ms=10ms",
    ));
    refused(&run("consume emails -g mailer"), 2, &["belongs to a queue"]);
    refused(
        &run("group describe mailer"),
        3,
        &["floe queue describe mailer"],
    );
}

#[test]
fn a_command_processes_retries_and_rejects_records_and_a_redrive_delivers_them_again() {
    let cluster = Cluster::up(3);
    let run = |line: &str, last: &[&str]| run_at(&cluster, line, last);
    let json =
        |line: &str| serde_json::from_str::<Value>(&stdout(&run(line, &["-o", "json"]))).unwrap();
    create_queue_between_wrong_commands(&cluster);
    cluster.kill(cluster.busiest());
    stdout(&floe(
        &cluster.servers(),
        &["produce", "emails"],
        b"$(echo no); `x`\nbad\nflaky\n",
    ));
    refused(
        &run("queue work mailer -- /nonexistent", &[]),
        1,
        &["cannot run"],
    );
    assert_eq!(
        stdout(&run("queue work mailer -n 4 -- sh -c", &[WORKER])),
        "$(echo no); `x`\nflaky\n"
    );
    floe_testkit::eventually_blocking("the dead letter", || {
        json("queue describe mailer")["lag"] == 0
    });
    let letter = json("queue dead mailer");
    assert_eq!(
        (
            &letter["offset"],
            &letter["deliveries"],
            &letter["letter"]["value"]
        ),
        (&1.into(), &1.into(), &"bad".into())
    );
    assert_eq!(json("queue redrive mailer")["reopened"], 1);
    assert_eq!(json("queue redrive mailer")["reopened"], 0);
    stdout(&run("queue work mailer -n 1 -- sh -c", &[WORKER]));
    floe_testkit::eventually_blocking("the second one", || {
        json("queue list")[0]["dead_letters"] == 2
    });
    stdout(&run("topic trim emails --before 3", &[]));
    refused(
        &run("queue redrive mailer", &[]),
        1,
        &["no longer exists", "--republish"],
    );
    assert_eq!(json("queue redrive mailer --republish")["republished"], 1);
    assert_eq!(stdout(&run("queue work mailer -n 1 -- cat", &[])), "bad");
    // The output ends only when the command's child has ended too.
    stdout(&floe(&cluster.servers(), &["produce", "emails"], b"slow\n"));
    assert_eq!(
        stdout(&run(
            "queue work mailer -n 1 --time-limit 200ms -- sh -c",
            &["(sleep 60; echo survived) & setsid sh -c 'sleep 60; echo detached' & wait"]
        )),
        ""
    );
    refused(&run("group describe mailer", &[]), 3, &["is a queue"]);
    refused(
        &run("group delete mailer", &[]),
        3,
        &["floe queue delete mailer"],
    );
    stdout(&run("queue delete mailer", &[]));
}

#[test]
fn a_worker_of_an_ordered_queue_retries_in_order_and_the_doctor_names_a_stuck_key() {
    let cluster = Cluster::up(1);
    let run = |line: &str, last: &[&str]| stdout(&run_at(&cluster, line, last));
    let produce = |lines: &str| {
        let arguments = ["produce", "steps", "--key-separator", ":"];
        stdout(&floe(&cluster.servers(), &arguments, lines.as_bytes()));
    };
    run("topic create steps -p 1", &[]);
    run("queue create notifier -t steps --ordered", &[]);

    produce("order-1:flaky\norder-1:delivered\norder-2:other\n");
    assert_eq!(
        run("queue work notifier -n 4 -j 4 -- sh -c", &[WORKER]),
        "other\nflaky\ndelivered\n"
    );

    run("queue alter notifier --set share.retry.backoff.ms=1h", &[]);
    produce(&("order-3:flaky\n".repeat(100_001) + "order-4:passed\n"));
    assert_eq!(
        run("queue work notifier -n 2 -- sh -c", &[WORKER]),
        "passed\n"
    );

    floe_testkit::eventually_blocking("the finding", || {
        run("doctor", &[]).contains("100000 of them for the key at offset 3, which is 'order-3'")
    });
    let bundle = run("doctor --bundle -", &[]);
    assert!(bundle.contains("queue_key_blocked") && !bundle.contains("order-3"));
    let first = run("consume steps --partition 0 --offset 3 -n 1 -o json", &[]);
    assert!(first.contains("order-3"), "{first}");

    let altered = run_at(&cluster, "topic alter steps --partitions 2 --dry-run", &[]);
    let warning = String::from_utf8_lossy(&altered.stderr);
    assert!(
        warning.contains("the ordered queue 'notifier'"),
        "{warning}"
    );

    run("queue purge notifier --yes", &[]);
    floe_testkit::eventually_blocking("the end of the finding", || {
        !run("doctor", &[]).contains("order-3")
    });
}
