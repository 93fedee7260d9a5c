//! Rebuilds a compacted follower that lacks the disk space to catch up or to compact (ADR 14).
//!
//! Such a replica cannot shrink: the records that supersede its own do not fit, and neither does a snapshot beside its
//! log. The node therefore reports it as damaged, but keeps it running. It is deleted like any other replica that has
//! left its group, and its successor copies the compacted partition.
//!
//! Invariants:
//! - This file deletes nothing. A replica is deleted only if a committed membership excludes it.
//! - A rebuild begins only if a majority is in sync without this node, and their replicas fit on this disk.
//! - A process rebuilds a partition again only if the successor has got further, or the other replicas have shrunk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_journal::{CompactionError, StoreError};
use floe_metadata::{Command, ReplicaSet, State};
use floe_model::{NodeId, Offset, RaftGroupId};
use floe_rpc::FindingReport;
use futures::future::join_all;
use parking_lot::Mutex;

use super::Compaction;
use super::checks::retry_pause;
use crate::core::Core;
use crate::features::cluster::inventory;
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::Partition;
use crate::report::message::Message;
use crate::report::wording::{Names, name_of};

/// The shortest time between two checks.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A replica is stuck after this many checks without progress, which leaves time for the cheaper ways out.
const STUCK_CHECKS: u32 = 3;

/// The compacted replicas of this node that lack disk space.
#[derive(Default)]
pub(super) struct Shortage {
    /// Those whose latest pass of the cleaner ran out of space.
    failed_passes: Mutex<BTreeSet<RaftGroupId>>,
    /// Those that are stuck and cannot be rebuilt.
    need_operator: Mutex<Vec<RaftGroupId>>,
}

impl Shortage {
    pub(super) fn note_pass(&self, group: RaftGroupId, error: Option<&CompactionError>) {
        let mut failed = self.failed_passes.lock();
        if matches!(error, Some(CompactionError::Store(StoreError::Full))) {
            failed.insert(group);
        } else {
            failed.remove(&group);
        }
    }

    pub(super) fn finding(&self, state: &State, node: NodeId) -> Option<FindingReport> {
        let mut names = Names::default();
        for &group in &*self.need_operator.lock() {
            names.add(|| name_of(state, group));
        }
        (!names.is_empty()).then(|| {
            Message::new(
                format!("node {node} lacks the disk space to update or compact its replica of {names}"),
                "start any stopped nodes; if that does not help, enlarge the disk, move replicas to other nodes, \
                 delete data, or lower min.compaction.lag.ms",
            )
            .command("floe topic list --sort size")
            .warning("replica_does_not_fit", Some(node))
        })
    }
}

/// Runs until the future is dropped.
pub(super) async fn run(compaction: Arc<Compaction>) {
    let (core, shortage) = (&compaction.core, &compaction.shortage);
    let mut history = History::default();
    loop {
        tokio::time::sleep(retry_pause(core).max(INTERVAL_MIN)).await;
        let state = core.metadata.state();
        history.retain(|group| state.replica_set(group).is_some());
        shortage
            .failed_passes
            .lock()
            .retain(|group| core.partitions.by_group(*group).is_some());
        let stuck = history.stuck_among(short_of_space(&compaction, &state));
        let choice = choose(&compaction, &history, &stuck).await;
        *shortage.need_operator.lock() = if choice.is_none() { stuck } else { Vec::new() };
        if history.confirms(choice.is_some())
            && let Some((partition, sizes)) = choice
            && report(core, &partition).await
        {
            let attempt = (partition.log().high_watermark(), sizes.largest_bytes);
            history.rebuilt_at.insert(partition.group(), attempt);
        }
    }
}

/// Compares a local replica with the complete replicas on other nodes.
#[derive(Clone, Copy)]
struct Sizes {
    /// By how much it exceeds the smallest replica. The leader's replica may include entries that it keeps for this node.
    excess_bytes: i128,
    largest_bytes: u64,
}

