//! Reports a bucket that is missing or failing, objects that cannot be read, and transactions or settings that block uploads.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{State, TopicConfig};
use floe_rpc::FindingReport;

use super::plan::pending_bytes;
use super::{Remote, millis};
use crate::core::Core;
use crate::partition::Partition;
use crate::report::message::Message;
use crate::report::wording::{Names, name_of};

/// Shorter outages are normal for an object store.
const OUTAGE_MIN: Duration = Duration::from_secs(10);
/// How long a failed read is reported after its last attempt.
const READ_FAILURE_SHOWN_FOR: Duration = Duration::from_secs(600);
const CHECK_ADVICE: &str =
    "check the bucket and the node's settings under [remote] with floe serve --check";

pub(super) fn check(remote: &Remote, state: &State) -> Vec<FindingReport> {
    let core = &remote.core;
    let found = [
        check_configured(core, state).or_else(|| check_access(remote)),
        check_uploads(remote),
        check_reads(core, state),
        check_unlisted(core, state),
        check_transactions(core, state),
        check_local_retention(core, state),
    ];
    found.into_iter().flatten().collect()
}

/// The tiered partitions that this node leads.
pub(super) fn tiered_leader_partitions(core: &Core, state: &State) -> Vec<Arc<Partition>> {
    let tiered = state.topics().filter(|topic| topic.config.is_tiered());
    let groups = tiered
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.replica_set.raft_group);

    let replicas = groups.filter_map(|group| core.partitions.by_group(group));
    replicas
        .filter(|partition| partition.serving_epoch().is_ok())
        .collect()
}

fn check_configured(core: &Core, state: &State) -> Option<FindingReport> {
    if core.config.remote.bucket.is_some() {
        return None;
    }

    let mut topics = Names::default();
    for topic in state.topics().filter(|topic| topic.config.is_tiered()) {
        topics.add(|| topic.name.to_string());
    }
    if topics.is_empty() {
        return None;
    }

    let node = core.config.node_id;
    let what = format!(
        "node {node} has no bucket, so it can neither upload nor read the remote records of {}",
        topics.as_topics()
    );
    let advice = "give the node the same remote.url as the other nodes, and restart it";
    Some(Message::new(what, advice).error("remote_not_configured", Some(node)))
}

fn check_access(remote: &Remote) -> Option<FindingReport> {
    let node = remote.core.config.node_id;
    let cause = remote.access.failure()?;

    let what =
        format!("node {node} avoids leading, because only other nodes can use the bucket: {cause}");
    Some(Message::new(what, CHECK_ADVICE).error("remote_bucket_unusable", Some(node)))
}

fn check_uploads(remote: &Remote) -> Option<FindingReport> {
    let core = &remote.core;
    let failing = remote.uploads.outage.failing()?;
    if remote.uploads.is_idle() {
        return None;
    }

    let lasted = core.env.clock.now().saturating_sub(failing.since);
    let free_bytes = core.disk_use().free_bytes;
    if lasted < OUTAGE_MIN {
        return None;
    }

    let grown_bytes = failing.free_bytes.saturating_sub(free_bytes);
    let usable_bytes = free_bytes.saturating_sub(core.config.journal.disk_reserve_bytes);
    let outlook = outlook(grown_bytes, lasted, usable_bytes);

    let node = core.config.node_id;
    let what = format!(
        "node {node} has been unable to upload to the bucket for {}: {}; {outlook}",
        rounded(lasted),
        failing.cause
    );
    Some(Message::new(what, CHECK_ADVICE).warning("remote_uploads_failing", Some(node)))
}

/// Says when the disk will be full, if it keeps growing by `grown_bytes` every `lasted`.
fn outlook(grown_bytes: u64, lasted: Duration, usable_bytes: u64) -> String {
    if usable_bytes == 0 {
        return "its disk is full".to_owned();
    }

    // Without growth, the quotient is not finite.
    let seconds_left = lasted.as_secs_f64() * usable_bytes as f64 / grown_bytes as f64;
    match Duration::try_from_secs_f64(seconds_left) {
        Ok(left) => format!("its disk will be full in about {}", rounded(left)),
        Err(_) => "its disk is not filling up".to_owned(),
    }
}

fn rounded(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} minutes", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

