//! Queues and workers of users with few permissions.

use super::*;

#[test]
fn a_worker_gives_a_new_queue_the_settings_that_its_acls_allow() {
    let closed = ClosedNode::start(&[]);
    closed.as_root("user create app --new-password-file -", b"secret");
    closed.as_root(
        "acl add --allow app --consumer --topic ledger --group *",
        b"",
    );
    closed.as_root(
        "acl add --allow app --operation alter-configs --group tuned",
        b"",
    );
    closed.as_root("produce ledger", b"job\n");

    let file = closed.secrets.path().join("app");
    fs::write(&file, "secret").unwrap();
    let ca = ca(closed.secrets.path());
    let login = [
        "--user",
        "app",
        "--password-file",
        file.to_str().unwrap(),
        "--ca",
        &ca,
    ];

    for (queue, backoff_ms) in [("plain", "0"), ("tuned", "1000")] {
        let work = ["queue", "work", queue, "-t", "ledger", "-n", "1"];
        let worked = closed
            .node
            .floe(&[&work[..], &login, &["--", "true"]].concat(), b"");
        refused(&worked, 0, &[queue, "discards"]);

        let described = stdout(&closed.as_root(&format!("queue describe {queue} -o json"), b""));
        let setting = format!(r#""share.retry.backoff.ms","value":"{backoff_ms}""#);
        assert!(described.contains(&setting), "{described}");
    }
}

#[test]
fn a_letter_whose_content_is_withheld_has_no_checksum_and_is_still_redriven() {
    let closed = ClosedNode::start(&[]);
    closed.as_root("user create app --new-password-file -", b"secret");
    closed.as_root("acl add --allow app --operation all --group q", b"");
    closed.as_root("acl add --allow app --operation all --topic *", b"");
    closed.as_root("topic create jobs -p 1", b"");

    let ca = ca(closed.secrets.path());
    let login = ["--user", "app", "--password-file", "-", "--ca", &ca];
    let create = [&["queue", "create", "q", "-t", "jobs"][..], &login].concat();
    refused(&closed.node.floe(&create, b"secret"), 0, &[]);
    closed.as_root("acl add --deny app --operation read --topic jobs", b"");

    let file = closed.secrets.path().join("password");
    let root = ["--user", "root", "--password-file", file.to_str().unwrap()];
    let work = |script: &str| {
        let worker = ["queue", "work", "q", "-n", "1", "--ca", &ca];
        let arguments = [&worker[..], &root, &["--", "sh", "-c", script]].concat();
        let worked = closed.node.floe(&arguments, b"");
        refused(&worked, 0, &[]);
        stdout(&worked)
    };

    closed.as_root("produce jobs", b"job\n");
    work("exit 65");
    let letter = stdout(&closed.as_root("consume dlq.q --offset start -n 1 -o json", b""));
    assert!(letter.contains("floe.record.epoch"), "{letter}");
    assert!(!letter.contains("floe.record.checksum"), "{letter}");

    closed.as_root("queue redrive q", b"");
    assert_eq!(work("cat"), "job");
}

#[test]
fn hidden_queues_block_no_change_and_a_denied_schema_costs_no_delivery() {
    let closed = ClosedNode::start(&[]);
    let file = closed.secrets.path().join("password");
    let file = file.to_str().unwrap();
    let ca = ca(closed.secrets.path());
    let as_app = |line: &str, last: &[&str]| {
        let mut arguments = Vec::from_iter(line.split(' '));
        arguments.extend(["--ca", &ca, "--user", "app", "--password-file", file]);
        closed.node.floe(&[&arguments[..], last].concat(), b"")
    };
    closed.as_root(&format!("user create app --new-password-file {file}"), b"");
    closed.as_root(
        "acl add --allow app --consumer --topic ledger --group mailer",
        b"",
    );
    closed.as_root("acl add --allow app --operation Delete --topic hidden", b"");
    closed.as_root("schema add secret-value - --type avro", b"\"int\"");
    closed.as_root("produce ledger --schema secret-value", b"7\n");
    closed.as_root("produce hidden", b"job\n");
    closed.as_root("queue create mailer -t ledger", b"");
    closed.as_root("queue create private -t hidden", b"");

    let deleted = as_app("topic delete hidden", &[]);
    refused(&deleted, 0, &["deleted"]);
    let said = String::from_utf8_lossy(&deleted.stderr);
    assert!(!said.contains("queue"), "{said}");

    let removal = as_app("queue alter mailer --remove-topic ledger", &[]);
    refused(&removal, 1, &["access denied"]);

    let denied = as_app("queue work mailer -n 1 --decode", &["--", "cat"]);
    refused(&denied, 1, &["access denied"]);
    let delivery = ["--", "printenv", "FLOE_RECORD_DELIVERY"];
    assert_eq!(stdout(&as_app("queue work mailer -n 1", &delivery)), "1\n");
}