impl Sizes {
    /// Returns `None` unless there are peers, and each of them has reported its size.
    fn compare(own_bytes: u64, peers: impl IntoIterator<Item = Option<u64>>) -> Option<Self> {
        let theirs: Vec<u64> = peers.into_iter().collect::<Option<_>>()?;
        Some(Self {
            excess_bytes: i128::from(own_bytes) - i128::from(*theirs.iter().min()?),
            largest_bytes: *theirs.iter().max()?,
        })
    }

    fn needs_rebuild(self, spare_bytes: i128, has_refused_snapshot: bool) -> bool {
        // A disk still counts as full for a moment after it has been enlarged.
        spare_bytes < i128::from(self.largest_bytes)
            && (self.excess_bytes > 0 || has_refused_snapshot)
    }
}

/// Whether all replicas fit on the disk once the `stuck` ones have been rebuilt.
fn will_fit(
    compared: &BTreeMap<RaftGroupId, Sizes>,
    stuck: &[RaftGroupId],
    spare_bytes: i128,
) -> bool {
    // Only the stuck replicas will shrink, but all others may grow.
    let freed = |(group, sizes): (_, &Sizes)| match stuck.contains(group) {
        true => sizes.excess_bytes,
        false => sizes.excess_bytes.min(0),
    };
    spare_bytes + compared.iter().map(freed).sum::<i128>() >= 0
}

fn is_majority(peers: usize, replicas: usize) -> bool {
    2 * peers > replicas
}

/// A replica's high watermark and the end of its compacted segments.
type Progress = (Offset, Option<Offset>);

#[derive(Default)]
struct History {
    /// For each replica that lacks space, the number of checks since its last progress.
    waiting: BTreeMap<RaftGroupId, (Progress, u32)>,
    /// The local high watermark and the size of the largest replica when each partition was last rebuilt.
    rebuilt_at: BTreeMap<RaftGroupId, (Offset, u64)>,
    /// Whether the previous check selected a replica.
    had_choice: bool,
}

impl History {
    /// Forgets the rebuilds of deleted partitions.
    fn retain(&mut self, exists: impl Fn(RaftGroupId) -> bool) {
        self.rebuilt_at.retain(|group, _| exists(*group));
    }

    /// Whether two checks in a row have selected a replica. One is not enough, because a leader that has only just
    /// compacted may send a snapshot that fits.
    fn confirms(&mut self, has_choice: bool) -> bool {
        std::mem::replace(&mut self.had_choice, has_choice) && has_choice
    }

    /// Records one check that found these replicas short of space, and returns those that are stuck.
    fn stuck_among(&mut self, replicas: Vec<(RaftGroupId, Progress)>) -> Vec<RaftGroupId> {
        let (earlier, mut stuck) = (std::mem::take(&mut self.waiting), Vec::new());
        for (group, progress) in replicas {
            let same = earlier.get(&group).filter(|(then, _)| *then == progress);
            let checks = same.map_or(0, |(_, checks)| checks.saturating_add(1));
            self.waiting.insert(group, (progress, checks));
            stuck.extend((checks >= STUCK_CHECKS).then_some(group));
        }
        stuck
    }

    fn allows_rebuild(
        &self,
        group: RaftGroupId,
        high_watermark: Offset,
        largest_bytes: u64,
    ) -> bool {
        let last = self.rebuilt_at.get(&group);
        high_watermark > Offset::ZERO
            && last.is_none_or(|&(offset, bytes)| high_watermark > offset || largest_bytes < bytes)
    }
}

fn short_of_space(compaction: &Compaction, state: &State) -> Vec<(RaftGroupId, Progress)> {
    let core = &compaction.core;
    let me = core.config.node_id;
    let is_full = core.has_full_disk(me);
    let progress = |group| {
        let (partition, set) = (core.partitions.by_group(group)?, state.replica_set(group)?);
        let (log, mine) = (partition.log(), set.kept_on(me)?);
        let is_behind = || {
            !core.is_in_sync(set, mine, core.live_leader(set))
                || compaction.shortage.failed_passes.lock().contains(&group)
        };
        let lacks_space = log.has_refused_compacted() || (is_full && is_behind());
        (lacks_space && !state.is_damaged(mine.replica_id))
            .then(|| (group, (log.high_watermark(), log.compacted_end())))
    };
    let groups = compaction.compacted_groups();
    groups.into_iter().filter_map(progress).collect()
}

