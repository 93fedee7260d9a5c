//! A failover between two clusters, and the manual's whole procedure for the failback.
//!
//! At the end:
//! - Every acknowledged record is either in the first cluster exactly once, or in the export of a reported range.
//! - No group or queue has skipped work.
//! - Revoked rights are revoked in both clusters, although a timer has kept copying ACLs.
//! - Deleted users are deleted in both clusters, and no command has advised to create them.
//! - Backups cover what they covered.

mod ledger;
mod manual;
mod sites;

use floe_testkit::eventually_blocking;
use serde_json::{Value, json};

use self::ledger::{GROUPS, Ledger, MISSED, TOPICS};
use self::manual::Manual;
use self::sites::{Site, said};
use crate::process::{refused, stdout};

const READ_ORDERS: &str = "--operation read --topic orders";
/// In the second cluster, `intern` loses an ACL, `eve` is denied and `leaver` deleted. Only the first one stops denying `joe`,
/// and it deletes `gone` just before its loss.
const BANNED: [&str; 5] = ["intern", "eve", "leaver", "joe", "gone"];
const TIMER: &str = "mirror acls east --apply";

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn await_records(standby: &Site, active: &Site) {
    for (topic, _) in TOPICS {
        await_topic(standby, active, topic);
    }
}

fn await_topic(standby: &Site, active: &Site, topic: &str) {
    let read = format!("consume {topic} --until-end");
    let count = active.lines(&read).len();
    eventually_blocking("the copied records", || {
        stdout(&standby.attempt(&read)).lines().count() == count
    });
}

fn set_up(east: &Site, west: &Site, ledger: &mut Ledger) {
    east.define(west, "admin");
    west.define(east, "admin");
    for (topic, partitions) in TOPICS {
        east.run(&format!(
            "topic create {topic} -p {partitions} --config remote.storage.enable=true"
        ));
    }
    east.run("topic alter jobs --config deletion.protection=true");
    east.run("queue create mailer --topic jobs");

    for user in BANNED.into_iter().chain(["hire"]) {
        east.create_user(user);
        west.create_user(user);
    }
    for user in BANNED {
        east.run(&format!("acl add --allow {user} {READ_ORDERS}"));
    }
    east.run(&format!("acl add --deny joe {READ_ORDERS}"));

    ledger.produce(east, "orders");
    ledger.bill(east, "billing");
    ledger.produce(east, "jobs");
    ledger.work(east);
    ledger.produce(east, "orders");

    west.run("mirror add east --topics '*'");
    west.run(TIMER);
    await_records(west, east);
    west.run("mirror wait east --group billing");
    west.run("mirror wait east --group mailer");
    assert!(west.can_read("intern"));
}

/// The first cluster works on while its standby is down, and is then lost. The group `late` never reaches the standby.
fn fail_over(east: &mut Site, west: &mut Site, ledger: &mut Ledger) {
    west.kill();
    for group in GROUPS {
        ledger.bill(east, group);
    }
    ledger.produce(east, "jobs");
    ledger.work(east);

    east.run(&format!(
        "topic create {MISSED} -p 1 --config remote.storage.enable=true"
    ));
    east.run(&format!("queue create refunder --topic {MISSED}"));
    ledger.produce(east, MISSED);
    east.run("user delete gone");
    east.kill();

    west.start();
    west.run("mirror failover east --all --accept-loss");
    let status = said(&west.run("mirror status east"));
    assert!(status.contains("may be unreported"), "{status}");

    west.run(&format!("acl remove --allow intern {READ_ORDERS}"));
    west.run(&format!("acl add --deny eve {READ_ORDERS}"));
    west.run(&format!("acl add --allow hire {READ_ORDERS}"));
    west.run("user delete leaver");
    west.run("topic create refunds");
    ledger.produce(west, "orders");
    ledger.bill(west, "billing");
    ledger.produce(west, "jobs");
    ledger.work(west);

    east.start();
    east.run(&format!("acl remove --deny joe {READ_ORDERS}"));
}

fn assert_rights(site: &Site) {
    for user in BANNED {
        assert!(!site.can_read(user), "{user} can read in {}", site.name);
    }
    assert!(site.can_read("hire"), "hire cannot read in {}", site.name);
}

/// `mirror check` in `site` names a user whom only its source still has, and does not advise to create it.
fn assert_stays_deleted(site: &Site, source: &Site, user: &str) {
    let check = site.attempt(&format!("mirror check {}", source.name));
    let text = format!("{}{}", stdout(&check), said(&check));

    assert!(!text.contains("user create"), "{text}");
    let words = format!("only the source has the users '{user}';");
    assert!(text.contains(&words), "{text}");
}

