//! The bytes of tagged messages, what each release makes of the other's, and invalid input.

use bytes::Bytes;
use floe_model::{ErrorCode, NodeId, TopicName};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::{new, old};
use crate::tagged::declaration::are_consecutive;
use crate::tagged::encoding::{decode, encode};
use crate::tagged::{FailureKind, ReadError, Tagged, TaggedFailure, TaggedReply, UnknownTag};
use crate::{Failure, wire};

fn with_row(row: new::Row) -> new::Plan {
    new::Plan {
        rows: vec![row],
        ..new::Plan::default()
    }
}

fn read_by_old(plan: &new::Plan) -> Result<old::Plan, ReadError> {
    decode(&encode(plan))
}

fn failure_in(fields: &[u8]) -> Failure {
    let bytes = [&[1, fields.len() as u8], fields].concat();
    wire::decode::<TaggedFailure>(&bytes.into()).unwrap().0
}

#[test]
fn a_response_has_these_bytes() {
    let row = new::Row {
        lost: Some(0),
        source: new::Source::Replica(new::Survivor {
            node: NodeId(7),
            is_damaged: false,
        }),
        hint: "ok".to_owned(),
        is_estimate: true,
    };
    let plan = new::Plan {
        nodes: vec![NodeId(1), NodeId(300)],
        rows: vec![row, new::Row::default()],
        mode: new::Source::Backup,
        ..new::Plan::default()
    };

    let expected: &[&[u8]] = &[
        &[1, 0, 32],                  // The format version, `Ok`, and the length.
        &[2, 6, 1, 1, 3, 251, 44, 1], // The nodes.
        &[6, 19, 17],                 // The rows, and the length of the first.
        &[2, 2, 1, 0],                // Its loss.
        &[4, 4, 2, 2, 1, 7],          // Its source.
        &[6, 2, b'o', b'k'],          // Its hint.
        &[9, 1, 1],                   // Its critical flag.
        &[0],                         // The second row.
        &[9, 1, 3],                   // The mode.
    ];
    let reply: TaggedReply<_> = Ok(Tagged::new(&plan));
    assert_eq!(wire::encode(&reply).unwrap(), expected.concat());

    let read: TaggedReply<new::Plan> = wire::decode(&expected.concat().into()).unwrap();
    assert_eq!(read.unwrap().read(), Ok(plan));
}

#[test]
fn a_failure_has_these_bytes_and_only_its_tagged_form_has_the_kind() {
    let kind = FailureKind::UnsupportedRequest(UnknownTag {
        owner: "P".to_owned(),
        tag: 5,
    });
    let failure = Failure::from(ErrorCode::UnsupportedVersion).of_kind(kind);
    let fields = [2, 4, 1, 32, 0, 0, 4, 7, 1, 2, 1, b'P', 4, 1, 5];

    let tagged = wire::encode(&TaggedFailure(failure.clone())).unwrap();
    assert_eq!(tagged[2..], fields);
    assert_eq!(failure_in(&fields), failure);

    assert_eq!(wire::encode(&failure).unwrap()[..], [1, 32, 0, 0]);
}

#[test]
fn a_later_failure_keeps_its_code_unless_it_has_a_critical_addition() {
    let busy = [2, 4, 1, 7, 0, 0];
    let with = |addition: &[u8]| failure_in(&[&busy, addition].concat());

    // An unknown kind with a content, and an unknown field.
    assert_eq!(with(&[4, 4, 99, 2, 1, 1]), ErrorCode::Busy.into());
    assert_eq!(with(&[40, 1, 1]), ErrorCode::Busy.into());

    for (failure, code) in [
        (with(&[41, 1, 1]), ErrorCode::UnsupportedVersion),
        (with(&[40, 9]), ErrorCode::Internal),
        (failure_in(&[]), ErrorCode::Internal),
    ] {
        assert_eq!(failure.code, code);
        assert_eq!(failure.kind, Some(FailureKind::UnreadableResponse.into()));
    }
}

