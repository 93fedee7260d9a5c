//! The task that heals a node's suspect files, one group at a time, and retries with growing pauses.
//!
//! Invariant: the start of a log moves only while its replica is certain to be closed. A running replica is asked to
//! purge the log itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_model::{Backoff, NodeId, RaftGroupId};
use futures::future::BoxFuture;

use crate::log::core::RaftGroupCore;
use crate::log::healing::patience::Patience;
use crate::log::healing::protocol::{Peers, Reply, Want};
use crate::log::healing::suspects::GroupFile;
use crate::metrics::Counters;
use crate::repair::RepairMark;
use crate::shared::Node;
use crate::{CompactionError, Damage, Journal};

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The longest pause while a repaired replica waits only for its peers to repeat their refusals.
const SETTLING_PAUSE_MAX: Duration = Duration::from_millis(800);
/// After this many failed attempts, which take about three seconds, a file is reported as unreadable.
const FAILURES_REPORTED: u32 = 6;
/// A peer may refuse entries only because it has just found damage next to them. After this many attempts, it is known
/// not to have them.
pub(super) const REFUSALS_FINAL: u32 = 4;
/// After this many attempts, a replica that cannot open and has no peers is marked as damaged.
const HELD_ATTEMPTS_MAX: u32 = 3;

/// The result of an attempt to heal one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The file was intact, or is no longer needed.
    Sound,
    Healed,
    /// The file is readable, but holds gaps that no peer could fill.
    HasGaps,
    Unhealed,
}

/// One attempt to heal the files of one group.
pub(crate) struct Healer<'a> {
    pub(crate) node: &'a Arc<Node>,
    pub(crate) group: Arc<RaftGroupCore>,
    pub(crate) peers: &'a dyn Peers,
    patience: &'a mut Patience,
    /// The nodes to ask. One that does not reply is removed for the rest of the attempt.
    pub(crate) holders: Vec<NodeId>,
    /// The peers that have purged what the current file lacks.
    pub(crate) ahead: BTreeSet<NodeId>,
    pub(crate) is_closed: bool,
    /// The repair mark that the replica had when the node started.
    pub(crate) repair_mark: Option<RepairMark>,
    /// Whether all holders are known and have replied so far.
    pub(crate) has_heard_all: bool,
}

/// When a group's files are healed next.
#[derive(Clone, Copy)]
struct Retry {
    due: Duration,
    backoff: Backoff,
}

/// What an attempt leaves to do for a group.
enum Remaining {
    Nothing,
    /// Some files are still suspect, and `unreadable` of them have failed often enough to be reported.
    Suspects {
        unreadable: usize,
    },
}

impl Journal {
    /// Heals the files in which reads, the restart or the scrub have found damage. Runs until it is dropped.
    pub fn heal<'a>(&'a self, peers: &'a dyn Peers) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let node = self.node();
            let journal = self.clone();
            let Ok(repaired) = node.spawn.blocking(move || journal.repair_marks()).await else {
                return;
            };

            // The restart, or an earlier call, may have left suspect files.
            let logs = self.groups().into_iter().filter_map(|id| self.group(id));
            for log in logs.filter(|log| !log.core().lock().suspects.is_empty()) {
                node.healing.report(log.id());
            }

            let mut retries = BTreeMap::new();
            let mut patience = Patience::default();
            loop {
                let (id, mut backoff) = next_due(node, &mut retries).await;
                let repair_mark = repaired.get(&id).copied();

                let healing = self.heal_group(id, peers, repair_mark, &mut backoff, &mut patience);
                let unreadable = match healing.await {
                    Remaining::Nothing => {
                        retries.remove(&id);
                        patience.forget(id);
                        0
                    }
                    Remaining::Suspects { unreadable } => {
                        let due = node.clock.now() + backoff.next_delay();
                        retries.insert(id, Retry { due, backoff });
                        unreadable
                    }
                };

                if unreadable > 0 {
                    node.healing.unreadable.lock().insert(id, unreadable);
                } else {
                    node.healing.unreadable.lock().remove(&id);
                }
            }
        })
    }

    /// Makes one attempt, unless the group is deleted or damaged. Keeps the `backoff` short while a replica
    /// collects the refusals of its peers.
    async fn heal_group(
        &self,
        id: RaftGroupId,
        peers: &dyn Peers,
        repair_mark: Option<RepairMark>,
        backoff: &mut Backoff,
        patience: &mut Patience,
    ) -> Remaining {
        let Some(group) = self.group(id).map(|log| log.core().clone()) else {
            return Remaining::Nothing;
        };
        if group.lock().check_writable().is_err() {
            return Remaining::Nothing;
        }

        let count_refusals = || {
            let suspects = &group.lock().suspects;
            let of_end = suspects.end.as_ref().map_or(0, |end| end.refusals);
            suspects.unsettled.values().sum::<u32>() + of_end
        };
        let refusals_before = count_refusals();
        let attempt = attempt(self.node(), group.clone(), peers, patience, repair_mark);
        let remaining = Box::pin(attempt).await;

        if count_refusals() > refusals_before {
            backoff.shorten_to(SETTLING_PAUSE_MAX);
        }
        remaining
    }
}

