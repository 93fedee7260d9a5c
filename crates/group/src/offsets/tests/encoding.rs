//! The bytes of commands.

use proptest::prelude::*;

use super::*;

fn every_command() -> Vec<Command> {
    vec![
        commit(Committer::Standalone, &[(0, 300, None)]),
        commit(classic("a", 2), &[]),
        commit(consumer("a", -1), &[]),
        commit(Committer::Native, &[(1, 5, Some(9))]),
        fence(2, MembershipKind::Native, &[("a", 0)], &[(1, 9)]),
        Command::DeleteOffsets {
            group: group(),
            partitions: BTreeSet::from([id(1)]),
        },
        Command::DeleteGroup {
            group: group(),
            generation: Generation(2),
        },
        Command::ForgetTopics {
            topic_ids: BTreeSet::from([TopicId([1; 16])]),
        },
        Command::DeleteUnread {
            group: group(),
            generation: Generation(2),
            partitions: BTreeSet::from([id(1)]),
        },
        Command::Expire {
            group: group(),
            before_ms: 300,
        },
        Command::DeleteUnused {
            group: group(),
            generation: Generation(2),
        },
        commit(Committer::Owner { number: 300 }, &[(1, 5, Some(9))]),
    ]
}

#[test]
fn golden_bytes_of_commands() {
    let golden = [
        "01000167000a010707070707070707070707070707070700fb58020106046e6f746500",
        "01000167010161040a00",
        "01000167020161010a00",
        "01000167030a0107070707070707070707070707070707010a0106046e6f74650109",
        "0101016704020101610001070707070707070707070707070707070109",
        "01020167010707070707070707070707070707070701",
        "0103016704",
        "01040101010101010101010101010101010101",
        "0105016704010707070707070707070707070707070701",
        "01060167fb5802",
        "0107016704",
        "0100016704fb2c010a0107070707070707070707070707070707010a0106046e6f74650109",
    ];
    for (command, golden) in every_command().iter().zip(golden) {
        assert_eq!(floe_model::to_hex(&encode(command)), golden, "{command:?}");
        assert_eq!(decode(&encode(command)).unwrap(), *command);
    }
}

/// The first part of the bytes is a snapshot from before commits were numbered. The field that
/// stored the commit time now stores the start of the retention period, at the same position.
#[test]
fn golden_bytes_of_a_snapshot() {
    let mut state = OffsetsState::new();
    apply(
        &mut state,
        fence(2, MembershipKind::Native, &[("a", 0)], &[(1, 9)]),
    )
    .unwrap();
    apply(&mut state, commit(Committer::Native, &[(1, 300, Some(9))])).unwrap();
    let before = concat!(
        "01010167040101670402010161000107070707070707070707070707070707010901",
        "0707070707070707070707070707070701fb58020106046e6f74650a",
    );
    assert_eq!(floe_model::to_hex(&state.snapshot()), format!("{before}00"));
    let bytes = state.snapshot();
    let older = &bytes[..bytes.len() - 1];
    assert_eq!(OffsetsState::from_snapshot(older).unwrap(), state);
    let numbered = commit(Committer::Owner { number: 3 }, &[(1, 300, Some(9))]);
    apply(&mut state, numbered).unwrap();
    let numbers = "01016701070707070707070707070707070707070103";
    assert_eq!(
        floe_model::to_hex(&state.snapshot()),
        format!("{before}{numbers}")
    );
    assert_eq!(
        OffsetsState::from_snapshot(&state.snapshot()).unwrap(),
        state
    );
}

proptest! {
    #[test]
    fn any_bytes_decode_or_fail(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Some(version) = bytes.first_mut() {
            *version = 1;
        }
        let _either = (decode(&bytes).is_ok(), OffsetsState::from_snapshot(&bytes).is_ok());
    }
}