/// Selects the stuck replica whose rebuild frees the most space.
async fn choose(
    compaction: &Compaction,
    history: &History,
    stuck: &[RaftGroupId],
) -> Option<(Arc<Partition>, Sizes)> {
    let core = &compaction.core;
    // Without any free space, the deletion could not be recorded.
    if !stuck.iter().any(|&group| is_dispensable(core, group)) || core.disk_use().free_bytes == 0 {
        return None;
    }
    let compared = compare_sizes(core).await;
    let spare_bytes =
        i128::from(core.disk_use().free_bytes) - i128::from(core.config.journal.disk_reserve_bytes);
    if !will_fit(&compared, stuck, spare_bytes) {
        return None;
    }
    let candidates = stuck.iter().filter_map(|&group| {
        let partition = core.partitions.by_group(group)?;
        let (log, sizes) = (partition.log(), *compared.get(&group)?);
        let is_useful = sizes.needs_rebuild(spare_bytes, log.has_refused_compacted())
            && !compaction.cleaner.is_cleaning(group)
            && history.allows_rebuild(group, log.high_watermark(), sizes.largest_bytes);
        (is_dispensable(core, group) && is_useful).then_some((partition, sizes))
    });
    candidates.max_by_key(|(_, sizes)| sizes.excess_bytes)
}

/// Whether `group` can do without the local replica. That must be a reported voter, because the controller would replace
/// any other replica without waiting for its removal.
fn is_dispensable(core: &Core, group: RaftGroupId) -> bool {
    core.metadata.state().replica_set(group).is_some_and(|set| {
        let mine = set.kept_on(core.config.node_id);
        set.moving.is_none()
            && mine.is_some_and(|mine| core.is_healthy_voter(set, mine))
            && is_majority(healthy_peers(core, set).len(), set.replicas.len())
    })
}

/// The other nodes that are in sync and have space. There are none unless another node leads.
fn healthy_peers(core: &Core, set: &ReplicaSet) -> Vec<NodeId> {
    let me = core.config.node_id;
    let leader = core.live_leader(set).filter(|&leader| leader != me);
    let in_sync = set
        .replicas
        .iter()
        .filter(|one| leader.is_some() && core.is_in_sync(set, one, leader));
    let nodes = in_sync.map(|one| one.node_id);
    nodes
        .filter(|&node| node != me && !core.has_full_disk(node))
        .collect()
}

/// The sizes of all partitions that this node follows, and whose peers report replicas without known damage.
async fn compare_sizes(core: &Core) -> BTreeMap<RaftGroupId, Sizes> {
    let ask = |node| async move { (node, inventory::ask(core, node).await.unwrap_or_default()) };
    let mut sizes = BTreeMap::new();
    for (node, stored) in join_all(core.peers().into_iter().map(ask)).await {
        for (group, bytes) in stored.replicas {
            sizes.insert((group, node), bytes);
        }
    }
    let state = core.metadata.state();
    let compare = |set: &ReplicaSet| {
        let (group, peers) = (set.raft_group, healthy_peers(core, set));
        let theirs = peers.iter().map(|&node| sizes.get(&(group, node)).copied());
        let own_bytes = core.partitions.by_group(group)?.log().size_bytes();
        Some((group, Sizes::compare(own_bytes, theirs)?))
    };
    state
        .hosted_by(core.config.node_id)
        .filter_map(compare)
        .collect()
}

