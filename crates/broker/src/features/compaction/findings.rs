//! Finds the topics that ask for compaction but keep every record, because they predate it and have not opted in.

use floe_metadata::State;
use floe_model::Level;
use floe_rpc::FindingReport;

use crate::report::message::Message;
use crate::report::wording::Names;

/// The operator decides topic by topic, and no other command lists them.
const TOPICS_SHOWN: usize = 100;

/// Reports nothing below feature level 7, where the opt-in does not exist yet.
pub(super) fn check(state: &State) -> Option<FindingReport> {
    if state.level() < Level::TABLES {
        return None;
    }
    let mut names = Names::default();
    for topic in state.topics_by_name() {
        if topic.config.requires_keys() && !state.compacts(topic) {
            names.add_up_to(TOPICS_SHOWN, || topic.name.to_string());
        }
    }
    (!names.is_empty()).then(|| not_compacted(&names))
}

fn not_compacted(topics: &Names) -> FindingReport {
    let (have, keep) = (topics.choose("has", "have"), topics.choose("keeps", "keep"));
    Message::new(
        format!("{} {have} cleanup.policy=compact but {keep} every record", topics.as_topics()),
        "a topic from before feature level 7 is compacted only after an opt-in, which permanently removes superseded records",
    )
    .command(format!("floe topic alter {} --set compaction.opt.in=true", topics.or("TOPIC")))
    .warning("not_compacted", None)
}
