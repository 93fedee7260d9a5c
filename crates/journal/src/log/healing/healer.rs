//! The task that heals a node's suspect files, one group at a time, and retries with growing pauses.
//!
//! Invariant: the start of a log moves only while its replica is certain to be closed. A running replica is asked to
//! purge the log itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_model::NodeId;
use futures::future::BoxFuture;

use crate::log::core::RaftGroupCore;
use crate::log::healing::protocol::{Peers, Reply, Want};
use crate::log::healing::suspects::GroupFile;
use crate::metrics::Counters;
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
    /// The nodes to ask. One that does not reply is removed for the rest of the attempt.
    pub(crate) holders: Vec<NodeId>,
    /// The peers that have purged what the current file lacks.
    pub(crate) ahead: BTreeSet<NodeId>,
    pub(crate) is_closed: bool,
    /// Whether the replica had a repair mark when the node started.
    pub(crate) is_repaired: bool,
    /// Whether all holders are known and have replied so far.
    pub(crate) has_heard_all: bool,
}

impl Journal {
    /// Heals the files in which reads, the restart or the scrub have found damage. Runs until it is dropped.
    pub fn heal<'a>(&'a self, peers: &'a dyn Peers) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (node, mut retries) = (self.node(), BTreeMap::new());
            let journal = self.clone();
            let Ok(repaired) = node.spawn.blocking(move || journal.repair_marks()).await else {
                return;
            };
            // The restart, or an earlier call, may have left suspect files.
            let logs = self.groups().into_iter().filter_map(|id| self.group(id));
            for log in logs.filter(|log| !log.core().lock().suspects.files.is_empty()) {
                node.healing.report(log.id());
            }
            loop {
                let reported = std::mem::take(&mut *node.healing.reported.lock());
                let now = node.clock.now();
                retries.extend(reported.into_iter().map(|id| (id, (now, PAUSE_MIN))));
                let next = retries.iter().map(|(id, (due, pause))| (*due, *id, *pause));
                let Some((due, id, mut pause)) = next.min() else {
                    node.healing.wake.notified().await;
                    continue;
                };
                if due > now {
                    let reported = node.healing.wake.notified();
                    if tokio::time::timeout(due - now, reported).await.is_ok() {
                        continue;
                    }
                }
                let group = self.group(id).map(|log| log.core().clone());
                let unreadable = match group.filter(|group| group.lock().check_writable().is_ok()) {
                    Some(group) => {
                        let refusals = || group.lock().suspects.unsettled.values().sum::<u32>();
                        let (before, is_repaired) = (refusals(), repaired.contains_key(&id));
                        let left = Box::pin(attempt(node, group.clone(), peers, is_repaired)).await;
                        if refusals() > before {
                            pause = pause.min(SETTLING_PAUSE_MAX);
                        }
                        left
                    }
                    None => None,
                };
                match unreadable {
                    Some(_) => {
                        retries.insert(id, (node.clock.now() + pause, PAUSE_MAX.min(2 * pause)))
                    }
                    None => retries.remove(&id),
                };
                match unreadable {
                    Some(count @ 1..) => node.healing.unreadable.lock().insert(id, count),
                    Some(0) | None => node.healing.unreadable.lock().remove(&id),
                };
            }
        })
    }
}

/// Tries to heal each suspect file once. Returns `None` if none remains, and otherwise how many of them are overdue.
async fn attempt(
    node: &Arc<Node>,
    group: Arc<RaftGroupCore>,
    peers: &dyn Peers,
    is_repaired: bool,
) -> Option<usize> {
    let holders = peers.holders(group.id);
    let is_alone = holders.as_ref().is_some_and(Vec::is_empty);
    let (files, is_closed) = {
        let suspects = &group.lock().suspects;
        let files: Vec<_> = suspects.files.keys().copied().collect();
        (files, suspects.keep_closed())
    };
    let mut healer = Healer {
        node,
        group: group.clone(),
        peers,
        has_heard_all: holders.is_some(),
        holders: holders.unwrap_or_default(),
        ahead: BTreeSet::new(),
        is_closed,
        is_repaired,
    };
    let mut has_progressed = false;
    for file in files {
        let outcome = healer.heal(file).await;
        // A local failure, such as a full disk, says nothing about what the peers have.
        if let Ok(outcome) = outcome {
            healer.count_refusal(file, outcome);
        }
        let outcome = outcome.unwrap_or_else(|error| {
            tracing::debug!(group = %group.id, file = file.name(), %error, "an attempt to heal a file failed");
            Outcome::Unhealed
        });
        has_progressed |= matches!(outcome, Outcome::Sound | Outcome::Healed);
        healer.note(file, outcome);
    }
    healer.save_due_state().await;
    let (is_hopeless, unreadable) = {
        let mut state = group.lock();
        let start = state
            .segments
            .list
            .first()
            .map(|one| one.first.next_index());
        let suspects = &mut state.suspects;
        suspects
            .holes
            .retain(|first, _| start.is_some_and(|start| start <= *first));
        suspects.is_held &= !is_closed && !suspects.files.is_empty();
        suspects.held_attempts += u32::from(is_closed && is_alone && !has_progressed);
        let failures = suspects.files.values().map(|file| file.failures);
        let unreadable = failures.filter(|count| *count >= FAILURES_REPORTED).count();
        let unreadable = (!suspects.files.is_empty()).then_some(unreadable);
        (suspects.held_attempts >= HELD_ATTEMPTS_MAX, unreadable)
    };
    if is_hopeless {
        group.set_damage(Damage::Unreadable);
    }
    unreadable
}

impl Healer<'_> {
    async fn heal(&mut self, file: GroupFile) -> Result<Outcome, CompactionError> {
        self.ahead.clear();
        let (outcome, needed) = match file {
            GroupFile::Manifest => return self.heal_manifest().await,
            GroupFile::Compacted(id) => return self.heal_compacted(id).await,
            GroupFile::Segment(first_index) => (self.heal_segment(first_index).await?, first_index),
            GroupFile::State(index) => (self.heal_state(index).await?, index),
        };
        if matches!(outcome, Outcome::Unhealed | Outcome::HasGaps) {
            for peer in std::mem::take(&mut self.ahead) {
                if self.adopt_snapshot(peer, needed).await? {
                    // The peers have not been asked yet for the gaps that follow the snapshot.
                    if let Some(refusals) = self.group.lock().suspects.unsettled.get_mut(&file) {
                        *refusals = 0;
                    }
                    break;
                }
            }
        }
        Ok(outcome)
    }

    /// Settles the gaps of `file` once the peers have been asked for them often enough.
    fn count_refusal(&self, file: GroupFile, outcome: Outcome) {
        let suspects = &mut self.group.lock().suspects;
        if let Some(refusals) = suspects.unsettled.get_mut(&file) {
            *refusals += u32::from(self.has_heard_all);
            if *refusals >= REFUSALS_FINAL && outcome == Outcome::HasGaps
                || *refusals >= FAILURES_REPORTED
            {
                suspects.unsettled.remove(&file);
            }
        }
    }

    fn note(&self, file: GroupFile, outcome: Outcome) {
        let (group, name) = (self.group.id, file.name());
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
        let asked = self.peers.ask(peer, self.group.id, want.encode(position));
        match asked.await.as_ref().map(Reply::decode) {
            Some(Reply::Part { data, is_last }) => return Some((data, is_last)),
            Some(Reply::Purged) => drop(self.ahead.insert(peer)),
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
