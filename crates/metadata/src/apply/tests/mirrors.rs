//! The phases of mirrored topics, the limits of mirrors, and their bytes.

use floe_model::{Level, Offset, to_hex};

use super::*;
use crate::{Mirror, MirrorEdit, PartitionStart, Promotion, ShareEdit, ShareOrigin};

const PROMOTION: Promotion = Promotion {
    since_ms: 4,
    idle_ms: 5,
    timeout_ms: 6,
    id: 7,
};

fn command(name: &str, edit: MirrorEdit) -> Command {
    Command::EditMirror {
        name: name.parse().unwrap(),
        edits: vec![edit],
        at_ms: 3,
    }
}

fn edit(state: &mut State, edit: MirrorEdit) -> Outcome {
    apply(state, command("old", edit))
}

fn definition() -> MirrorEdit {
    MirrorEdit::Define(Mirror {
        source_cluster: "c".to_owned(),
        topics: ["t*".to_owned()].into(),
        groups: [].into(),
        rate: Some(7),
    })
}

fn promoting() -> State {
    let mut state = formed(3);
    assert!(matches!(
        edit(&mut state, definition()),
        Err(MetadataRefusal::BelowLevel { .. })
    ));
    apply(
        &mut state,
        Command::RaiseLevel {
            level: Level::MIRRORS,
            at_ms: 9,
        },
    )
    .unwrap();
    let creation = MirrorEdit::CreateTopic {
        topic: new_topic(1, 1),
        nodes: None,
        source_id: Some(topic_id(9)),
    };
    for one in [
        definition(),
        creation,
        MirrorEdit::BeginPromotion(topic_id(1), PROMOTION),
    ] {
        edit(&mut state, one).unwrap();
    }
    state
}

#[test]
fn a_promotion_that_was_given_up_cannot_complete_and_a_complete_one_stays() {
    let (mut state, id) = (promoting(), topic_id(1));
    let cancel = || MirrorEdit::CancelPromotion(id, PROMOTION, String::new());
    let promote = || MirrorEdit::Promote(id, Some(PROMOTION));
    edit(&mut state, cancel()).unwrap();
    edit(&mut state, promote()).unwrap_err();
    for one in [
        MirrorEdit::BeginPromotion(id, PROMOTION),
        promote(),
        cancel(),
    ] {
        edit(&mut state, one).unwrap();
    }
    edit(&mut state, MirrorEdit::Delete).unwrap_err();
    for end in [5, 6] {
        edit(
            &mut state,
            MirrorEdit::RecordCutover(id, 1, vec![Offset(end)]),
        )
        .unwrap();
    }
    edit(&mut state, MirrorEdit::Delete).unwrap();
    assert_eq!(
        state.mirrors().topic(&id).unwrap().cutover(),
        Some(&[Offset(5)][..])
    );
}

#[test]
fn mirrors_are_limited_and_count_toward_a_budget_until_they_are_deleted() {
    let mut state = promoting();
    let mut add = |nth| apply(&mut state, command(&format!("m{nth}"), definition())).is_ok();
    assert_eq!((0..20).filter(|nth| add(*nth)).count(), 15);
    let mut state = promoting();
    edit(&mut state, MirrorEdit::DeleteTopic(topic_id(1))).unwrap();
    assert!(state.mirrors().size_bytes() > 0);
    edit(&mut state, MirrorEdit::Delete).unwrap();
    assert_eq!(state.mirrors().size_bytes(), 0);
}

#[test]
fn golden_bytes_of_a_command_and_of_the_section() {
    let (state, mirror) = (promoting(), "01630102742a000107");
    let encoded = to_hex(&crate::encode(&command("old", definition())));
    assert_eq!(encoded, format!("0128036f6c640100{mirror}06"));
    let (id, source_id) = ("01".repeat(16), "09".repeat(16));
    let section =
        format!("0101036f6c64{mirror}01{id}01036f6c6401{source_id}0106000108050607000001");
    assert!(to_hex(&state.snapshot()).contains(&section));
    assert_eq!(State::from_snapshot(&state.snapshot()).unwrap(), state);
}