/// Asks the controller to replace the replica, and returns whether the request was committed.
async fn report(core: &Core, partition: &Partition) -> bool {
    let (group, me) = (partition.group(), &core.process.registration);
    let command = Command::ReportDamaged {
        node_id: me.node_id,
        node_uuid: me.node_uuid,
        incarnation: me.incarnation,
        replicas: vec![(group, partition.raft().replica_id())],
    };
    let reported = core.controller.propose(&command, METADATA_TIMEOUT).await;
    match &reported {
        Ok(_) => {
            tracing::warn!(%group, "the replica lacks disk space and will be rebuilt from the compacted replicas");
        }
        Err(error) => tracing::info!(%group, %error, "could not request a rebuild; retrying"),
    }
    reported.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: RaftGroupId = RaftGroupId(7);
    const OTHER: RaftGroupId = RaftGroupId(8);

    fn sizes(own_bytes: u64) -> Sizes {
        Sizes::compare(own_bytes, [Some(100), Some(120)]).unwrap()
    }

    #[test]
    fn a_missing_peer_prevents_a_rebuild() {
        assert!(Sizes::compare(500, [Some(100), None]).is_none());
        assert!(Sizes::compare(500, []).is_none());
        let needed = |replicas| (0..replicas).find(|&peers| is_majority(peers, replicas));
        assert_eq!(
            [1, 2, 3, 4, 5].map(needed),
            [None, None, Some(2), Some(3), Some(3)]
        );
    }

    #[test]
    fn space_that_was_just_freed_prevents_a_rebuild() {
        let mut history = History::default();
        let check = |spare_bytes| history.confirms(sizes(500).needs_rebuild(spare_bytes, true));
        assert_eq!([0, 120, 119, 119].map(check), [false, false, false, true]);
    }

    #[test]
    fn a_rebuild_must_help_and_leave_room_for_the_other_replicas() {
        assert!(sizes(101).needs_rebuild(0, false) && sizes(100).needs_rebuild(0, true));
        assert!(!sizes(100).needs_rebuild(0, false));
        let beside = |bytes| BTreeMap::from([(GROUP, sizes(150)), (OTHER, sizes(bytes))]);
        assert!(will_fit(&beside(50), &[GROUP], 0));
        assert!(!will_fit(&beside(49), &[GROUP], 0));
        assert!(!will_fit(&beside(900), &[GROUP], -51));
        assert!(will_fit(&beside(900), &[GROUP, OTHER], -51));
    }

    #[test]
    fn an_idle_week_neither_grows_the_history_nor_repeats_a_rebuild() {
        let mut history = History::default();
        history.rebuilt_at.insert(GROUP, (Offset(5), 100));
        for minute in 0..7 * 24 * 60 {
            history.retain(|_| true);
            let stuck = history.stuck_among(vec![(GROUP, (Offset(5), None))]);
            assert_eq!(stuck.contains(&GROUP), minute >= STUCK_CHECKS);
            assert!(!history.allows_rebuild(GROUP, Offset(5), 100));
        }
        assert_eq!((history.waiting.len(), history.rebuilt_at.len()), (1, 1));
    }

    #[test]
    fn the_history_holds_only_existing_partitions() {
        let mut history = History::default();
        for group in (0..10).map(RaftGroupId) {
            history.rebuilt_at.insert(group, (Offset(5), 100));
            history.retain(|existing| existing == group);
            history.stuck_among(vec![(group, (Offset(5), None))]);
            assert!(history.waiting.keys().eq([&group]));
            assert!(history.rebuilt_at.keys().eq([&group]));
        }
    }

    #[test]
    fn progress_or_free_space_restarts_the_wait() {
        let mut history = History::default();
        let mut count = |offset| {
            history
                .stuck_among(vec![(GROUP, (Offset(offset), None))])
                .len()
        };
        assert_eq!([1, 1, 1, 2, 2, 2, 2].map(&mut count), [0, 0, 0, 0, 0, 0, 1]);
        assert!(history.stuck_among(Vec::new()).is_empty());
        assert!(history.waiting.is_empty());
    }

    #[test]
    fn a_rebuild_that_did_not_help_is_not_repeated() {
        let mut history = History::default();
        assert!(!history.allows_rebuild(GROUP, Offset::ZERO, 100));
        assert!(history.allows_rebuild(GROUP, Offset(5), 100));
        history.rebuilt_at.insert(GROUP, (Offset(5), 100));
        assert!(!history.allows_rebuild(GROUP, Offset(5), 100));
        assert!(history.allows_rebuild(GROUP, Offset(6), 100));
        assert!(history.allows_rebuild(GROUP, Offset(5), 99));
    }
}
