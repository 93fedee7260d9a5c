//! Finds the topics that ask for compaction but keep every record, because they predate it and have not opted in.

use floe_metadata::State;
use floe_model::Level;

use super::finding::Finding;
use crate::report::wording::Names;

/// The operator decides topic by topic, and no other command lists them.
const TOPICS_SHOWN: usize = 100;

/// Reports nothing below feature level 7, where the opt-in does not exist yet.
pub(super) fn check(state: &State) -> Option<Finding> {
    if state.level() < Level::TABLES {
        return None;
    }
    let mut names = Names::default();
    for topic in state.topics_by_name() {
        if topic.config.requires_keys() && !state.compacts(topic) {
            names.add_up_to(TOPICS_SHOWN, || topic.name.to_string());
        }
    }
    (!names.is_empty()).then_some(Finding::NotCompacted(names))
}