fn edit_queue(state: &mut State, edit: ShareEdit) -> Outcome {
    let command = Command::EditShareGroup {
        group: group(),
        edits: vec![ShareEdit::Create, edit],
        at_ms: 4,
    };
    apply(state, command)
}

fn copy_start(state: &mut State, offset: i64) -> Outcome {
    let edit = ShareEdit::Follow {
        topic_id: topic_id(1),
        starts: vec![(PartitionIndex(0), Offset(offset))],
    };
    edit_queue(state, edit)
}

fn with_copied_queue() -> State {
    let mut state = promoting();
    assert!(matches!(
        copy_start(&mut state, 5),
        Err(MetadataRefusal::BelowLevel { .. })
    ));

    let raise = Command::RaiseLevel {
        level: Level::MIRRORED_QUEUES,
        at_ms: 9,
    };
    apply(&mut state, raise).unwrap();
    copy_start(&mut state, 5).unwrap();
    state
}

#[test]
fn a_copied_queue_follows_after_a_snapshot_and_a_recovery_and_ends_with_its_topic() {
    let mut state = State::from_snapshot(&with_copied_queue().snapshot()).unwrap();
    assert_eq!(state, with_copied_queue());

    state.skip_lost_ids();
    copy_start(&mut state, 3).unwrap();
    let subscription = state.shares().subscription(&group(), &topic_id(1)).unwrap();
    assert_eq!(
        subscription.start_of(PartitionIndex(0)).1,
        PartitionStart::Offset(Offset(3))
    );

    edit(&mut state, MirrorEdit::DeleteTopic(topic_id(1))).unwrap();
    assert!(state.shares().origins().is_empty());
}

#[test]
fn a_member_a_reset_or_a_failover_ends_the_copies_of_a_queue() {
    let mut joined = with_copied_queue();
    for (generation, owners) in [(1, vec![(partition(1, 0), "worker")]), (2, Vec::new())] {
        let change = Rebalance {
            kind: MembershipKind::Share,
            owners: BTreeMap::new(),
            ..rebalance(generation, 0, &owners)
        };
        apply(&mut joined, Command::CompleteRebalance(change)).unwrap();
    }
    copy_start(&mut joined, 6).unwrap_err();

    let mut reset = with_copied_queue();
    edit_queue(
        &mut reset,
        ShareEdit::Reset(vec![(partition(1, 0), Offset(1))]),
    )
    .unwrap();
    copy_start(&mut reset, 6).unwrap_err();

    let mut failed_over = with_copied_queue();
    edit(&mut failed_over, MirrorEdit::Promote(topic_id(1), None)).unwrap();
    copy_start(&mut failed_over, 6).unwrap_err();
}

#[test]
fn a_failback_may_replace_the_earlier_progress_of_a_queue() {
    let mut state = with_copied_queue();
    create(&mut state, 2, 1).unwrap();
    edit_queue(
        &mut state,
        ShareEdit::Reset(vec![(partition(2, 0), Offset(1))]),
    )
    .unwrap();

    let resume = MirrorEdit::Resume {
        topic_id: topic_id(2),
        source_id: None,
        at: vec![Offset(1)],
    };
    edit(&mut state, resume).unwrap();
    assert_eq!(
        state.shares().origins(),
        [(group(), topic_id(2), ShareOrigin::Inherited)]
    );
}

#[test]
fn a_cluster_with_mirrored_records_allocates_no_schema_id_that_they_may_use() {
    assert_eq!(formed(3).schema_id_to_reserve(7), None);

    let mut state = with_copied_queue();
    let reserved = state.schema_id_to_reserve(7).unwrap();
    assert_eq!(reserved.0, 100_000_007);

    let reserve = crate::SchemaEdit::ReserveIds(reserved);
    apply(&mut state, Command::EditSchemas(Box::new(reserve))).unwrap();
    assert_eq!(state.schema_id_to_reserve(7), None);
    assert_eq!(state.last_lost_schema_id(1).0, 100_100_008);
}
