//! Reports the consumer groups that have committed an offset beyond the end of a log.

use floe_model::NodeId;
use floe_rpc::FindingReport;

use super::Groups;
use crate::report::message::Message;
use crate::report::wording::Names;

pub(super) fn check_offsets(groups: &Groups) -> Option<FindingReport> {
    let mut names = Names::default();
    for group in groups.groups_beyond_end.lock().iter() {
        // Group names may contain any character, including control characters.
        names.add(|| format!("'{}'", group.as_str().escape_debug()));
    }
    let node = groups.core.config.node_id;
    (!names.is_empty()).then(|| offsets_beyond_end(node, &names))
}

fn offsets_beyond_end(node: NodeId, groups: &Names) -> FindingReport {
    let (group, has) = (
        groups.choose("group", "groups"),
        groups.choose("has", "have"),
    );
    Message::new(
        format!("consumer {group} {groups} {has} committed an offset beyond the end of the log and may skip new records"),
        "stop the consumers and reset the offset with floe group reset; see which partitions are affected",
    )
    .command("floe group describe GROUP").error("offsets_beyond_end", Some(node))
}
