//! `floe apply` for several teams: directories, prefixes, dry runs of readers, and the consequences in a difference.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use floe_testkit::eventually_blocking;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{SHOP, Site};
use crate::process::{Node, refused, stdout};

const NOTE: &str = "syntax = \"proto3\";\n// A note.\nmessage Note {\n  string text = 1;\n}\n";

impl Site {
    /// A node that enforces ACLs, with the superuser `root` and the user `ci`.
    fn start_closed() -> Self {
        let home = TempDir::new().unwrap();
        let node = Node::start_set(home.path(), &["tls.peer=off".to_owned()]);
        let site = Self { node, home };

        let password = site.write("password", "correct-horse-battery");
        for user in ["root --superuser", "ci"] {
            let file = password.display();
            site.ok(
                &format!("user create {user} --new-password-file {file}"),
                "",
            );
        }
        refused(&site.run_as("root", "access close --yes", ""), 0, &[]);
        site
    }

    fn run_as(&self, user: &str, command: &str, input: &str) -> Output {
        let password = self.home.path().join("password");
        let mut words = Vec::from_iter(command.split(' '));
        words.extend(["--user", user]);
        words.extend(["--password-file", password.to_str().unwrap()]);
        self.node.floe(&words, input.as_bytes())
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.home.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    fn json(&self, command: &str, input: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{command} -o json"), input)).unwrap()
    }
}

/// A file whose lines are separated by bars.
fn file(lines: &str) -> String {
    lines.replace('|', "\n")
}

fn record(name: &str, fields: &[&str]) -> String {
    let fields = Vec::from_iter(fields.iter().map(|field| {
        let (name, kind) = field.split_once(':').unwrap();
        match kind.strip_suffix('?') {
            Some(kind) => json!({ "name": name, "type": kind, "default": 0 }),
            None => json!({ "name": name, "type": kind }),
        }
    }));
    json!({ "type": "record", "name": name, "fields": fields }).to_string()
}

#[test]
fn a_directory_is_applied_as_one_file() {
    let site = Site::start();
    let invoice = "[[schema]]|subject = 'invoice'|file = 'own.avsc'|\
                   references = [{ name = 'Money', subject = 'money' }]|\
                   [[queue]]|name = 'mailer'|topics = 'orders'";
    let money = "[[schema]]|subject = 'money'|file = 'own.avsc'|[[topic]]|name = 'orders'";
    let first = site.write("teams/a/a.toml", &file(invoice));
    site.write("teams/a/own.avsc", &record("Invoice", &["sum:Money"]));
    site.write("teams/b/b.TOML", &file(money));
    site.write("teams/b/own.avsc", &record("Money", &["cents:int"]));
    site.write("teams/.git/hidden.toml", "not TOML");
    let teams = site.home.path().join("teams");
    std::os::unix::fs::symlink(&teams, teams.join("loop")).unwrap();

    let apply = format!("apply {} {}", teams.display(), first.display());
    let difference = site.ok(&apply, "");
    for line in ["+ schema invoice", "+ topic orders", "+ queue mailer"] {
        assert!(difference.contains(line), "{difference}");
    }
    assert_eq!(site.ok(&apply, ""), "");

    for (entry, place) in [
        ("[[topic]]|name = 'orders'", "b.TOML:4 already"),
        ("[[queue]]|name = 'mailer'", "a.toml:5 already"),
        (
            "[[schema]]|subject = 'money'|version = 2|file = 'b/own.avsc'",
            "b.TOML:1 already",
        ),
    ] {
        site.write("teams/c.toml", &file(entry));
        refused(&site.run(&apply, ""), 2, &["c.toml:1: ", place]);
    }

    let hidden = site.write("empty/.hidden.toml", "# nothing");
    let apply = format!("apply {} --remove-acls", hidden.parent().unwrap().display());
    refused(&site.run(&apply, ""), 2, &["has no file"]);
}

#[test]
fn a_prefix_limits_removals_and_remaining_access_is_reported() {
    let site = Site::start();
    for acl in [
        "intern --operation read --topic pay.salaries",
        "intern --operation read --topic-prefix pay",
        "clerk --operation write --topic-prefix pay.",
        "auditor --operation read --topic *",
        "ops --operation delete --cluster",
        "shop --operation read --topic shop.orders",
    ] {
        site.ok(&format!("acl add --allow {acl}"), "");
    }
    for user in ["pay.worker", "shop", "default"] {
        let set = format!("quota set producer_byte_rate=1MiB --for-user {user}");
        site.ok(&set, "");
    }

    let team = file("[[topic]]|name = 'pay.salaries'");
    let kept = site.json("apply -", &team)["kept"].clone();
    assert_eq!(kept.as_array().unwrap().len(), 5, "{kept}");
    assert!(
        kept[0].as_str().unwrap().contains("on topic pay.salaries"),
        "{kept}"
    );

    let remove = "apply - --remove-acls --remove-quotas --prefix pay.";
    let difference = site.ok(&format!("{remove} --dry-run"), &team);
    let remains = "! access remains through: allow intern Read on topic pay (prefix)";
    assert!(difference.contains(remains), "{difference}");
    assert!(difference.contains("topic pay. (prefix)"), "{difference}");

    let result = site.json(remove, &team);
    assert_eq!(result["changes"].as_array().unwrap().len(), 3, "{result}");
    assert_eq!(result["changes"][0]["name"], "user=pay.worker");
    assert_eq!(
        result["changes"][1]["consequences"][0]["kind"],
        "access_remains"
    );
    assert_eq!(result["changes"][2]["consequences"], json!([]));
    assert_eq!(result["kept"].as_array().unwrap().len(), 3, "{result}");

    assert_eq!(site.json("acl list", "").as_array().unwrap().len(), 4);
    assert_eq!(site.json("quota list", "").as_array().unwrap().len(), 2);
    let unset = site.run("apply - --remove-acls --prefix=", &team);
    refused(&unset, 2, &["--prefix"]);
}

#[test]
fn a_reader_gets_the_difference_with_unchecked_changes() {
    let site = Site::start_closed();
    site.ok("apply -", SHOP);
    site.ok(
        "acl add --allow ci --operation describe,describe-configs --topic * --group * --cluster",
        "",
    );
    let before = site.ok("export", "");

    let changed = SHOP
        .replace("30d", "10d")
        .replace("limit = 3", "limit = 4")
        .replace("\"int\"", "\"long\"")
        .replace("billing", "sales")
        .replace("compatibility = \"full\"", "compatibility = \"none\"")
        + &file("[[topic]]|name = 'new'|[[queue]]|name = 'q'|topics = 'new'");
    let dry_run = "apply - --dry-run --remove-acls --remove-quotas -o json";
    let output = site.run_as("ci", dry_run, &changed);
    refused(&output, 0, &["--accept-loss", "4 could not be validated"]);

    let result: Value = serde_json::from_str(&stdout(&output)).unwrap();
    let full: Value = serde_json::from_str(&site.ok(dry_run, &changed)).unwrap();
    let (changes, expected) = (result["changes"].as_array(), full["changes"].as_array());
    assert_eq!(changes.unwrap().len(), expected.unwrap().len());
    for (change, expected) in changes.unwrap().iter().zip(expected.unwrap()) {
        let needs_cluster = change["kind"] == "topic" || change["kind"] == "queue";
        assert_eq!(change["unchecked"].is_string(), needs_cluster, "{change}");
        assert_eq!(change["fields"], expected["fields"]);
        assert_eq!(change["loses"].is_null(), expected["loses"].is_null());
        assert!(expected["unchecked"].is_null(), "{expected}");
    }

    let invalid = SHOP.replace("limit = 3", "limit = 1");
    refused(&site.run_as("ci", dry_run, &invalid), 2, &["from 2 to"]);
    let real = site.run_as("ci", "apply - --accept-loss", &changed);
    refused(&real, 1, &["access denied"]);
    assert_eq!(site.ok("export", ""), before);
}

#[test]
fn the_caller_is_warned_before_it_loses_its_own_permissions() {
    let site = Site::start_closed();
    site.ok("acl add --allow ci --operation alter --cluster", "");
    let acl = file("[[acl]]|allow = 'billing'|operation = 'read'|topic = 'orders'");
    let is_warned = |command: &str, input: &str| {
        let output = site.run_as("ci", command, input);
        refused(&output, 0, &[]);
        String::from_utf8_lossy(&output.stderr).contains("your own permissions")
    };

    assert!(!is_warned("apply - --remove-acls --prefix orders", &acl));
    let replaced = file("[[acl]]|allow = 'ci'|operation = 'all'|cluster = true");
    assert!(!is_warned("apply - --remove-acls --dry-run", &replaced));
    let denied = file("[[acl]]|deny = '*'|operation = 'alter'|cluster = true");
    assert!(is_warned("apply - --dry-run", &denied));

    let result = site.json("apply - --remove-acls --dry-run", &acl);
    assert_eq!(result["changes"][0]["consequences"][0]["kind"], "locks_out");
    assert!(is_warned("apply - --remove-acls", &acl));
}

#[test]
fn a_dry_run_names_the_superuser_that_acls_need() {
    let site = Site::start();
    let anonymous = site
        .node
        .floe(&["apply", "-", "--dry-run"], SHOP.as_bytes());
    refused(&anonymous, 0, &["superuser", "--local"]);
    assert_eq!(site.json("apply - --dry-run", SHOP)["warnings"], json!([]));
}

#[test]
fn queues_are_compared_with_their_topics() {
    let site = Site::start();
    let queue = |name: &str| file(&format!("[[queue]]|name = '{name}'|topics = 'jobs'|"));
    site.ok("apply -", &(queue("mailer") + "[[topic]]\nname = 'jobs'"));
    site.ok("produce jobs", "a\nb\nc\n");

    let renamed = site.json("apply - --dry-run", &queue("sender"));
    assert_eq!(renamed["changes"][0]["consequences"][0]["records"], 3);
    let difference = site.ok("apply - --dry-run", &queue("sender"));
    assert!(difference.contains("! delivers 3 existing records"));
    let latest = queue("sender") + "share.auto.offset.reset = 'latest'";
    assert!(!site.ok("apply - --dry-run", &latest).contains('!'));

    site.ok("topic delete dlq.mailer --yes", "");
    let difference = site.ok("apply -", &queue("mailer"));
    assert!(difference.starts_with("+ topic dlq.mailer"), "{difference}");
    assert!(site.ok("export", "").contains("group.enable = true"));
    assert_eq!(site.ok("apply -", &queue("mailer")), "");

    let dropped = site.run("apply -", "[[queue]]\nname = 'mailer'");
    refused(&dropped, 0, &["queue alter mailer --remove-topic jobs"]);

    // The conflict arises from another team's file, stays visible in the queue's own, and can involve a planned topic.
    let delayed = queue("mailer") + "share.delivery.delay.ms = '12h'\n";
    let short = file("[[topic]]|name = 'jobs'|retention.ms = '1h'");
    assert_eq!(site.json("apply -", &delayed)["warnings"], json!([]));
    let planned = (delayed.clone() + &short).replace("jobs", "later");
    for input in [&short, &delayed, &planned] {
        let output = site.run("apply - --accept-loss", input);
        refused(&output, 0, &["queue 'mailer' loses jobs"]);
    }
}

#[test]
fn a_schema_shows_its_changes_and_ignores_line_endings() {
    let site = Site::start();
    let windows = NOTE.replace('\n', "\r\n");
    let path = site.write("note.proto", &windows);
    site.ok(&format!("schema add added {}", path.display()), "");
    site.ok(
        "schema add mac - --type protobuf",
        &NOTE.replace('\n', "\r"),
    );

    let entry = |subject: &str, source: &str| {
        format!("[[schema]]\nsubject = '{subject}'\ntype = 'protobuf'\n{source}\n")
    };
    let inline = entry("inline", &format!("text = '''\n{NOTE}'''")).replace('\n', "\r\n");
    let referenced = entry("referenced", &format!("file = '{}'", path.display()));
    site.ok("apply -", &(inline + &referenced));
    for subject in ["added", "mac", "inline", "referenced"] {
        let stored = site.json(&format!("schema show {subject}"), "");
        assert_eq!(stored["schema"], NOTE, "{subject}");
    }

    // Escapes store what an earlier release did.
    let old = windows.replace("Note", "Old");
    site.ok("apply -", &entry("old", &format!("text = {old:?}")));
    assert_eq!(site.json("schema show old", "")["schema"], old);
    let same = entry("old", &format!("text = '''{old}'''"));
    assert_eq!(site.ok("apply -", &same), "");
    let added = site.json("schema add old - --type protobuf", &old);
    assert_eq!(added["version"], 1);

    let longer = same.replace('}', "  int64 at = 2;\n}");
    let lines = &site.json("apply - --dry-run", &longer)["changes"][0]["schema_diff"];
    let expected = [
        "  message Old {",
        "    string text = 1;",
        "+   int64 at = 2;",
        "  }",
    ];
    assert_eq!(*lines, json!(expected));
    assert!(site.ok("apply -", &longer).contains("+   int64 at = 2;"));
}

#[test]
fn an_export_has_the_versions_between_an_imported_one_and_the_latest() {
    let site = Site::start();
    let add = "schema add money - --type avro";
    site.ok(add, &record("Money", &["a:int"]));
    site.ok(
        "schema add invoice - --type avro --reference Money=money:1",
        &record("Invoice", &["sum:Money"]),
    );
    site.ok(add, &record("Money", &["a:int", "b:int?"]));
    site.ok(add, &record("Money", &["a:int", "b:int"]));

    let export = site.ok("export", "");
    assert_eq!(site.ok("apply -", &export), "");
    let other = Site::start();
    other.ok("apply -", &export);
    assert_eq!(other.ok("export", ""), export);
}

#[test]
fn quotas_accept_kafkas_principals_and_replace_their_literal_names() {
    let site = Site::start();
    let quota = |user: &str| file(&format!("[[quota]]|{user}|producer_byte_rate = 1024"));
    let users = || {
        let quotas = site.json("quota list", "");
        let rows = quotas.as_array().unwrap().iter();
        Vec::from_iter(rows.map(|it| it["user"].as_str().unwrap().to_owned()))
    };
    let literal = quota("user.named = 'User:billing'");

    site.ok("apply -", &literal);
    assert_eq!(site.ok("apply -", &site.ok("export", "")), "");
    site.ok("apply -", &quota("user = 'User:billing'"));
    assert_eq!(users(), ["billing"]);

    let remove = "quota remove --for-user User:billing";
    site.ok("apply -", &literal);
    site.ok(remove, "");
    assert_eq!(users(), ["billing"]);
    site.ok(remove, "");
    assert!(users().is_empty());

    site.ok("apply -", &literal);
    site.ok("quota set producer_byte_rate=1 --for-user User:billing", "");
    assert_eq!(users(), ["billing"]);

    refused(&site.run("apply -", &quota("user = '*'")), 0, &["literal"]);
    let set = "quota set producer_byte_rate=1 --for-user <default>";
    refused(&site.run(set, ""), 0, &["literal"]);
}

#[test]
fn a_quota_for_the_plain_name_overrides_one_for_kafkas_principal() {
    let site = Site::start();
    let plain = file("[[quota]]|user = 'w'|consumer_byte_rate = 1024|");
    let prefixed = file("[[quota]]|user = 'User:w'|producer_byte_rate = 1024|");
    site.ok("apply -", &plain);
    let expected = site.ok("export", "");

    for (both, ignored) in [([&plain, &prefixed], 4), ([&prefixed, &plain], 1)] {
        // This is what an earlier release has stored for the entry.
        site.ok("apply -", &prefixed.replace("user", "user.named"));

        let both = both.map(String::as_str).concat();
        let warning = format!("stdin:{ignored}: the limits of this entry are ignored");
        refused(&site.run("apply -", &both), 0, &[&warning]);
        assert_eq!(site.ok("export", ""), expected);
        assert_eq!(site.ok("apply -", &both), "");
    }
}

#[test]
fn the_removal_of_a_deny_shows_the_access_that_it_uncovers() {
    let site = Site::start();
    let kept = file(
        "[[acl]]|allow = '*'|operation = 'read'|topic_prefix = 'pay'|\
         [[acl]]|allow = 'clerk'|operation = 'all'|topic = 'shop.orders'|\
         [[acl]]|deny = 'eve'|operation = 'all'|topic = '*'",
    );
    let intern = "'intern' gains Read access through: allow * Read on topic pay (prefix)";
    let clerk = "'clerk' gains Write access through: allow clerk All on topic shop.orders";

    for (deny, gain) in [
        ("intern --operation read --topic pay.orders", Some(intern)),
        ("intern --operation all --topic *", Some(intern)),
        ("* --operation write --topic-prefix shop.", Some(clerk)),
        ("intern --operation write --topic pay.orders", None),
        ("intern --operation read --topic-prefix shop.", None),
        ("eve --operation read --topic pay.orders", None),
    ] {
        site.ok("apply -", &kept);
        site.ok(&format!("acl add --deny {deny}"), "");
        let difference = site.ok("apply - --remove-acls --dry-run", &kept);
        let result = site.json("apply - --remove-acls", &kept);

        let consequences = result["changes"][0]["consequences"].as_array().unwrap();
        assert_eq!(consequences.len(), gain.iter().len(), "{difference}");
        if let Some(gain) = gain {
            assert!(difference.contains(&format!("! {gain}")), "{difference}");
            assert_eq!(consequences[0]["kind"], "grants_access");
        }
    }
}

#[test]
fn a_shorter_retention_counts_the_jobs_that_it_drops_even_for_a_reader() {
    let site = Site::start_closed();
    site.ok(
        "acl add --allow ci --operation describe,describe-configs --topic * --group *",
        "",
    );
    let topic = |setting: &str| file(&format!("[[topic]]|name = 'jobs'|{setting}|"));
    let queue = file("[[queue]]|name = 'mailer'|topics = 'jobs'");
    site.ok("apply -", &(topic("retention.ms = -1") + &queue));

    let old = "{\"value\":\"old\",\"timestamp_ms\":1600000000000}\n";
    site.ok("produce jobs --input json", &old.repeat(2));
    site.ok("produce jobs", "new\n");
    eventually_blocking("the lag", || {
        site.json("queue describe mailer", "")["lag"] == 3
    });

    let short = topic("retention.ms = '1d'");
    let small = topic("retention.ms = -1|retention.bytes = 1");
    let harmless = topic("retention.ms = '36500d'");
    let dry_run = "apply - --dry-run --timeout 60s";
    let line = "! queue 'mailer' will lose up to 2 unfinished jobs of topic 'jobs'";
    for user in ["root", "ci"] {
        let difference = stdout(&site.run_as(user, dry_run, &short));
        assert!(difference.contains(line), "{user}: {difference}");
        let difference = stdout(&site.run_as(user, dry_run, &harmless));
        assert!(!difference.contains('!'), "{user}: {difference}");
    }
    assert!(stdout(&site.run_as("ci", dry_run, &small)).contains("up to 3 unfinished jobs"));

    let result = site.json("apply - --accept-loss --timeout 60s", &short);
    let consequence = &result["changes"][0]["consequences"][0];
    assert_eq!(consequence["kind"], "drops_jobs", "{result}");
    assert_eq!(consequence["records"], 2);
    assert_eq!(result["dropped_jobs"][0]["queue"], "mailer");
}

#[test]
fn a_dangling_link_is_a_warning_and_prevents_removals() {
    let site = Site::start();
    let teams = site.write(
        "teams/shop.toml",
        "[[topic]]\nname = \"orders\"\npartitions = 1\n",
    );
    let teams = teams.parent().unwrap();
    std::os::unix::fs::symlink("../unmounted", teams.join("billing")).unwrap();
    let apply = format!("apply {}", teams.display());

    for removal in ["--remove-acls", "--remove-quotas"] {
        let output = site.run(&format!("{apply} {removal}"), "");
        refused(
            &output,
            2,
            &[
                "billing is a link that leads nowhere",
                "nothing was changed",
            ],
        );
    }
    assert_eq!(site.json("topic list", ""), json!([]));

    refused(&site.run(&apply, ""), 0, &["warning", "billing is a link"]);
    assert_eq!(site.json("topic list", "")[0]["name"], "orders");
}
