//! Purges the part of a replica's Raft log that its compacted segments have replaced.
//!
//! A leader keeps the entries that a lagging member still needs, up to a limit that bounds the disk space which the
//! member can cost. For an unreachable member, the limit is where a snapshot becomes cheaper than the entries. For a
//! reachable member it is higher, because a member that is receiving a snapshot must find the entries after it.

use std::time::Duration;

use floe_model::{LogIndex, NodeId, Offset};

use super::checks::{DISK_POLL, retry_pause};
use crate::core::Core;
use crate::partition::Partition;

/// For an unreachable member, a leader keeps entries of at most this multiple of the compacted segments' size.
const KEPT_FOR_UNREACHABLE: u64 = 2;
/// For a reachable member, a leader keeps at most this multiple of the compacted segments' size and of one segment.
const KEPT_FOR_REACHABLE: u64 = 6;
/// A purge that frees this many bytes does not wait for the periodic checkpoint.
const URGENT_BYTES: u64 = 16 << 20;
/// The delay between two attempts of a purge that waits for the periodic checkpoint.
const CHECKPOINT_POLL: Duration = Duration::from_secs(1);

/// Purges what can be purged now. Returns the delay after which to try again if something remains.
pub(super) async fn run(
    core: &Core,
    partition: &Partition,
    segment_bytes: u64,
) -> Option<Duration> {
    let log = partition.log();
    let status = log.compaction_status();
    let purgeable_bytes = log.purgeable_bytes(log.compacted_end()?)?;

    let may_keep_for = |node| {
        let limit_bytes = if core.is_alive(node) {
            KEPT_FOR_REACHABLE * (status.size_bytes + segment_bytes)
        } else {
            KEPT_FOR_UNREACHABLE * status.size_bytes
        };
        // A member with a full disk gets a snapshot if that fits into its reserve or is smaller than the entries.
        let prefers_snapshot = core.has_full_disk(node)
            && status.size_bytes <= purgeable_bytes.max(core.config.journal.disk_reserve_bytes / 8);

        // A member cannot be sent entries that are unreadable, so it needs a snapshot anyway.
        purgeable_bytes <= limit_bytes
            && !prefers_snapshot
            && !log.has_holes()
            && !core.has_full_disk(core.config.node_id)
    };

    let needed_from = needed_by_members(partition, may_keep_for);
    let before = needed_from.map_or(status.end, |needed| needed.min(status.end));
    let Some(freed_bytes) = log.purgeable_bytes(before) else {
        return Some(retry_pause(core));
    };

    if let Err(error) = partition.raft().trim(before).await {
        tracing::debug!(group = %partition.group(), %error, "failed to purge compacted entries");
    }

    if freed_bytes < URGENT_BYTES && !core.has_full_disk(core.config.node_id) {
        return Some(CHECKPOINT_POLL.min(retry_pause(core)));
    }

    if log.purgeable() <= log.log_start() {
        log.request_checkpoint();
    }
    Some(DISK_POLL)
}

/// On the leader, the offset up to which the log can be purged without making a member on one of the
/// selected nodes need a snapshot.
fn needed_by_members(
    partition: &Partition,
    is_selected: impl Fn(NodeId) -> bool,
) -> Option<Offset> {
    partition.check_elected().ok()?;

    let raft = partition.raft();
    let first_needed = raft
        .members()
        .into_iter()
        .filter(|member| member.replica.replica_id != raft.replica_id())
        .filter(|member| is_selected(member.replica.node_id))
        .map(|member| member.matching.map_or(LogIndex(0), |id| id.index.next()))
        .min()?;

    Some(partition.log().purge_limit_for(first_needed))
}
