//! The bytes of commands and snapshots.

use floe_model::{PartitionIndex, TopicId, TopicIdPartition, to_hex};
use proptest::prelude::*;

use super::*;

#[test]
fn golden_bytes_of_commands() {
    let partition = Participant::Partition(TopicIdPartition {
        topic_id: TopicId([7; 16]),
        partition: PartitionIndex(1),
    });
    let both = Action::Add {
        producer: epoch(2),
        participants: vec![partition, Participant::Offsets(5)],
    };
    let number = TransactionNumber(9);
    let actions = [
        (init(None), "00006400"),
        (
            init(Some(epoch(2))).with_spare(ProducerId(8)),
            "00010e04640110",
        ),
        (both, "010e04020007070707070707070707070707070707010105"),
        (end(epoch(2), Commit, V2), "020e04010100"),
        (Action::Abort { number }, "0309"),
        (Action::Complete { number }, "0409"),
        (
            Action::Extend {
                producer: epoch(2),
                number,
                participant: Participant::Offsets(5),
            },
            "050e04090105",
        ),
    ];
    for (action, golden) in actions {
        let commands = [Command::Change(id(), action)];
        assert_eq!(to_hex(&encode(&commands)), format!("0101000174{golden}"));
        assert_eq!(decode(&encode(&commands)).unwrap(), commands);
    }
    assert_eq!(
        to_hex(&encode(&[Command::Expire { idle_ms: 300 }])),
        "010101fb2c01"
    );
}

#[test]
fn golden_bytes_of_a_snapshot() {
    let mut coordinator = Coordinator::open();
    coordinator.apply(end(epoch(0), Commit, V2)).unwrap();
    let fields = [
        "01",           // version
        "0a05",         // clock
        "010174",       // one id
        "0e02",         // producer
        "010e00",       // previous identity
        "0201",         // phase
        "01",           // number
        "010100",       // participants
        "640a",         // timeout and begin
        "010e00010002", // decision
        "05",           // last use
    ];
    assert_eq!(to_hex(&coordinator.state.snapshot()), fields.concat());
}

#[test]
fn outcomes_read_back() {
    let outcomes = [added(3), Err(Fenced), ended(epoch(1))];
    let decoded = decode_outcomes(&encode_outcomes(&outcomes));
    assert_eq!(decoded.unwrap(), outcomes);
}

proptest! {
    #[test]
    fn a_truncated_snapshot_is_refused(cut in any::<prop::sample::Index>()) {
        let bytes = Coordinator::open().state.snapshot();
        prop_assert!(Transactions::from_snapshot(&bytes[..cut.index(bytes.len())]).is_err());
    }
}
