//! Grants, bodies and events with any bytes.

use std::sync::Arc;

use floe_client::{Change, LeaderEpoch, Message, Offset, PartitionIndex, TopicName};
use floe_model::bytes_from_hex;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};

use super::fixture::ALL;
use crate::Grant;
use crate::documents::event_of;
use crate::tokens::grants::{Grants, Target};
use crate::writing::body::{self, Content};

/// Any bytes, and often those that mean something in URLs, patterns, JSON or events.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let special = vec![
        "a",
        "A",
        "/",
        "*",
        "%2F",
        "\0",
        "\"",
        "\\",
        "\u{fffd}",
        "é",
        "\r",
        "\n\nevent: end\ndata: {}\n\n",
    ];
    let piece =
        prop_oneof![3 => select(special).prop_map(Vec::<u8>::from), 1 => vec(any::<u8>(), 1..4)];
    vec(piece, 0..4).prop_map(|pieces| pieces.concat())
}

fn text() -> impl Strategy<Value = String> {
    bytes().prop_map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn json_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        any::<i64>().prop_map(Value::from),
        any::<bool>().prop_map(Value::from),
        text().prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::Array),
            vec((text(), inner), 0..3)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

/// The grants as a server reads them from a token's text.
fn transmitted(grants: &[Grant]) -> Grants {
    let text = Value::Array(grants.iter().map(Grant::to_json).collect()).to_string();
    Grants::parse(&serde_json::from_str(&text).unwrap()).unwrap()
}

fn message(key: &[u8], value: &[u8]) -> Change {
    Change::Record(Message {
        topic: Arc::new(TopicName::new("t").unwrap()),
        partition: PartitionIndex(0),
        offset: Offset(0),
        leader_epoch: LeaderEpoch(0),
        timestamp_ms: 0,
        key: Some(key.to_vec().into()),
        value: Some(value.to_vec().into()),
        headers: Vec::new(),
    })
}

/// Splits lines as a browser does, and requires exactly one event.
fn only_event(name: &str, change: &Change, decoded: Option<&str>) -> Value {
    let event = event_of("t", change, decoded);
    let lines: Vec<_> = str::from_utf8(event.as_bytes())
        .unwrap()
        .split(['\r', '\n'])
        .collect();
    let [first, data, "", ""] = lines[..] else {
        panic!("{lines:?}");
    };

    assert_eq!(first, format!("event: {name}"));
    serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap()
}

fn bytes_in(data: &Value, field: &str) -> Vec<u8> {
    match data[field].as_str() {
        Some(text) => text.into(),
        None => bytes_from_hex(data[format!("{field}_hex")].as_str().unwrap()).unwrap(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_key_grant_covers_only_its_key(topic in text(), stem in bytes(), granted in bytes(), wanted in bytes()) {
        let grants = transmitted(&[Grant::key(&topic, [&stem[..], &granted[..]].concat(), ALL)]);
        let key = [&stem[..], &wanted[..]].concat();

        for &permission in ALL {
            prop_assert_eq!(grants.check(permission, &topic, Target::Key(&key)).is_ok(), wanted == granted);
            prop_assert!(grants.check(permission, &topic, Target::Prefix(&key)).is_err());
            prop_assert!(grants.check(permission, &topic, Target::Keyless).is_err());
        }
    }

    #[test]
    fn a_prefix_grant_covers_only_its_extensions(topic in text(), prefix in bytes(), rest in bytes(), flip in 1..=255_u8) {
        let grants = transmitted(&[Grant::prefix(&topic, &prefix, ALL)]);
        let allowed = |bytes: &[u8]| [Target::Key(bytes), Target::Prefix(bytes)].map(|it| grants.check(ALL[0], &topic, it).is_ok());

        let longer = [&prefix[..], &rest[..]].concat();
        prop_assert_eq!(allowed(&longer), [true, true]);
        prop_assert_eq!(grants.check(ALL[1], &topic, Target::Keyless).is_ok(), prefix.is_empty());

        for index in 0..prefix.len() {
            let mut changed = longer.clone();
            changed[index] ^= flip;
            prop_assert_eq!(allowed(&changed), [false, false]);
            prop_assert_eq!(allowed(&prefix[..index]), [false, false]);
        }
    }

    #[test]
    fn grants_do_not_combine(granted in vec((text(), bytes(), subsequence(ALL, 0..=3)), 1..4)) {
        let grants: Vec<_> = granted.iter().map(|(topic, key, allowed)| Grant::key(topic, key, allowed)).collect();
        let grants = transmitted(&grants);

        for (topic, _, _) in &granted {
            for (_, key, _) in &granted {
                for permission in ALL {
                    let is_named = granted.iter().any(|one| (&one.0, &one.1) == (topic, key) && one.2.contains(permission));
                    prop_assert_eq!(grants.check(*permission, topic, Target::Key(key)).is_ok(), is_named);
                }
            }
        }
    }

    #[test]
    fn no_record_forges_an_event(key in bytes(), value in bytes(), decoded in proptest::option::of(text())) {
        let data = only_event("record", &message(&key, &value), decoded.as_deref());
        prop_assert_eq!(&bytes_in(&data, "key"), &key);
        prop_assert_eq!(bytes_in(&data, "value"), decoded.map_or(value, String::into_bytes));

        let data = only_event("deleted", &Change::Deleted(key.clone().into()), None);
        prop_assert_eq!(bytes_in(&data, "key"), key);
    }

    #[test]
    fn a_value_keeps_its_text(key in text(), value in json_value(), space in "[ \t\r\n]{0,2}") {
        let original = format!("{value:#}");
        let record = ["{", "\"value\"", ":", original.as_str(), ",", "\"key\"", ":", json!(key).to_string().as_str(), "}"].join(space.as_str());
        let array = ["", "[", record.as_str(), ",", record.as_str(), "]", ""].join(space.as_str());

        let expected = floe_client::Record::new(value.as_str().map_or(original, str::to_owned)).key(key);
        prop_assert_eq!(body::parse(array.as_bytes(), Content::Records, 2).unwrap(), vec![expected; 2]);
        prop_assert_eq!(body::parse(array.as_bytes(), Content::Records, 1).unwrap_err().code, "too_large");
    }
}

#[test]
fn a_long_value_is_cut_between_characters() {
    let data = only_event("record", &message(b"k", "€".repeat(6000).as_bytes()), None);

    assert_eq!(data["value"], "€".repeat(5461));
    assert_eq!(
        (&data["truncated"], &data["value_bytes"]),
        (&json!(true), &json!(18_000))
    );
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let value = "[".repeat(30_000) + &"]".repeat(30_000);
    let records = body::parse(
        format!(r#"{{"value":{value}}}"#).as_bytes(),
        Content::Records,
        1,
    )
    .unwrap();

    assert_eq!(records, [floe_client::Record::new(value)]);
}
