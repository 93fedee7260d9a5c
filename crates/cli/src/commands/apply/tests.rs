//! Reads files and exports without a cluster.

use std::path::Path;

use floe_metadata::{SETTINGS, SHARE_SETTINGS};
use floe_process::failure::CommandError;

use super::export::{Section, render};
use super::{Resources, acls, entry, quotas};

/// A file whose lines are separated by bars, the line of its mistake, and words of the message.
const MISTAKES: &[(&str, usize, &str)] = &[
    ("[[topic]]|name = 'a'|retention.ms = 7d", 3, ""),
    ("[[topic]]|name\u{a0}= 'a'", 2, "U+00A0"),
    ("|[[topics]]|name = 'a'", 2, "did you mean 'topic'"),
    ("[topic]|name = 'a'", 1, "double brackets"),
    (
        "[[topic]]|name = 'a'|[[topic]]|partitions = 1",
        3,
        "lacks the key 'name'",
    ),
    (
        "[[topic]]|name = 'a'|[[topic]]|name = 'a'",
        3,
        "line 1 already",
    ),
    ("[[topic]]|name = 'a b'", 2, "not a valid topic name"),
    (
        "[[topic]]|name = 'a'|partition = 3",
        3,
        "did you mean 'partitions'",
    ),
    ("[[topic]]|name = 'a'|partitions = 0", 3, "above 0"),
    (
        "[[topic]]|name = 'a'|replicas = 3",
        3,
        "did you mean 'replication'",
    ),
    (
        "[[topic]]|name = 'a'|retention.ms = 1|retention.byte = 1",
        4,
        "'retention.bytes'",
    ),
    (
        "[[topic]]|name = 'a'|retention.ms = 1|'retention.ms' = 2",
        4,
        "also set in line 3",
    ),
    (
        "[[topic]]|name = 'a'|retention.ms = '1GiB'",
        3,
        "expected a time",
    ),
    (
        "[[topic]]|name = 'a'|replication = 1|min.insync.replicas = 2",
        4,
        "min.insync",
    ),
    (
        "[[queue]]|name = 'q'|topic = 'a'",
        3,
        "did you mean 'topics'",
    ),
    (
        "[[schema]]|subject = 's'|file = 'absent.avsc'",
        3,
        "cannot read",
    ),
    ("[[schema]]|subject = 's'|text = '{}'", 3, "needs a type"),
    (
        "[[acl]]|allow = 'a'|deny = 'b'|topic = 't'|producer = true",
        1,
        "either allow or deny",
    ),
    (
        "[[acl]]|allow = 'a'|topic = 't'|operation = 'reed'",
        4,
        "'reed'",
    ),
    (
        "[[acl]]|allow = 'a'|topic = 't*'|operation = 'read'",
        3,
        "wildcard",
    ),
    (
        "[[acl]]|allow = 'a'|topic = 't'|producer = true|host = '::1'",
        5,
        "unknown key",
    ),
    (
        "[[quota]]|user = 'a'|request_percentage = '1MiB'",
        3,
        "invalid limit",
    ),
    ("[[quota]]|address = '::1'|producer_byte_rate = 1", 3, ""),
    (
        "[[quota]]|user = 'User:a'|producer_byte_rate = 1|[[quota]]|user = 'User:a'",
        4,
        "line 1 already",
    ),
    (
        "[[schema]]|subject = 'a'|type = 'avro'|text = ''|references = [{ name = 'B', subject = 'b' }]|\
         [[schema]]|subject = 'b'|type = 'avro'|text = ''",
        5,
        "move the entry of 'b'",
    ),
];

fn parse(text: &str) -> Result<Resources, CommandError> {
    Resources::of(entry::parse(Path::new("f.toml"), text)?)
}

fn read(text: &str) -> Resources {
    parse(text).unwrap_or_else(|error| panic!("{error:?} in\n{text}"))
}

fn limits(file: &Resources) -> quotas::Quotas {
    let entries = file.quotas.iter();
    entries
        .map(|it| (it.entity.clone(), it.limits.clone()))
        .collect()
}

#[test]
fn an_error_names_its_line() {
    for (text, line, words) in MISTAKES {
        let error = parse(&text.replace('|', "\r\n")).unwrap_err();
        let message = error.message().unwrap();
        assert!(
            message.contains(&format!("f.toml:{line}: ")) && message.contains(words),
            "{text}: {message}"
        );
    }
}

#[test]
fn all_spellings_of_a_setting_are_equal() {
    for lines in [
        "retention.ms = '1d'\ncleanup.policy = ['compact', 'delete']",
        "'retention.ms' = 86_400_000\n'cleanup.policy' = 'compact, delete'",
    ] {
        let file = read(&format!("[[topic]]\nname = 'a.b'\n{lines}"));
        assert_eq!(
            Vec::from_iter(file.topics[0].settings.values()),
            ["compact,delete", "86400000"]
        );
    }
}

/// TOML would refuse the export if one setting's name were the start of another's.
#[test]
fn every_setting_survives_an_export() {
    let mut topic = Section::new("topic");
    topic.put("name", "t");
    SETTINGS
        .iter()
        .for_each(|it| topic.put_setting(it.key, it.default));

    let mut queue = Section::new("queue");
    queue.put("name", "q");
    SHARE_SETTINGS
        .iter()
        .for_each(|it| queue.put_setting(it.key, it.default));

    let file = read(&render(&[topic, queue]));
    for setting in SETTINGS {
        assert_eq!(file.topics[0].settings[setting.key], setting.default);
    }
    for setting in SHARE_SETTINGS {
        assert_eq!(file.queues[0].settings[setting.key], setting.default);
    }
}

#[test]
fn unusual_acls_and_quotas_survive_an_export() {
    let file = read(
        r#"
        acl = [
            { allow = ["*", "User:User:a", "Group:g", 'CN="x",O=\'], operation = "all", cluster = true },
            { deny = "b", operation = "describe", group = "*", transactional_id_prefix = "1", from = "10.0.0.0/8" },
        ]
        quota = [
            { user = "default", client_id.named = "default", request_percentage = 12.5 },
            { user.named = "default", producer_byte_rate = "2Gi", consumer_byte_rate = 1e30 },
            { user = "User:User:a", client_id = "User:b", producer_byte_rate = 1 },
            { address = "default", connection_creation_rate = 1024 },
        ]
        "#,
    );
    let quotas = limits(&file);
    let listed = Vec::from_iter(file.acls.into_keys());
    assert_eq!((listed.len(), quotas.len()), (6, 4));

    let again = read(&(render(&acls::sections(&listed)) + &render(&quotas::sections(&quotas))));
    assert_eq!(limits(&again), quotas);
    assert_eq!(Vec::from_iter(again.acls.into_keys()), listed);
}

#[test]
fn an_acl_in_two_files_names_both_places() {
    let text = "[[acl]]\nallow = 'a'\ntopic = 't'\nproducer = true";
    let mut sections = entry::parse(Path::new("a.toml"), text).unwrap();
    let other = entry::parse(Path::new("b.toml"), text).unwrap();
    let entries = sections.get_mut("acl").unwrap();
    entries.extend(other.into_values().flatten());

    let warnings = Vec::from_iter(Resources::of(sections).unwrap().warnings);
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].starts_with("b.toml:1: a.toml:1 has"));
}