/// Waits until a group is due, and returns it with its backoff. A group with a new suspect file is due at once.
async fn next_due(
    node: &Node,
    retries: &mut BTreeMap<RaftGroupId, Retry>,
) -> (RaftGroupId, Backoff) {
    loop {
        let reported = std::mem::take(&mut *node.healing.reported.lock());
        let now = node.clock.now();
        for id in reported {
            let backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
            retries.insert(id, Retry { due: now, backoff });
        }

        let Some((&id, &retry)) = retries.iter().min_by_key(|(_, retry)| retry.due) else {
            node.healing.wake.notified().await;
            continue;
        };

        if retry.due > now {
            let new_report = node.healing.wake.notified();
            if tokio::time::timeout(retry.due - now, new_report)
                .await
                .is_ok()
            {
                continue;
            }
        }
        return (id, retry.backoff);
    }
}

/// Tries to heal each suspect file once.
async fn attempt(
    node: &Arc<Node>,
    group: Arc<RaftGroupCore>,
    peers: &dyn Peers,
    patience: &mut Patience,
    repair_mark: Option<RepairMark>,
) -> Remaining {
    let mut holders = peers.holders(group.id);
    if let Some(holders) = &mut holders {
        patience.order(holders);
    }
    let is_alone = holders.as_ref().is_some_and(Vec::is_empty);

    let files: Vec<GroupFile>;
    let is_closed;
    {
        let suspects = &group.lock().suspects;
        files = suspects.files.keys().copied().collect();
        is_closed = suspects.keep_closed();
    }

    let mut healer = Healer {
        node,
        group: group.clone(),
        peers,
        patience,
        has_heard_all: holders.is_some(),
        holders: holders.unwrap_or_default(),
        ahead: BTreeSet::new(),
        is_closed,
        repair_mark,
    };

    // The replica may open as soon as it has its end, so the files wait for the next attempt.
    if group.lock().suspects.end.is_some() {
        healer.heal_end().await;
        return healer.remaining_after_end();
    }

    let mut has_progressed = false;
    for file in files {
        let outcome = match healer.heal(file).await {
            Ok(outcome) => {
                healer.count_refusal(file, outcome);
                outcome
            }
            // A local failure, such as a full disk, says nothing about what the peers have.
            Err(error) => {
                tracing::debug!(group = %group.id, file = file.name(), %error, "an attempt to heal a file failed");
                Outcome::Unhealed
            }
        };

        has_progressed |= matches!(outcome, Outcome::Sound | Outcome::Healed);
        healer.record_outcome(file, outcome);
    }

    healer.save_due_state().await;
    healer.end_attempt(is_alone && !has_progressed)
}