#[test]
fn a_critical_addition_is_refused_at_any_depth() {
    let unknown_field = |owner, tag| Err(ReadError::UnknownField { owner, tag });

    let limited = new::Plan {
        only_topic: TopicName::new("orders").ok(),
        ..new::Plan::default()
    };
    assert_eq!(read_by_old(&limited), unknown_field("Plan", 5));

    let estimated = with_row(new::Row {
        is_estimate: true,
        ..new::Row::default()
    });
    assert_eq!(read_by_old(&estimated), unknown_field("Row", 4));

    let damaged = with_row(new::Row {
        source: new::Source::Replica(new::Survivor {
            node: NodeId(1),
            is_damaged: true,
        }),
        ..new::Row::default()
    });
    assert_eq!(read_by_old(&damaged), unknown_field("an empty message", 2));

    let from_backup = new::Plan {
        mode: new::Source::Backup,
        ..new::Plan::default()
    };
    let unknown_variant = ReadError::UnknownVariant {
        owner: "Source",
        tag: 3,
    };
    assert_eq!(read_by_old(&from_backup), Err(unknown_variant));
}

#[test]
fn a_newer_reader_skips_a_retired_field_and_uses_defaults() {
    let plan = old::Plan {
        note: "retired".to_owned(),
        mode: old::Source::Replica,
        ..old::Plan::default()
    };
    let expected = new::Plan {
        mode: new::Source::Replica(new::Survivor::default()),
        ..new::Plan::default()
    };

    assert_eq!(decode(&encode(&plan)), Ok(expected));
}

#[test]
fn malformed_fields_are_refused() {
    for (fault, bytes) in [
        ("a repeated tag", &[4, 1, b'a', 4, 1, b'b'][..]),
        ("a repeated tag that is critical", &[4, 0, 5, 0]),
        ("a repeated unknown tag", &[40, 0, 40, 0]),
        ("descending tags", &[4, 0, 2, 0]),
        ("the tag 0", &[0, 0]),
        ("no length", &[4]),
        ("a short value", &[4, 2, b'a']),
        ("a forged length", &[4, 252, 255, 255, 255, 255]),
        ("a forged length of an item", &[2, 3, 251, 255, 255]),
        ("invalid UTF-8", &[4, 1, 255]),
        ("bytes after a number", &[2, 3, 2, 1, 1]),
        ("bytes after None", &[6, 5, 4, 2, 2, 0, 0]),
    ] {
        let read = decode::<old::Plan>(bytes);
        assert_eq!(read, Err(ReadError::Malformed), "{fault}");
    }
}

#[test]
fn the_depth_of_a_recursive_message_is_limited() {
    let nested = |depth| {
        (0..depth).fold(new::Plan::default(), |inner, _| new::Plan {
            fallbacks: vec![inner],
            ..new::Plan::default()
        })
    };

    assert_eq!(decode(&encode(&nested(16))), Ok(nested(16)));
    let read = decode::<new::Plan>(&encode(&nested(17)));
    assert_eq!(read, Err(ReadError::TooLarge));
}

#[test]
fn all_lists_of_a_message_share_a_memory_limit_that_follows_its_size() {
    let is_read = |row: &new::Row, rows, lists| {
        let list = new::Plan {
            rows: vec![row.clone(); rows],
            ..new::Plan::default()
        };
        let plan = new::Plan {
            fallbacks: vec![list; lists],
            ..new::Plan::default()
        };
        decode::<new::Plan>(&encode(&plan)).map(|read| assert!(read == plan))
    };
    let empty = new::Row::default();
    let filled = new::Row {
        lost: Some(1),
        ..new::Row::default()
    };

    assert_eq!(is_read(&empty, 1_000, 1), Ok(()));
    assert_eq!(is_read(&empty, 1_000, 50), Err(ReadError::TooLarge));
    assert_eq!(is_read(&filled, 50_000, 1), Ok(()));
}

