//! Input that is easily misread gets a warning or an error that names the cause.

use std::process::Output;

use tempfile::TempDir;

use crate::launcher;
use crate::process::{Node, floe, refused, stdout};

/// Runs a command that must succeed.
fn run(node: &Node, command: &str, input: &str) -> Output {
    let output = node.floe(&command.split(' ').collect::<Vec<_>>(), input.as_bytes());
    refused(&output, 0, &[]);
    output
}

#[test]
fn an_expired_timestamp_causes_one_warning() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    for (topic, setting, warnings) in [
        ("expiring", "retention.ms=1d", 1),
        ("unlimited", "retention.ms=-1", 0),
        ("compacted", "cleanup.policy=compact", 0),
        ("stamped", "message.timestamp.type=LogAppendTime", 0),
    ] {
        refused(
            &node.floe(&["topic", "create", topic, "--set", setting], b""),
            0,
            &[],
        );
        let produce = |timestamp: &str| {
            let line = format!("{{\"key\":\"k\",\"value\":\"v\",\"timestamp_ms\":{timestamp}}}\n");
            let output = node.floe(
                &["produce", topic, "--input", "json"],
                line.repeat(2).as_bytes(),
            );
            refused(&output, 0, &[]);
            String::from_utf8(output.stderr).unwrap()
        };
        assert_eq!(produce("null"), "");
        assert_eq!(
            produce("1500000000000").matches("retention.ms").count(),
            warnings,
            "{topic}"
        );
        assert!(produce("1500000000").contains("looks like seconds"));
    }
}

#[test]
fn an_empty_line_is_not_a_tombstone_for_the_empty_key() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    refused(&node.floe(&["topic", "create", "t"], b""), 0, &[]);
    refused(
        &node.floe(&["produce", "t", "--tombstone"], b"a\n\r\nb\n\n"),
        0,
        &[],
    );
    refused(
        &node.floe(&["produce", "t", "--tombstone", "--key", ""], b""),
        0,
        &[],
    );
    let keys = node.floe(&["consume", "t", "--until-end", "--format", "[%k]"], b"");
    assert_eq!(stdout(&keys), "[a][b][]");
}

#[test]
fn a_configuration_file_in_another_encoding_is_refused_with_the_remedy() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("floe.toml");
    for content in [&b"\xff\xfe#\0\n\0"[..], b"# J\xf6rg\n"] {
        std::fs::write(&file, content).unwrap();
        let checked = floe(
            "",
            &["serve", "--check", "--config", file.to_str().unwrap()],
            b"",
        );
        refused(&checked, 1, &["save the file as UTF-8"]);
    }
}

#[test]
fn a_line_of_spaces_is_skipped_only_where_it_cannot_be_a_record() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    run(&node, "schema add s - --type avro", "\"long\"");

    for (topic, options, input, expected) in [
        ("plain", "--key k", " \n", "[k| ]"),
        ("keyed", "--key-separator :", " \t\r\na:b\n", "[a|b]"),
        ("tabs", "--key-separator \\t", " \n \t\n", "[ |]"),
        (
            "json",
            "--input json",
            " \n{\"key\":\"a\",\"value\":\"b\"}",
            "[a|b]",
        ),
        ("values", "--key k --schema s", "1\n \n2.0\n", "[k|1][k|2]"),
        (
            "keys",
            "--key-separator \\t --key-schema s",
            "\t\n1\tb\n",
            "[1|b]",
        ),
        ("one-key", "--key 1 --key-schema s", " \n", "[1| ]"),
    ] {
        run(&node, &format!("topic create {topic}"), "");
        run(&node, &format!("produce {topic} {options}"), input);

        let consume = format!("consume {topic} --until-end --decode --format [%k|%v]");
        assert_eq!(stdout(&run(&node, &consume, "")), expected, "{topic}");
    }
}

#[test]
fn a_group_moves_by_a_distance_only_with_shift_by() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    run(&node, "topic create t --partitions 2", "");
    run(&node, "produce t --partition 0", "0\n1\n2\n3\n4\n");
    run(&node, "group reset g --topic t --partition 0 --to 3", "");
    let reset = |group, flag, value| {
        node.floe(
            &[
                "group", "reset", group, "--topic", "t", flag, value, "-o", "json",
            ],
            b"",
        )
    };

    refused(&reset("g", "--to", "+1"), 2, &["--shift-by"]);
    refused(
        &reset("other", "--shift-by", "1"),
        3,
        &["no committed offset"],
    );

    for (distance, expected) in [("+1", 4), ("-2", 2), ("9", 5), ("-9", 0)] {
        let output = reset("g", "--shift-by", distance);
        let rows: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(rows.len(), 1);
        assert_eq!(rows[0]["offset"], expected);
    }

    let read = run(&node, "consume t --partition 0 --offset +4 --until-end", "");
    refused(&read, 0, &["absolute position"]);
    assert_eq!(stdout(&read), "4\n");
}