impl Healer<'_> {
    /// What an attempt to heal the end of the log has left to do.
    fn remaining_after_end(&self) -> Remaining {
        let suspects = &self.group.lock().suspects;
        if suspects.is_empty() {
            return Remaining::Nothing;
        }

        let failures = suspects.end.as_ref().map_or(0, |end| end.failures);
        if failures == FAILURES_REPORTED {
            tracing::error!(group = %self.group.id, "the end of a log is unreadable; waiting for the other replicas");
        }
        let unreadable = usize::from(failures >= FAILURES_REPORTED);
        Remaining::Suspects { unreadable }
    }

    /// Lets a closed replica try to open again, or marks it as damaged after too many futile attempts. An attempt
    /// `was_futile` if it healed nothing and there is no peer to wait for.
    fn end_attempt(&self, was_futile: bool) -> Remaining {
        let mut state = self.group.lock();
        let oldest_segment = state
            .segments
            .list
            .first()
            .map(|segment| segment.first.next_index());
        let suspects = &mut state.suspects;

        // Forget the holes of purged segments.
        suspects
            .holes
            .retain(|segment, _| oldest_segment.is_some_and(|oldest| oldest <= *segment));

        if self.is_closed || suspects.files.is_empty() {
            suspects.is_held = false;
        }
        if self.is_closed && was_futile {
            suspects.held_attempts += 1;
        }
        let is_hopeless = suspects.held_attempts >= HELD_ATTEMPTS_MAX;

        let remaining = if suspects.files.is_empty() {
            Remaining::Nothing
        } else {
            let files = suspects.files.values();
            let unreadable = files
                .filter(|file| file.failures >= FAILURES_REPORTED)
                .count();
            Remaining::Suspects { unreadable }
        };
        drop(state);

        if is_hopeless {
            self.group.set_damage(Damage::Unreadable);
        }
        remaining
    }

    /// Heals one file. If the peers have purged what it lacks, this replica takes a snapshot from one of them.
    async fn heal(&mut self, file: GroupFile) -> Result<Outcome, CompactionError> {
        self.ahead.clear();

        let (outcome, file_index) = match file {
            GroupFile::Manifest => return self.heal_manifest().await,
            GroupFile::Compacted(id) => return self.heal_compacted(id).await,
            GroupFile::Segment(first_index) => (self.heal_segment(first_index).await?, first_index),
            GroupFile::State(index) => (self.heal_state(index).await?, index),
        };
        if matches!(outcome, Outcome::Sound | Outcome::Healed) {
            return Ok(outcome);
        }

        for peer in std::mem::take(&mut self.ahead) {
            if self.adopt_snapshot(peer, file_index).await? {
                // The peers have not been asked yet for the gaps that follow the snapshot.
                if let Some(refusals) = self.group.lock().suspects.unsettled.get_mut(&file) {
                    *refusals = 0;
                }
                break;
            }
        }
        Ok(outcome)
    }

    /// Settles the gaps of `file` once the peers have been asked for them often enough.
    fn count_refusal(&self, file: GroupFile, outcome: Outcome) {
        let suspects = &mut self.group.lock().suspects;
        let Some(refusals) = suspects.unsettled.get_mut(&file) else {
            return;
        };
        if self.has_heard_all {
            *refusals += 1;
        }

        let are_gaps_final = outcome == Outcome::HasGaps && *refusals >= REFUSALS_FINAL;
        if are_gaps_final || *refusals >= FAILURES_REPORTED {
            suspects.unsettled.remove(&file);
        }
    }

    /// Clears the suspicion of `file`, or counts the failure to heal it.
    fn record_outcome(&self, file: GroupFile, outcome: Outcome) {
        let group = self.group.id;
        let name = file.name();

        let suspects = &mut self.group.lock().suspects;
        match (outcome, suspects.files.get_mut(&file)) {
            (Outcome::Sound, _) => suspects.remove(file),
            (Outcome::Healed, _) => {
                tracing::warn!(%group, file = name, "healed a damaged file");
                Counters::add(&self.node.healing.healed_files, 1);
                suspects.remove(file);
            }
            (Outcome::HasGaps, Some(suspect)) => {
                suspect.failures = 0;
                suspects.essential.remove(&file);
            }
            (Outcome::Unhealed, Some(suspect)) => {
                suspect.failures = suspect.failures.saturating_add(1);
                if suspect.failures == FAILURES_REPORTED {
                    tracing::error!(%group, file = name, "a file is damaged and could not be healed from the other replicas; retrying");
                }
            }
            (Outcome::HasGaps | Outcome::Unhealed, None) => {}
        }
    }

    /// Fetches the part of an object that starts at `position`, and returns it with whether it is the last.
    pub(crate) async fn fetch_part(
        &mut self,
        peer: NodeId,
        want: Want,
        position: u64,
    ) -> Option<(Bytes, bool)> {
        if !self.holders.contains(&peer) {
            return None;
        }

        let group = self.group.id;
        let asked = self.peers.ask(peer, group, want.encode(position));
        let reply = tokio::time::timeout(self.patience.timeout(group), asked).await;
        if reply.is_err() {
            self.patience.note_late(group, peer);
        }

        match reply.ok().flatten().as_ref().map(Reply::decode) {
            Some(Reply::Part { data, is_last }) => return Some((data, is_last)),
            Some(Reply::Purged) => {
                self.ahead.insert(peer);
            }
            Some(Reply::Lacking) => {}
            None => {
                self.holders.retain(|holder| *holder != peer);
                self.has_heard_all = false;
            }
        }
        None
    }

    /// Fetches a whole object, which the caller must verify.
    pub(crate) async fn fetch(&mut self, peer: NodeId, want: Want) -> Option<Bytes> {
        let mut object = Vec::new();
        loop {
            let (data, is_last) = self.fetch_part(peer, want, object.len() as u64).await?;
            object.extend_from_slice(&data);
            if is_last {
                return Some(object.into());
            }
        }
    }
}
