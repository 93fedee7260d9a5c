//! Reports files that were deleted or could not be healed, and a scrub that is behind.

use std::time::Duration;

use floe_metadata::State;
use floe_model::NodeId;
use floe_rpc::FindingReport;

use crate::core::Core;
use crate::report::message::Message;
use crate::report::wording::{Names, name_of};

/// How far the scrub may exceed its period. A period of seconds would otherwise be missed at every restart.
const SCRUB_GRACE: Duration = Duration::from_secs(120);

pub(super) fn check_unreadable(core: &Core, state: &State) -> Option<FindingReport> {
    let mut groups = Names::default();
    for (group, _) in core.journal.unreadable_files() {
        groups.add(|| name_of(state, group));
    }
    if groups.is_empty() {
        return None;
    }

    Some(records_unreadable(core.config.node_id, &groups))
}

pub(super) fn check_deleted(core: &Core) -> Option<FindingReport> {
    let node = core.config.node_id;
    let path = core.journal.deleted_file()?;
    let path = path.strip_prefix(&core.config.data_dir).unwrap_or(&path);

    let message = Message::new(
        format!(
            "files in node {node}'s data directory were deleted or replaced within the last hour, most recently {}",
            path.display()
        ),
        "exclude the data directory from cleanup jobs and log rotation; its *.log files contain records",
    );
    Some(message.warning("files_deleted", Some(node)))
}

pub(super) fn check_scrub(core: &Core) -> Option<FindingReport> {
    let age = core.journal.scrub_age()?;
    if age <= core.config.scrub_period + SCRUB_GRACE {
        return None;
    }

    Some(scrub_overdue(core.config.node_id, age.as_secs()))
}

fn records_unreadable(node: NodeId, groups: &Names) -> FindingReport {
    Message::new(
        format!(
            "a part of node {node}'s replica of {groups} is unreadable and could not be healed from another replica"
        ),
        "start the nodes with the other replicas, and free disk space if it is short; if no replica has that part, \
         stop this node and give it up:  floe log repair DIR --accept-loss",
    ).error("records_unreadable", Some(node))
}

fn scrub_overdue(node: NodeId, age_s: u64) -> FindingReport {
    let age = match age_s {
        0..7_200 => format!("{} minutes", age_s / 60),
        7_200..172_800 => format!("{} hours", age_s / 3_600),
        _ => format!("{} days", age_s / 86_400),
    };

    Message::new(
        format!(
            "node {node} has not verified some of its files for {age}, so damage may go unnoticed"
        ),
        "the scrub catches up after downtime; if the disk is too slow or too busy for it, raise storage.scrub_period",
    ).warning("scrub_overdue", Some(node))
}