#[test]
fn a_setting_that_deletes_records_causes_a_warning() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    run(&node, "topic create t --set retention.ms=-1", "");
    run(
        &node,
        "produce t --input json",
        r#"{"value":"old","timestamp_ms":1500000000000}"#,
    );
    let alter = |options: &str| run(&node, &format!("topic alter t {options}"), "");

    for (change, words) in [
        ("--set retention.ms=7", "would lose records older than 7ms"),
        ("--unset retention.ms", "would lose records older than 7d"),
        ("--set retention.bytes=1GiB", "would lose nothing yet"),
        (
            "--set cleanup.policy=compact",
            "would lose superseded records",
        ),
        ("--partitions 2", "loses no records"),
    ] {
        refused(&alter(&format!("{change} --dry-run")), 0, &[words]);
    }
    let invalid = [
        "topic",
        "alter",
        "t",
        "--set",
        "cleanup.policy=x",
        "--dry-run",
    ];
    refused(&node.floe(&invalid, b""), 2, &["cleanup.policy"]);

    let harmless = alter("--set max.message.bytes=1000");
    assert!(harmless.stderr.is_empty());
    assert!(stdout(&harmless).contains("retention.ms=-1"));

    let harmful = alter("--set retention.ms=7");
    refused(&harmful, 0, &["warning: topic 't' will lose records"]);
    assert!(stdout(&harmful).contains("retention.ms=7"));
}

#[test]
fn an_alteration_shows_what_it_changed_and_no_other_default() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    run(&node, "topic create t --set retention.ms=1d", "");

    let alter = "topic alter t --unset retention.ms --set segment.ms=1h";
    let text = stdout(&run(&node, alter, ""));
    let settings = Vec::from_iter(text.lines().filter(|line| line.contains('=')));
    let expected = [
        "altered      retention.ms=604800000  (7d, default)",
        "altered      segment.ms=3600000  (1h)",
    ];
    assert_eq!(settings, expected);

    let document = stdout(&run(&node, &format!("{alter} -o json"), ""));
    assert!(document.contains("cleanup.policy"), "{document}");
}

#[test]
fn a_topic_that_requires_a_schema_without_a_subject_causes_a_warning() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    let require = |verb: &str, part: &str| {
        let setting = format!("confluent.{part}.schema.validation=true");
        run(&node, &format!("topic {verb} t --set {setting}"), "")
    };
    refused(&require("create", "value"), 0, &["warning", "'t-value'"]);

    run(&node, "schema create t-value - --type avro", r#""string""#);
    assert!(require("alter", "value").stderr.is_empty());
    refused(&require("alter", "key"), 0, &["warning", "'t-key'"]);

    let topic = "[[topic]]\nname = 'u'\nconfluent.value.schema.validation = true\n";
    let alone = run(&node, "apply - --dry-run", topic);
    refused(&alone, 0, &["warning", "'u-value'"]);

    let schema = "[[schema]]\nsubject = 'u-value'\ntype = 'avro'\ntext = '\"string\"'\n";
    let together = run(&node, "apply -", &format!("{topic}{schema}"));
    assert!(!String::from_utf8_lossy(&together.stderr).contains("warning"));
}

#[test]
fn a_profile_that_overrides_the_environment_is_named() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    let server = node.client_addr();
    run(&node, "topic create t", "");

    std::fs::create_dir(home.path().join("floe")).unwrap();
    let profiles = format!("[production]\nserver = '{server}'\n");
    std::fs::write(home.path().join("floe/profiles.toml"), profiles).unwrap();
    let list_with = |variable, value| {
        launcher::floe()
            .args(["topic", "list"])
            .env("XDG_CONFIG_HOME", home.path())
            .env("FLOE_PROFILE", "production")
            .env(variable, value)
            .output()
            .unwrap()
    };

    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let other = other.local_addr().unwrap().to_string();
    refused(
        &list_with("FLOE_SERVER", other.as_str()),
        0,
        &["'production'", server, &other],
    );
    refused(
        &list_with("FLOE_USER", "bob"),
        0,
        &["'production'", "FLOE_USER"],
    );
    assert!(list_with("FLOE_SERVER", server).stderr.is_empty());
}

#[test]
fn the_options_of_other_tools_do_what_their_users_expect() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    let creation = "topic create t --if-not-exists -p 1 -c retention.bytes=2Gi";
    assert!(!String::from_utf8_lossy(&run(&node, creation, "").stderr).contains("warning"));

    let differing = run(
        &node,
        "topic create t --if-not-exists -p 2 -c retention.bytes=5",
        "",
    );
    refused(
        &differing,
        0,
        &["partitions 1 instead of 2", "=2147483648 instead of 5"],
    );

    run(&node, "topic produce t", "a\nb\nc\n");
    assert_eq!(
        stdout(&run(&node, "topic consume t --offset -2 -n 2 -f %v", "")),
        "bc"
    );
    assert_eq!(
        stdout(&run(&node, "consume t --offset -9:end -f %v", "")),
        "abc"
    );
    assert_eq!(
        run(&node, "consume t -n 1 --format json", "").stdout,
        run(&node, "consume t -n 1 -o json", "").stdout
    );

    run(&node, "group reset g -t t --to 1", "");
    let groups = stdout(&run(&node, "group list -o json", ""));
    assert!(groups.contains(r#""lag":2"#), "{groups}");
}
