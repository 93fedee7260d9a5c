//! Input that is easily misread gets a warning or an error that names the cause.

use tempfile::TempDir;

use crate::process::{Node, floe, refused, stdout};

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
