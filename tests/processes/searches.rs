//! `floe consume` finds the records that meet conditions or lie in a time range, and says what it could not compare.

use std::process::Output;

use serde_json::json;
use tempfile::TempDir;

use crate::process::{Node, refused, stdout};

const NEW_YEAR_MS: i64 = 1_767_225_600_000;
const AVRO: &[u8] =
    br#"{"type":"record","name":"Position","fields":[{"name":"speed","type":"int"}]}"#;

fn start(home: &TempDir) -> Node {
    let node = Node::start_set(home.path(), &[]);
    let creation = [
        "topic",
        "create",
        "t",
        "--partitions=1",
        "--set=retention.ms=-1",
    ];
    refused(&node.floe(&creation, b""), 0, &[]);
    node
}

fn consume(node: &Node, options: &str) -> Output {
    let line = format!("consume t {options}");
    node.floe(&Vec::from_iter(line.split(' ')), b"")
}

#[test]
fn conditions_see_decoded_values_without_changing_what_is_printed() {
    let home = TempDir::new().unwrap();
    let node = start(&home);
    refused(
        &node.floe(&["schema", "add", "t-value", "-", "--type", "avro"], AVRO),
        0,
        &[],
    );
    refused(
        &node.floe(
            &["produce", "t", "--schema", "t-value"],
            b"{\"speed\":9}\n{\"speed\":33}\n",
        ),
        0,
        &[],
    );
    refused(
        &node.floe(&["produce", "t"], b"{\"speed\":100}\nfast\n"),
        0,
        &[],
    );

    let decoded = consume(&node, "--until-end --where speed>=10 --decode");
    refused(&decoded, 0, &["skipped 1 records"]);
    assert_eq!(stdout(&decoded), "{\"speed\":33}\n{\"speed\":100}\n");

    let raw = consume(&node, "--last 1 --where speed<100");
    assert_eq!(raw.stdout, consume(&node, "--offset 1 -n 1").stdout);
    refused(
        &consume(&node, "--where speed=>10"),
        2,
        &["expected a number"],
    );
}

#[test]
fn a_record_from_the_future_does_not_end_a_time_range() {
    let home = TempDir::new().unwrap();
    let node = start(&home);

    let mut input = String::new();
    for second in [0, 100 * 365 * 86_400, 1, 2, 3, 4] {
        let record =
            json!({"value": second.to_string(), "timestamp_ms": NEW_YEAR_MS + second * 1000});
        input.push_str(&format!("{record}\n"));
    }
    refused(
        &node.floe(&["produce", "t", "--input", "json"], input.as_bytes()),
        0,
        &[],
    );

    let range = format!(
        "--offset @{} --until @{}",
        NEW_YEAR_MS + 2000,
        NEW_YEAR_MS + 4000
    );
    let found = consume(&node, &range);
    refused(&found, 0, &["out of order in partition t-0"]);
    assert_eq!(stdout(&found), "2\n3\n");
    assert_eq!(stdout(&consume(&node, &format!("{range} --last 1"))), "3\n");

    let member = consume(&node, &format!("{range} --group g"));
    refused(&member, 0, &["the group stops early"]);
}
