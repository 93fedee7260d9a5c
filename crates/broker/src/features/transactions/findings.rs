//! Finds the partitions whose `read_committed` consumers have been waiting for an open transaction for minutes.

use std::time::Duration;

use floe_model::NodeId;
use floe_rpc::FindingReport;

use crate::features::transactions::held_back::HeldBack;
use crate::report::message::Message;
use crate::report::wording::{Names, span};

/// The age at which an open transaction is reported. Stream processors keep one open between two checkpoints.
const OPEN_FOR_MAX: Duration = Duration::from_secs(5 * 60);

/// `held_back` lists the partitions that `node` leads, oldest transaction first.
pub(crate) fn check(node: NodeId, held_back: &[HeldBack]) -> Option<FindingReport> {
    let mut partitions = Names::default();
    let mut unstable_offsets = 0;
    for held in held_back {
        if held.open_for >= OPEN_FOR_MAX {
            let name = &held.partition;
            partitions.add(|| format!("{}-{}", name.topic, name.partition));
            unstable_offsets += held.unstable_offsets;
        }
    }
    if partitions.is_empty() {
        return None;
    }

    let oldest = held_back.first()?;
    let open_for_ms = u64::try_from(oldest.open_for.as_millis()).unwrap_or(u64::MAX);
    Some(long_transaction(
        node,
        &partitions,
        open_for_ms,
        unstable_offsets,
    ))
}

fn long_transaction(
    node: NodeId,
    partitions: &Names,
    open_for_ms: u64,
    unstable_offsets: i64,
) -> FindingReport {
    Message::new(
        format!(
            "an open transaction holds back read_committed consumers of {partitions}, so they cannot read the last \
             {unstable_offsets} offsets; the oldest has been open for at least {}",
            span(open_for_ms)
        ),
        "restart its producer, abort it or wait for its timeout; to find its transactional id",
    )
    .command("floe transaction list")
    .warning("long_transaction", Some(node))
}

#[cfg(test)]
mod tests {
    use floe_model::TopicPartition;

    use super::*;

    fn held_back(partition: u32, minutes: u64) -> HeldBack {
        HeldBack {
            partition: TopicPartition::new("orders", partition).unwrap(),
            open_for: Duration::from_secs(minutes * 60),
            unstable_offsets: 100,
        }
    }

    #[test]
    fn only_partitions_that_have_waited_for_five_minutes_are_reported() {
        assert_eq!(check(NodeId(1), &[]), None);
        assert_eq!(check(NodeId(1), &[held_back(0, 4)]), None);
        let partitions = [held_back(2, 9), held_back(1, 5), held_back(0, 4)];
        let report = check(NodeId(1), &partitions).unwrap();
        assert_eq!(
            report.what,
            "an open transaction holds back read_committed consumers of orders-2 and orders-1, so they cannot read \
             the last 200 offsets; the oldest has been open for at least 9 minutes"
        );
        assert_eq!(report.command.unwrap(), "floe transaction list");
    }
}