/// Step 1, up to the deletion of the mirror.
fn catch_up(manual: &mut Manual<'_>, ledger: &mut Ledger) {
    let east = manual.first;
    let west = manual.second;
    assert_stays_deleted(east, west, "gone");
    assert_stays_deleted(west, east, "leaver");

    let revocations = manual.next("mirror acls").text();
    assert!(
        revocations.contains("only this cluster has the users 'gone';"),
        "{revocations}"
    );
    manual.next("user delete").with("USER", "gone").run();

    // An operator who skips the second failover is told of it in both clusters.
    await_topic(west, east, MISSED);
    let remedy = "mirror failover east --all --accept-loss";
    refused(
        &west.attempt("mirror delete east"),
        1,
        &["still follows", remedy],
    );
    refused(
        &east.attempt("mirror add west --topics '*'"),
        1,
        &["still mirrors it from here"],
    );

    // These records stand for the rest of a copy that the failover has cut short.
    manual.next("mirror failover").run();
    ledger.produce(east, MISSED);
}

/// The end of step 1, and step 2. Returns what `mirror delete` and `mirror check` have printed.
fn swap_roles(manual: &mut Manual<'_>) -> [String; 2] {
    let deletion = manual.next("mirror delete").text();

    manual.next("mirror add").run();
    manual.next("mirror acls").run();
    [deletion, manual.next("mirror check").text()]
}

/// The stranded ranges of a status, as pairs of a topic and its partition's row.
fn stranded(status: &Value) -> Vec<(&str, &Value)> {
    let mut ranges = Vec::new();
    for topic in rows(&status["topics"]) {
        let partitions = rows(&topic["partitions"]).iter();
        for partition in partitions.filter(|it| !it["stranded"].is_null()) {
            ranges.push((topic["topic"].as_str().unwrap(), partition));
        }
    }
    ranges
}

fn assert_lists(text: &str, topic: &str, partition: &Value) {
    let range = &partition["stranded"];
    let last = range["end"].as_i64().unwrap() - 1;
    let words = format!(
        "partition {}: {}-{last}",
        partition["partition"], range["start"]
    );

    let mut lines = text.lines().filter(|it| it.contains(&format!("'{topic}'")));
    assert!(lines.any(|it| it.contains(&words)), "{words}: {text}");
}

/// Steps 4 and 5. `deletion` is what `mirror delete` has printed.
fn replace_stranded_topics(manual: &mut Manual<'_>, deletion: &str, ledger: &mut Ledger) {
    let east = manual.first;
    let addition = manual.next("mirror add").text();
    assert!(addition.contains("do not cover 'refunds';"), "{addition}");

    let mut status = Value::Null;
    eventually_blocking("all stranded partitions", || {
        status = east.json("mirror status west");
        stranded(&status).len() == 7
    });
    let shown = manual.next("mirror status").text();
    assert!(shown.contains("and 1 more"), "{shown}");
    refused(&east.attempt("mirror check west"), 1, &["7 problems"]);

    let export = manual.next("consume");
    for (topic, partition) in stranded(&status) {
        assert_lists(&shown, topic, partition);
        assert_lists(deletion, topic, partition);

        let step = export
            .with("TOPIC", topic)
            .with("PARTITION", &partition["partition"].to_string())
            .with("START", &partition["stranded"]["start"].to_string());
        for line in stdout(&step.run()).lines() {
            let record: Value = serde_json::from_str(line).unwrap();
            ledger
                .exported
                .push(record["value"].as_str().unwrap().to_owned());
        }
    }

    let replacement = manual.next("mirror add");
    let mut text = replacement.with("TOPIC", "invoices").text();
    text.push_str(&replacement.with("TOPIC", MISSED).text());

    let of_protected = replacement.with("TOPIC", "jobs");
    refused(&of_protected.attempt(), 1, &["protect"]);
    // The mirror may copy the source's protection between the two commands.
    eventually_blocking("the replacement", || {
        east.run("topic alter jobs --config deletion.protection=false");
        let output = of_protected.attempt();
        text.push_str(&said(&output));
        output.status.success()
    });
    let configs = &east.json("topic describe jobs")["configs"];
    assert_eq!(configs["deletion.protection"], "true");

    for (topic, partition) in stranded(&status) {
        assert_lists(&text, topic, partition);
    }
}

