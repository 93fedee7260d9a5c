//! Protected topics on the command line.

use std::process::Output;

use tempfile::TempDir;

use crate::process::{Node, refused, stdout};

const HOW_TO_LIFT: &[&str] = &["'t' is protected", "deletion.protection=false"];

fn run(node: &Node, command: &str, input: &str) -> Output {
    node.floe(&Vec::from_iter(command.split(' ')), input.as_bytes())
}

#[track_caller]
fn succeed(node: &Node, command: &str, input: &str) -> String {
    let output = run(node, command, input);
    refused(&output, 0, &[]);
    stdout(&output)
}

#[test]
fn a_protected_topic_keeps_its_records_until_a_separate_change_lifts_the_protection() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    succeed(&node, "topic create t --set deletion.protection=true", "");
    succeed(&node, "produce t", "kept");
    succeed(&node, "topic defaults --set retention.ms=1 --yes", "");

    drop(node);
    let node = Node::start_set(home.path(), &[]);
    for command in [
        "topic delete t",
        "topic delete-records t --before end",
        "topic delete-records t --before end --dry-run",
        "topic alter t --unset retention.ms",
        "topic alter t --set retention.ms=1 --dry-run",
        "topic alter t --set retention.ms=1,deletion.protection=false",
    ] {
        refused(&run(&node, command, ""), 2, HOW_TO_LIFT);
    }
    let reset = run(&node, "topic alter t --unset deletion.protection", "");
    refused(&reset, 2, &["set it to false"]);
    assert_eq!(succeed(&node, "consume t --until-end", "").trim(), "kept");

    succeed(&node, "topic alter t --set deletion.protection=false", "");
    succeed(&node, "topic delete t", "");
}

#[test]
fn a_file_that_omits_the_protection_keeps_it() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    let file = |settings: &str| format!("[[topic]]\nname = 't'\n{settings}\n");
    succeed(&node, "apply -", &file("deletion.protection = true"));

    succeed(&node, "apply -", &file("max.message.bytes = 1000"));
    refused(&run(&node, "topic delete t", ""), 2, HOW_TO_LIFT);

    let both = file("deletion.protection = false\nretention.ms = 1");
    refused(&run(&node, "apply - --accept-loss", &both), 2, HOW_TO_LIFT);

    succeed(&node, "apply -", &file("deletion.protection = false"));
    succeed(&node, "topic delete t", "");
}

#[test]
fn a_default_protects_new_topics_but_not_those_that_must_be_purged_or_removed() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    succeed(&node, "topic defaults --set deletion.protection=true", "");

    succeed(&node, "topic create t", "");
    refused(&run(&node, "topic delete t", ""), 2, HOW_TO_LIFT);

    succeed(&node, "topic create app-repartition", "");
    succeed(&node, "produce app-repartition", "processed");
    succeed(&node, "topic trim app-repartition --before end", "");

    succeed(&node, "bench produce --records 10", "");
    assert!(!succeed(&node, "topic list", "").contains("floe-bench"));
}

#[test]
fn a_file_is_told_to_add_the_settings_that_a_lowered_default_has_given_to_its_topic() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    let file = "[[topic]]\nname = 't'\ndeletion.protection = true\n";
    succeed(&node, "topic defaults --set retention.ms=2h --yes", "");
    succeed(&node, "apply -", file);
    succeed(&node, "topic alter t --set max.message.bytes=1000", "");
    let lower = "topic defaults --set retention.ms=1s,retention.bytes=5000 --yes";
    succeed(&node, lower, "");

    let lines = ["retention.bytes = -1", "retention.ms = \"2h\""];
    for command in ["apply -", "apply - --dry-run", "apply - --accept-loss"] {
        let output = run(&node, command, file);
        refused(
            &output,
            2,
            &["add their present values", lines[0], lines[1]],
        );

        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!message.contains("protection=false"), "{message}");
        assert!(!message.contains("max.message.bytes"), "{message}");
    }

    succeed(&node, "apply -", &format!("{file}{}\n", lines.join("\n")));
}

#[test]
fn the_schemas_of_a_protected_topic_cannot_be_deleted_permanently() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    let file = home.path().join("note.avsc");
    std::fs::write(&file, r#""string""#).unwrap();
    succeed(&node, "topic create t --set deletion.protection=true", "");

    for subject in ["t-value", "t-eu-value"] {
        succeed(
            &node,
            &format!("schema add {subject} {}", file.display()),
            "",
        );
        succeed(&node, &format!("schema delete {subject}"), "");
    }
    succeed(&node, "schema delete t-eu-value --permanent", "");

    let deletion = run(&node, "schema delete t-value --permanent", "");
    assert!(!deletion.status.success());
    assert!(String::from_utf8_lossy(&deletion.stderr).contains("'t' is protected"));

    succeed(&node, "topic alter t --set deletion.protection=false", "");
    succeed(&node, "schema delete t-value --permanent", "");
}
