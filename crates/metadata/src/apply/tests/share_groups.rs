//! The subscriptions of share groups.

use floe_model::Level;

use super::*;
use crate::{ShareEdit, ShareStart};

fn edit(state: &mut State, edit: ShareEdit) {
    let command = Command::EditShareGroup {
        group: group(),
        edits: vec![ShareEdit::Create, edit],
        at_ms: 4,
    };
    apply(state, command).unwrap();
}

/// A partition's leader drops the progress of a deleted subscription, and its metadata can lag behind its log.
#[test]
fn stale_metadata_does_not_take_a_new_subscription_for_a_deleted_one() {
    let topic = topic_id(1);
    let mut state = formed(1);
    let raise = Command::RaiseLevel {
        level: Level::QUEUES,
        at_ms: 2,
    };
    apply(&mut state, raise).unwrap();
    create(&mut state, 1, 1).unwrap();
    let stale = state.clone();

    let subscribe = ShareEdit::Subscribe {
        topic_id: topic,
        default_start: ShareStart::Latest,
    };
    edit(&mut state, subscribe);
    let id = state.shares().subscription(&group(), &topic).unwrap().id;
    assert!(!stale.shares().is_deleted(&topic, id));
    assert!(!state.shares().is_deleted(&topic, id));

    edit(&mut state, ShareEdit::Unsubscribe(topic));
    assert!(state.shares().is_deleted(&topic, id));
}

#[test]
fn forgetting_a_deleted_topic_has_a_fixed_encoding_and_waits_for_its_level() {
    let forget = ShareEdit::ForgetTopic(floe_model::TopicName::new("t").unwrap());
    assert!(floe_model::versioned::encode(&forget).ends_with(&[8, 1, b't']));
    assert_eq!(forget.level(), Level::LIVE_RESTORES);
}
