//! One function per row of the table. Each causes the damage, and repairs it with only the row's commands and what they print.

use std::fs;

use floe_testkit::eventually_blocking;

use super::application::{Application, OLD_VALUE};
use super::consumers::{BROKEN_FILE, Worker};
use super::site::Site;
use super::table::Row;
use crate::manual::fill;
use crate::process::{refused, stdout};

const TOPIC: (&str, &str) = ("TOPIC", "orders");
const GROUP: (&str, &str) = ("GROUP", "billing");
const QUEUE: (&str, &str) = ("QUEUE", "mailer");

const SKIP_TO_END: &str = "group reset billing --topic orders --to end --remove-members";

/// The word that follows the last `marker` in a command's output, without quotes.
fn word_after<'a>(printed: &'a str, marker: &str) -> &'a str {
    let (_, rest) = printed.rsplit_once(marker).expect(printed);
    let word = rest.split_whitespace().next().unwrap();
    word.trim_matches(['"', '\''])
}

/// Waits until the member of the group processes new records.
fn await_member(application: &Application) {
    let earlier = application.acknowledged();
    eventually_blocking("the member to continue", || {
        let later = &application.acknowledged() - &earlier;
        application.member.missing(&later).len() < later.len()
    });
}

/// Deletes the topic while it has records that neither a consumer nor a backup has.
fn delete_with_backlog(site: &Site, application: &Application) {
    application.member.pause();
    application.worker.pause();
    application.await_records();

    site.run("topic delete orders --yes");
    application.member.resume();
    application.worker.resume();
}

pub(super) fn deleted_topic(site: &Site, application: &mut Application, row: &mut Row) {
    delete_with_backlog(site, application);

    let deleted = site.run(&row.next("topic list", &[]));
    assert!(deleted.contains("orders"), "{deleted}");
    site.run(&row.next("topic restore", &[TOPIC]));
}

pub(super) fn recreated_topic(site: &Site, application: &mut Application, row: &mut Row) {
    delete_with_backlog(site, application);
    eventually_blocking("the topic's automatic creation", || {
        site.request_kafka_metadata("orders");
        site.attempt("topic describe orders").status.success()
    });

    // The consumers advance in the new topic, whose positions must not apply to the restored one.
    application.await_records();
    let newer = application.await_records();
    application.worker.await_all(&newer);
    await_member(application);

    let check = site.run(&row.next("topic restore", &[TOPIC]));
    assert!(check.contains("would drop"), "{check}");
    let replacement = site.run(&row.next("topic restore", &[TOPIC]));

    let id = word_after(&replacement, "restore orders --topic-id ");
    site.run(&row.next("topic restore", &[TOPIC, ("COPY", "newer"), ("ID", id)]));
    let copied = site.values("newer");
    assert!(copied.is_superset(&newer), "{copied:?}");
    application.copied.extend(copied);
}

pub(super) fn removed_records(site: &Site, application: &mut Application, row: &mut Row) {
    let check = row.next("topic restore", &[TOPIC]);
    let copy = row.next("topic restore", &[TOPIC]);
    let copy_as = |name: &str| {
        // The newest backup already lacks the records.
        site.back_up();
        let advice = site.run(&fill(&check, "COPY", name));
        let time = word_after(&advice, "pass --at ");
        site.run(&fill(&fill(&copy, "COPY", name), "TIME", time));
        site.values(name)
    };

    site.back_up();
    site.run("topic alter orders --set retention.ms=86400000");
    eventually_blocking("retention", || !site.values("orders").contains(OLD_VALUE));
    site.run("topic alter orders --set retention.ms=-1");
    let expired = copy_as("expired");
    assert!(expired.contains(OLD_VALUE));
    application.copied.extend(expired);

    // The trim removes more than the earlier backups have, and nothing that a consumer still needs.
    application.await_records();
    let before = site.values("orders");
    let time = site.back_up();
    application.verify(site);
    site.back_up();
    site.run(&format!(
        "topic delete-records orders --before @{time} --yes"
    ));
    application.copied.extend(copy_as("trimmed"));
    assert!(site.values("orders").is_disjoint(&before));
}

/// Makes a `mistake` while the group has a backlog, and waits until the group has passed that.
fn skip_backlog<T>(application: &Application, mistake: impl FnOnce() -> T) -> T {
    application.member.pause();
    let backlog = application.await_records();
    let outcome = mistake();
    application.member.resume();

    await_member(application);
    // It may have fetched the backlog before it noticed the mistake. Only restored offsets deliver that again.
    application.member.forget(&backlog);
    outcome
}

pub(super) fn group_from_backup(site: &Site, application: &mut Application, row: &mut Row) {
    let time = site.back_up();
    skip_backlog(application, || {
        site.run(SKIP_TO_END);
        site.run("group delete billing --yes");
    });
    site.back_up();

    let dry_run = site.attempt(&row.next("group restore", &[GROUP]));
    let listing = crate::process::stdout(&dry_run) + &String::from_utf8_lossy(&dry_run.stderr);
    // The listing pads the fraction of a second with zeros.
    assert!(listing.contains(time.trim_end_matches('Z')), "{listing}");

    // The command refuses the newest backup unless the running member has committed since.
    let verdict = if dry_run.status.success() {
        "would"
    } else {
        "choose a backup from before the mistake"
    };
    assert!(listing.contains(verdict), "{listing}");

    site.run(&row.next("group restore", &[GROUP, ("TIME", &time)]));
}