fn fail_back(east: &Site, west: &Site, ledger: &mut Ledger) {
    eventually_blocking("the finding", || {
        let findings = stdout(&west.attempt("doctor"));
        findings.contains("beyond the cutover (and 5 more")
    });
    west.run(TIMER);
    assert_rights(west);

    let mut manual = Manual::new(east, west);
    catch_up(&mut manual, ledger);
    let [deletion, check] = swap_roles(&mut manual);
    west.run(TIMER);
    assert!(
        check.contains("only this cluster has the users 'leaver';"),
        "{check}"
    );
    assert!(check.contains("passwords"), "{check}");
    manual.next("user delete").with("USER", "leaver").run();
    assert_rights(east);

    replace_stranded_topics(&mut manual, &deletion, ledger);

    assert!(
        check.contains("of the group \"late\" in 'orders'"),
        "{check}"
    );
    assert!(!check.contains("\"billing\""), "{check}");
    let reset = manual.next("group reset").with("GROUP", "late");
    reset.with("TOPIC", "orders").run();

    // A right can also be revoked during the failback.
    west.run(&format!("acl remove --allow eve {READ_ORDERS}"));
    west.run(TIMER);
    manual.next("mirror acls").run();
    let promotion = manual.next("mirror promote").text();
    assert!(promotion.contains("do not cover 'refunds';"), "{promotion}");
    manual.assert_finished();

    assert_eq!(east.json("acl list"), west.json("acl list"));
    assert_eq!(east.lines("user list"), west.lines("user list"));
}

/// The second cluster becomes the standby again, and follows the revocation of an ACL that was once its own.
fn protect_again(east: &Site, west: &Site) {
    let mut manual = Manual::new(west, east);
    manual.next("mirror acls").run();
    manual.next("user delete");
    manual.next("mirror failover").run();
    swap_roles(&mut manual);
    manual.next("user delete");
    manual.next("mirror add").run();
    await_records(west, east);
    assert_rights(west);

    east.run(&format!("acl remove --allow hire {READ_ORDERS}"));
    west.run(&format!("{TIMER} --remove-local"));
    assert!(!west.can_read("hire"));
}

#[test]
fn the_manuals_failback_keeps_records_positions_revocations_and_backups() {
    let mut east = Site::new("east");
    let mut west = Site::new("west");
    let mut ledger = Ledger::default();

    set_up(&east, &west, &mut ledger);
    fail_over(&mut east, &mut west, &mut ledger);
    fail_back(&east, &west, &mut ledger);

    ledger.produce(&east, "orders");
    for group in GROUPS {
        ledger.bill(&east, group);
    }
    ledger.produce(&east, "jobs");
    ledger.work(&east);
    ledger.verify(&east);
    assert_rights(&east);

    eventually_blocking("a current backup", || {
        east.json("remote backup")["state"] == "current"
    });
    for (topic, _) in TOPICS {
        let described = east.json(&format!("topic describe {topic}"));
        assert_eq!(described["configs"]["remote.storage.enable"], "true");
    }

    protect_again(&east, &west);
}

#[test]
fn check_and_promote_agree_about_a_queue_whose_settings_are_unreadable() {
    let east = Site::new("east");
    let west = Site::new("west");
    east.create_user("mirror");
    east.run("acl add --allow mirror --operation read,describe-configs --topic '*'");
    east.run("acl add --allow mirror --operation describe --group '*' --cluster");
    east.run("topic create jobs");
    east.run("queue create mailer --topic jobs");
    west.define(&east, "mirror");

    let obstacle = "would discard failed jobs";
    let check = west.attempt("mirror check east");
    refused(&check, 1, &["1 problem"]);
    assert!(stdout(&check).contains(obstacle), "{check:?}");

    west.run("mirror add east --topics '*'");
    let promotion = "mirror promote east --all --idle 1s";
    refused(&west.attempt(promotion), 1, &[obstacle]);

    east.run("acl add --allow mirror --operation describe-configs --group '*'");
    west.run("mirror check east");
    west.run(promotion);
}

#[test]
fn commands_say_if_they_cannot_know_what_only_one_cluster_has() {
    let mut east = Site::new("east");
    let west = Site::new("west");
    let mut ledger = Ledger::default();
    west.define(&east, "admin");
    for site in [&east, &west] {
        site.run("topic create jobs -p 2");
        ledger.produce(site, "jobs");
    }

    let replaced = west.json("mirror add east --replace jobs");
    let ranges = [0, 1].map(|partition| {
        json!({ "topic": "jobs", "partition": partition, "start": 0, "end": 4, "is_certain": false })
    });
    assert_eq!(replaced["stranded"], json!(ranges));

    east.kill();
    west.run("mirror failover east --all --accept-loss");
    refused(
        &west.attempt("mirror delete east"),
        0,
        &["may be unreported"],
    );
}

#[test]
fn a_replacement_counts_the_jobs_that_queues_lose() {
    let east = Site::new("east");
    let west = Site::new("west");
    west.define(&east, "admin");
    for site in [&east, &west] {
        site.run("topic create jobs -p 2");
    }
    west.run("queue create mailer --topic jobs");
    Ledger::default().produce(&west, "jobs");
    eventually_blocking("the lag", || west.json("queue describe mailer")["lag"] == 8);

    let output = west.attempt("mirror add east --replace jobs -o json --timeout 60s");
    let warning = "queue 'mailer' will lose up to 8 unfinished jobs of topic 'jobs'";
    refused(&output, 0, &[warning]);
    let outcome: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(outcome["dropped_jobs"][0]["jobs"], 8);
}
