//! Purges the part of a replica's Raft log that its compacted segments have replaced.
//!
//! A leader keeps the entries that a lagging member still needs, as long as they are not much larger than the compacted
//! segments. Sending them is then cheaper than a snapshot, and a member that is receiving a snapshot finds the entries
//! after it. The limit bounds the disk space that an unreachable member can cost.

use std::time::Duration;

use floe_model::{LogIndex, Offset};

use super::{DISK_POLL, retry_pause};
use crate::core::Core;
use crate::partition::Partition;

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
    let may_keep = purgeable_bytes <= 2 * status.size_bytes + segment_bytes
        && !core.has_full_disk(core.config.node_id);
    let needed_from = needed_by_members(partition).filter(|_| may_keep);
    let before = needed_from.map_or(status.end, |needed| needed.min(status.end));
    let Some(freed_bytes) = log.purgeable_bytes(before) else {
        return Some(retry_pause(core));
    };
    if let Err(error) = partition.raft().trim(before).await {
        tracing::debug!(group = %partition.group(), %error, "failed to purge compacted entries");
    }
    if freed_bytes < URGENT_BYTES {
        return Some(CHECKPOINT_POLL.min(retry_pause(core)));
    }
    if log.purgeable() <= log.log_start() {
        log.request_checkpoint();
    }
    Some(DISK_POLL)
}

/// On the leader, the offset up to which the log can be purged without making any member need a snapshot.
fn needed_by_members(partition: &Partition) -> Option<Offset> {
    partition.check_elected().ok()?;
    let raft = partition.raft();
    let members = raft.members().into_iter();
    let others = members.filter(|member| member.replica.replica_id != raft.replica_id());
    let needed = others.map(|member| member.matching.map_or(LogIndex(0), |id| id.index.next()));
    Some(partition.log().purge_limit_for(needed.min()?))
}