/// Runs a command, and returns the `TOPIC,PARTITION,OFFSET` entries that it has replaced.
fn replaced_offsets(site: &Site, line: &str) -> String {
    let entries = site.audit(line, "event", "replaced_offsets");
    let details = entries.iter().map(|it| it["details"].as_str().unwrap());
    Vec::from_iter(details).join("\n")
}

pub(super) fn group_from_audit_log(site: &Site, application: &mut Application, row: &mut Row) {
    let offsets = skip_backlog(application, || replaced_offsets(site, SKIP_TO_END));

    let file = site.path("offsets.csv");
    fs::write(&file, offsets).unwrap();
    site.run(&row.next("group reset", &[GROUP, ("FILE", &file)]));
}

pub(super) fn discarded_jobs(site: &Site, application: &mut Application, row: &mut Row) {
    application.worker.pause();
    let backlog = application.await_records();
    let offsets = replaced_offsets(site, "queue purge mailer --yes");
    application.worker.resume();

    let later = application.await_records();
    application.worker.await_all(&later);
    assert!(!application.worker.missing(&backlog).is_empty());

    application.worker.stop();
    let reset = row.next("queue reset", &[QUEUE]);
    for entry in offsets.split_whitespace() {
        let fields = ["TOPIC", "PARTITION", "OFFSET"]
            .into_iter()
            .zip(entry.split(','));
        site.run(&fields.fold(reset.clone(), |line, (name, value)| {
            fill(&line, name, value)
        }));
    }
    application.worker = Worker::start(site);
}

pub(super) fn dead_letters(site: &Site, application: &mut Application, row: &mut Row) {
    let broken = site.path(BROKEN_FILE);
    fs::write(&broken, "").unwrap();
    application.await_records();
    let failed = application.await_records();
    eventually_blocking("dead letters", || {
        site.values("dlq.mailer").is_superset(&failed)
    });
    fs::remove_file(broken).unwrap();

    // Every rejected job has its letter before the redrive begins.
    application.await_records();
    let jobs = site.values("orders");
    eventually_blocking("the last dead letter", || {
        let unfinished = application.worker.missing(&jobs);
        unfinished.is_subset(&site.values("dlq.mailer"))
    });

    site.run("topic delete orders --yes");
    site.run("topic restore orders");
    assert_eq!(application.worker.missing(&failed), failed);

    let listing = site.run(&row.next("queue dead", &[QUEUE]));
    assert!(listing.contains("code 65"), "{listing}");
    site.run(&row.next("queue redrive", &[QUEUE]));
}

pub(super) fn removed_acl(site: &Site, _: &mut Application, row: &mut Row) {
    // The cluster accepts anonymous clients, so only its local administrator may change ACLs.
    let local = format!("--local {}", site.cluster.data_dir(1).display());
    let acl = format!("--allow ada --operation read --topic orders {local}");
    let list = || site.run(&format!("acl list {local}"));
    site.run(&format!("acl add {acl}"));
    let original = list();

    let file = site.path("acls.toml");
    fs::write(
        &file,
        "[[acl]]\nallow = \"ada\"\noperation = \"read\"\ntopic = \"orders\"\n",
    )
    .unwrap();
    site.run(&format!("acl remove {acl}"));
    assert_ne!(list(), original);
    site.run(&format!(
        "{} {local}",
        row.next("apply", &[("FILE", &file)])
    ));
    assert_eq!(list(), original);

    let entries = site.audit(&format!("acl remove {acl}"), "action", "delete_acl");
    let details = entries[0]["details"].as_str().unwrap();
    let resource = entries[0]["resource"].as_str().unwrap();
    let values = [
        ("USER", word_after(details, "user=")),
        ("OPERATION", word_after(details, "operation=")),
        ("TOPIC", word_after(resource, "topic ")),
    ];
    site.run(&format!("{} {local}", row.next("acl add", &values)));
    assert_eq!(list(), original);
}

pub(super) fn protection(site: &Site, _: &mut Application, row: &mut Row) {
    site.run(&row.next("topic alter", &[TOPIC]));

    for mistake in [
        "topic delete orders --yes",
        "topic delete-records orders --before end --yes",
        "topic alter orders --set retention.ms=1",
    ] {
        refused(&site.attempt(mistake), 2, &["deletion.protection"]);
    }
}

pub(super) fn lost_node(site: &Site, application: &mut Application, row: &mut Row) {
    site.cluster.kill(3);
    fs::remove_dir_all(site.cluster.data_dir(3)).unwrap();

    let doctor = row.next("doctor", &[]);
    eventually_blocking("the doctor to name the node", || {
        stdout(&site.attempt(&doctor))
            .to_lowercase()
            .contains("node 3")
    });
    application.await_records();
    site.cluster.start(3);
}
