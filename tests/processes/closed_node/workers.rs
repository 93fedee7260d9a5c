//! What a worker with few permissions makes of a missing queue.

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