#[test]
fn a_declaration_cannot_repeat_skip_or_reuse_a_tag() {
    assert!(are_consecutive(&[1, 2, 3], &[]));
    assert!(are_consecutive(&[2, 4], &[1, 3, 5]));

    assert!(!are_consecutive(&[1, 1], &[]));
    assert!(!are_consecutive(&[2, 1], &[]));
    assert!(!are_consecutive(&[1, 3], &[]));
    assert!(!are_consecutive(&[0, 1], &[]));
    assert!(!are_consecutive(&[1, 2], &[2]));
}

fn any_row() -> impl Strategy<Value = new::Row> {
    let survivor = (any::<u32>(), prop::bool::weighted(0.1)).prop_map(|(node, is_damaged)| {
        let node = NodeId(node);
        new::Source::Replica(new::Survivor { node, is_damaged })
    });
    let source = prop_oneof![
        Just(new::Source::Unknown),
        Just(new::Source::Empty),
        Just(new::Source::Backup),
        survivor,
    ];

    let fields = (
        option::of(any::<u64>()),
        source,
        ".{0,100}",
        prop::bool::weighted(0.1),
    );
    fields.prop_map(|(lost, source, hint, is_estimate)| new::Row {
        lost,
        source,
        hint,
        is_estimate,
    })
}

/// Its fallbacks have critical fields too, which a reader that skips the fallbacks must not notice.
fn any_plan() -> impl Strategy<Value = new::Plan> {
    let fields = (
        vec(any::<u32>().prop_map(NodeId), 0..4),
        vec(any_row(), 0..5),
        vec(any_row().prop_map(with_row), 0..3),
    );
    fields.prop_map(|(nodes, rows, fallbacks)| new::Plan {
        nodes,
        rows,
        fallbacks,
        ..new::Plan::default()
    })
}

/// What the older release must make of a row, or `None` if it must refuse it.
fn as_old(row: &new::Row) -> Option<old::Row> {
    let source = match &row.source {
        _ if row.is_estimate => return None,
        new::Source::Replica(survivor) if survivor.is_damaged => return None,
        new::Source::Replica(_) => old::Source::Replica,
        new::Source::Empty => old::Source::Empty,
        new::Source::Backup | new::Source::Unknown => old::Source::Unknown,
    };

    let lost = row.lost;
    Some(old::Row { lost, source })
}

/// Only a panic, a hang or an abort fails.
fn decode_all(bytes: &[u8]) {
    drop(decode::<old::Plan>(bytes));
    drop(decode::<new::Plan>(bytes));

    // Any content of a failure leaves its frame decodable.
    let framed: Bytes = wire::encode(&crate::Payload::from(bytes.to_vec())).unwrap();
    wire::decode::<TaggedFailure>(&framed).unwrap();
}

proptest! {
    #[test]
    fn a_message_survives_its_encoding(plan in any_plan()) {
        prop_assert_eq!(decode(&encode(&plan)), Ok(plan));
    }

    #[test]
    fn an_older_reader_gets_what_it_knows_or_refuses_a_critical_field(plan in any_plan()) {
        let read = read_by_old(&plan);

        if let Some(rows) = plan.rows.iter().map(as_old).collect() {
            let expected = old::Plan { nodes: plan.nodes, rows, ..old::Plan::default() };
            prop_assert_eq!(read, Ok(expected));
        } else {
            prop_assert!(matches!(read, Err(ReadError::UnknownField { .. })), "{:?}", read);
        }
    }

    #[test]
    fn any_bytes_decode_or_fail(bytes in vec(prop_oneof![0..14u8, any::<u8>()], 0..60)) {
        decode_all(&bytes);
    }

    #[test]
    fn any_damage_decodes_or_fails(
        plan in any_plan(),
        place in any::<prop::sample::Index>(),
        damage in vec(any::<u8>(), 0..10),
        removed in 0..10usize,
    ) {
        let mut bytes = encode(&plan).to_vec();
        let start = place.index(bytes.len() + 1);
        let end = (start + removed).min(bytes.len());
        bytes.splice(start..end, damage);

        decode_all(&bytes);
    }
}