fn check_reads(core: &Core, state: &State) -> Option<FindingReport> {
    let node = core.config.node_id;
    let now = core.env.clock.now();
    let failed = core.remote.latest_failure()?;
    if now >= failed.at + READ_FAILURE_SHOWN_FOR {
        return None;
    }

    // An object that has been trimmed since is no longer needed.
    let partition = core.partitions.by_group(failed.group)?;
    let object = failed.object;
    if partition.log_start_offset() >= object.next_offset {
        return None;
    }

    let what = format!(
        "node {node} cannot read the offsets {} to {} of {} from the object {}: {}",
        object.base_offset,
        object.next_offset.0 - 1,
        name_of(state, failed.group),
        object.name(failed.group),
        failed.error
    );
    let advice = if failed.error.is_of_object() {
        "check that this node has the same remote.url as the others; if the object is lost, restore it from the bucket's versions, or give up these records by letting the consumers seek past them"
    } else {
        CHECK_ADVICE
    };
    Some(Message::new(what, advice).error("remote_records_unreadable", Some(node)))
}

fn check_unlisted(core: &Core, state: &State) -> Option<FindingReport> {
    let partitions = tiered_leader_partitions(core, state);
    let (partition, unlisted) = partitions
        .iter()
        .find_map(|partition| Some((partition, partition.unlisted_offsets()?)))?;

    let what = format!(
        "after a recovery, the offsets {} to {} of {} are on no disk and were not found in the bucket, so uploads have stopped",
        unlisted.start,
        unlisted.end.0 - 1,
        name_of(state, partition.group())
    );
    let advice = format!(
        "if the bucket works and this persists, trim the partition to offset {}",
        unlisted.end
    );
    Some(Message::new(what, advice).error("remote_records_unlisted", Some(core.config.node_id)))
}

fn check_transactions(core: &Core, state: &State) -> Option<FindingReport> {
    let config = &core.config;
    let age_max = config
        .remote
        .upload_interval
        .max(config.transaction_timeout_max);
    let before_ms = core.clock.wall_ms().saturating_sub(millis(age_max));

    for partition in tiered_leader_partitions(core, state) {
        let Some(oldest) = partition.transactions().open.into_iter().next() else {
            continue;
        };
        if oldest.opened_at_ms >= before_ms {
            continue;
        }

        let what = format!(
            "an open transaction of producer {} keeps the records of {} from offset {} on out of the bucket",
            oldest.producer_id,
            name_of(state, partition.group()),
            oldest.first_offset
        );
        let message = Message::new(what, "find the transaction, and end or abort it")
            .command("floe transaction list");
        return Some(message.warning("remote_uploads_blocked", Some(config.node_id)));
    }

    None
}

/// Kafka refuses this combination of settings. Floe accepts it, so that uploads can be paused.
fn suspends_local_retention(config: &TopicConfig) -> bool {
    let local = config.local_retention();
    let is_shorter =
        local.age_ms != config.retention_ms() || local.size_bytes != config.retention_bytes();

    is_shorter && !config.uploads()
}

fn check_local_retention(core: &Core, state: &State) -> Option<FindingReport> {
    let mut partitions = Names::default();
    for partition in tiered_leader_partitions(core, state) {
        let topic = state.topic(&partition.key.topic_id)?;
        if suspends_local_retention(&topic.config) && pending_bytes(&partition) > 0 {
            partitions.add(|| name_of(state, partition.group()));
        }
    }
    if partitions.is_empty() {
        return None;
    }

    let what = format!(
        "local retention cannot delete the new records of {partitions}, because remote.log.copy.disable keeps them out of the bucket"
    );
    let advice = "resume the uploads, or set local.retention.ms and local.retention.bytes to -2 if the disks can hold these records";
    Some(Message::new(what, advice).warning("local_retention_suspended", Some(core.config.node_id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outlook_extrapolates_the_growth_since_the_outage_began() {
        let minute = Duration::from_secs(60);
        assert_eq!(
            outlook(1 << 20, minute, 180 << 20),
            "its disk will be full in about 3 hours"
        );
        assert_eq!(outlook(0, minute, 1), "its disk is not filling up");
        assert_eq!(outlook(0, minute, 0), "its disk is full");
    }
}
