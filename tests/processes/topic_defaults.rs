//! `floe topic defaults`, and the largest records that a default can allow.

use std::time::Duration;

use floe_testkit::eventually_within;
use tempfile::TempDir;

use crate::process::{Node, refused, stdout};

fn run(node: &Node, command: &str, input: &[u8]) -> String {
    let output = node.floe(&command.split(' ').collect::<Vec<_>>(), input);
    assert!(
        output.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    stdout(&output)
}

#[tokio::test]
async fn a_shorter_default_needs_confirmation_and_then_empties_an_idle_topic() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &["topics.retention_check=1s".to_owned()]);
    run(&node, "topic create plain", b"");
    run(&node, "topic create own --set retention.ms=-1", b"");
    run(&node, "produce own", b"kept");
    run(&node, "produce plain", b"lost");
    run(&node, "topic defaults --set log.retention.ms=30d", b"");
    let asked = node.floe(&["topic", "defaults", "--set", "retention.ms=0"], b"");
    refused(&asked, 2, &["'plain' would lose records", "--yes"]);
    run(&node, "topic defaults --unset retention.ms --dry-run", b"");
    assert!(run(&node, "topic describe plain", b"").contains("(30d, default)"));
    run(&node, "topic defaults --set retention.ms=0 --yes", b"");
    let is_empty = async || run(&node, "consume plain --until-end", b"").is_empty();
    eventually_within(Duration::from_secs(60), "retention", is_empty).await;
    assert_eq!(run(&node, "consume own --until-end", b"").trim(), "kept");
}

#[test]
fn a_node_with_512_mib_serves_the_largest_record_after_a_crash() {
    let home = TempDir::new().unwrap();
    let start = || Node::start_set(home.path(), &["limits.memory=512 MiB".to_owned()]);
    let node = start();
    run(&node, "topic defaults --set message.max.bytes=16MiB", b"");
    run(
        &node,
        "topic create t --set cleanup.policy=compact,key.index.enable=true",
        b"",
    );
    let value = "x".repeat((16 << 20) - 200);
    run(&node, "produce t --key k", value.as_bytes());
    drop(node);
    let node = start();
    assert!(run(&node, "topic defaults", b"").contains("16 MiB"));
    for command in ["consume t --until-end", "get t k"] {
        assert!(
            run(&node, command, b"").trim_end().ends_with(&value),
            "{command}"
        );
    }
}
