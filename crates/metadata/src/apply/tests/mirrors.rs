//! The phases of mirrored topics, the limits of mirrors, and their bytes.

use floe_model::{Level, Offset, to_hex};

use super::*;
use crate::{Mirror, MirrorEdit, Promotion};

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
