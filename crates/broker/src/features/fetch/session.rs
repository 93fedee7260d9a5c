//! The partitions of one consumer, kept between its fetches so that a fetch reads only those that have changed.
//!
//! A partition is *quiet* if its last read succeeded and left nothing to return. Every other partition is *due*.
//!
//! Invariants:
//! - A partition that is not due has reported bounds, and a watch that began before they were read.
//! - A partition stops being due only when its result is put into a response, so a fetch can be cancelled at any point.
//! - A session holds neither replicas nor permissions. They are looked up again for each read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_access::Phase;
use floe_model::{LeaderEpoch, Offset};
use floe_rpc::PartitionKey;
use tokio::sync::watch;

use super::{FetchPart, Isolation, PartitionRead, Source};
use crate::config::memory::MemoryBound;
use crate::partition::Partition;
use crate::partition::news::{News, Watch};

/// The memory of one partition of a session.
pub const SESSION_PARTITION_BYTES: usize = 256;
/// How often a consumer with a rack has all its partitions read. This keeps their read leases wanted, and finds the
/// followers that have become able to serve them.
const RACK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The limit on the partitions in the sessions of one kind.
#[must_use]
pub fn session_partitions_max(memory: MemoryBound) -> usize {
    memory.fetch_session_bytes() / SESSION_PARTITION_BYTES
}

/// One partition of a request, in the terms of its protocol.
pub trait Wanted: Clone + PartialEq + Send + Sync {
    /// How requests identify the partition.
    type Name: Clone + Ord + Send + Sync;

    /// The partition.
    fn name(&self) -> &Self::Name;

    /// The size limit for its records.
    fn bytes_max(&self) -> u32;

    /// How many partitions it counts as. This exceeds 1 if it contains a long name.
    fn weight(&self) -> usize;
}

impl Wanted for FetchPart {
    type Name = PartitionKey;

    fn name(&self) -> &PartitionKey {
        &self.key
    }

    fn bytes_max(&self) -> u32 {
        self.bytes_max
    }

    fn weight(&self) -> usize {
        let owner = self.owner.as_ref();
        let name_bytes = owner.map_or(0, |owner| owner.group.as_str().len());
        1 + name_bytes / (SESSION_PARTITION_BYTES / 2)
    }
}

/// What the results of all partitions depend on. Fencing tokens are not among this, because they protect only records,
/// and a partition is admitted again before it returns any.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Conditions {
    /// This covers the names, settings and replicas of topics.
    pub(super) layout_version: u64,
    pub(super) access_version: u64,
    pub(super) access_phase: Option<Phase>,
    pub(super) isolation: Isolation,
    pub(super) source: Source,
}

/// What a successful read reports besides records.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Bounds {
    key: PartitionKey,
    leader_epoch: LeaderEpoch,
    log_start_offset: Offset,
    high_watermark: Offset,
    last_stable_offset: Offset,
}

impl Bounds {
    fn of(read: &PartitionRead) -> Option<Self> {
        if read.outcome.is_err() {
            return None;
        }

        Some(Self {
            key: read.key,
            leader_epoch: read.leader_epoch,
            log_start_offset: read.log_start_offset,
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
        })
    }

    fn without_records(self) -> PartitionRead {
        PartitionRead {
            key: self.key,
            log_start_offset: self.log_start_offset,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset,
            aborted: Vec::new(),
            leader_epoch: self.leader_epoch,
            outcome: Ok(Vec::new()),
        }
    }
}

struct Entry<W> {
    wanted: W,
    /// The position in the order in which partitions fill a response. It increases whenever the partition returns
    /// records, so that the next fetch reads the others first.
    turn: u64,
    watch: Option<Watch>,
    reported: Option<Bounds>,
}

/// The place of a partition in a session. Places are ordered as they fill a response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    turn: u64,
    slot: usize,
}

/// The result for a partition that a fetch has looked at.
pub(super) struct Examined<F> {
    pub(super) result: Result<PartitionRead, F>,
    pub(super) is_quiet: bool,
}

/// The results of one fetch, for [`FetchSession::respond`].
#[must_use]
pub struct SessionReads<F>(pub(super) BTreeMap<Place, Examined<F>>);

/// The partitions that a consumer fetches, and which of them must be read.
pub struct FetchSession<W: Wanted> {
    slots: Vec<Option<Entry<W>>>,
    free: Vec<usize>,
    by_name: BTreeMap<W::Name, usize>,
    /// The slots of a full request in its order, until the response.
    listed: Option<Vec<usize>>,
    /// The further slots of partitions that the full request names more than once, until the response.
    repeated: Vec<usize>,
    due: BTreeSet<usize>,
    last_turn: u64,
    weight: usize,
    conditions: Option<Conditions>,
    /// The deadline of the last fetch that checked all partitions for a consumer with a rack.
    rack_checked_until: Duration,
    pub(super) news: Arc<News>,
    pub(super) lease_changes: Option<watch::Receiver<()>>,
}

impl<W: Wanted> Default for FetchSession<W> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            by_name: BTreeMap::new(),
            listed: None,
            repeated: Vec::new(),
            due: BTreeSet::new(),
            last_turn: 0,
            weight: 0,
            conditions: None,
            rack_checked_until: Duration::ZERO,
            news: Arc::default(),
            lease_changes: None,
        }
    }
}

impl<W: Wanted> FetchSession<W> {
    /// The number of partitions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Whether there are no partitions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many partitions the session counts as.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// Applies a full request, whose response will list the same partitions in the same order.
    pub fn replace(&mut self, request: impl IntoIterator<Item = W>) {
        self.remove_repeated();
        let first_turn = self.last_turn + 1;

        let mut listed = Vec::with_capacity(self.len());
        for wanted in request {
            // Most clients repeat or rotate their order, which saves the search.
            let next = listed.last().map_or(0, |slot| slot + 1);
            let known = match self.entry(next) {
                Some(entry) if entry.wanted.name() == wanted.name() => Some(next),
                Some(_) | None => self.by_name.get(wanted.name()).copied(),
            };

            let slot = match known {
                Some(slot) => self.list_again(slot, wanted, first_turn),
                None => self.add(wanted),
            };
            listed.push(slot);
        }

        if listed.len() < self.len() {
            self.forget_before(first_turn);
        }
        self.listed = Some(listed);
    }

    /// Adds a partition, or changes its position.
    pub fn set(&mut self, wanted: W) {
        if let Some(&slot) = self.by_name.get(wanted.name()) {
            self.update(slot, wanted);
        } else {
            self.add(wanted);
        }
    }

    /// Removes a partition.
    pub fn forget(&mut self, name: &W::Name) {
        if let Some(slot) = self.by_name.remove(name) {
            self.vacate(slot);
        }
    }

    /// Makes the next fetch read all partitions, for example because another user sends it.
    pub fn invalidate(&mut self) {
        self.conditions = None;
    }

    /// The results of a fetch that has failed as a whole.
    pub fn refuse_all<F>(&self, fault: impl Fn() -> F) -> SessionReads<F> {
        let refused = || Examined {
            result: Err(fault()),
            is_quiet: false,
        };
        let places = self.all_places().into_iter();
        SessionReads(places.map(|place| (place, refused())).collect())
    }

    /// Calls `report` for each partition of a full request. After other requests, it omits the partitions that have no
    /// records, no error and no new bounds.
    pub fn respond<F>(
        &mut self,
        reads: SessionReads<F>,
        mut report: impl FnMut(&W, Result<PartitionRead, F>),
    ) {
        let SessionReads(reads) = reads;
        let listed = self.listed.take();
        let is_full = listed.is_some();
        let slots = listed.unwrap_or_else(|| reads.keys().map(|place| place.slot).collect());

        let mut reads = reads.into_iter().peekable();
        for slot in slots {
            let examined = reads.next_if(|(place, _)| place.slot == slot);
            let Some(entry) = &mut self.slots[slot] else {
                continue;
            };
            let Some((_, Examined { result, is_quiet })) = examined else {
                // The partition was quiet and has not been read, so its last bounds still hold.
                debug_assert!(entry.reported.is_some() && entry.watch.is_some());
                if let Some(bounds) = entry.reported {
                    report(&entry.wanted, Ok(bounds.without_records()));
                }
                continue;
            };

            let bounds = result.as_ref().ok().and_then(Bounds::of);
            let has_records = result.as_ref().is_ok_and(PartitionRead::has_records);
            if is_full || has_records || bounds.is_none() || bounds != entry.reported {
                report(&entry.wanted, result);
            }

            entry.reported = bounds;
            if has_records {
                self.last_turn += 1;
                entry.turn = self.last_turn;
            }
            if is_quiet {
                self.due.remove(&slot);
            } else {
                self.due.insert(slot);
            }
        }

        self.remove_repeated();
        self.release_memory();
    }

    /// Frees the room of removed partitions once they are the majority. A full request must have had its response.
    pub fn release_memory(&mut self) {
        if self.free.len() <= self.len() {
            return;
        }

        let old = std::mem::take(self);
        self.last_turn = old.last_turn;
        self.weight = old.weight;

        // The slots are renumbered, and a watch names its slot, so every partition must be watched and read again.
        for mut entry in old.slots.into_iter().flatten() {
            let slot = self.slots.len();
            entry.watch = None;
            self.by_name.insert(entry.wanted.name().clone(), slot);
            self.due.insert(slot);
            self.slots.push(Some(entry));
        }
    }

    pub(super) fn contains(&self, name: &W::Name) -> bool {
        self.by_name.contains_key(name)
    }

    /// Returns the partitions that a new fetch must read. `deadline` is the latest end of its wait.
    pub(super) fn begin(&mut self, conditions: Conditions, deadline: Duration) -> Vec<Place> {
        self.due.extend(self.news.take());

        let is_rack_check_due = conditions.source != Source::Leader
            && deadline.abs_diff(self.rack_checked_until) >= RACK_CHECK_INTERVAL;
        if is_rack_check_due || self.conditions != Some(conditions) {
            self.conditions = Some(conditions);
            self.rack_checked_until = deadline;
            self.due.extend(0..self.slots.len());
        }

        self.due.retain(|&slot| self.slots[slot].is_some());
        self.places(self.due.iter().copied())
    }

    /// Returns the partitions whose watches have fired.
    pub(super) fn take_news(&mut self) -> Vec<Place> {
        let slots = self.news.take();
        self.due.extend(&slots);
        self.places(slots.into_iter())
    }

    pub(super) fn all_places(&self) -> Vec<Place> {
        self.places(0..self.slots.len())
    }

    pub(super) fn wanted_at(&self, places: &[Place]) -> Vec<W> {
        let wanted = places.iter().filter_map(|&place| self.get(place));
        wanted.cloned().collect()
    }

    pub(super) fn get(&self, place: Place) -> Option<&W> {
        self.entry(place.slot).map(|entry| &entry.wanted)
    }

    /// Watches the replica that is about to be read for `place`.
    pub(super) fn watch(&mut self, place: Place, partition: &Partition) {
        if let Some(entry) = &mut self.slots[place.slot] {
            entry.watch = Some(partition.watch(&self.news, place.slot));
        }
    }

    fn entry(&self, slot: usize) -> Option<&Entry<W>> {
        self.slots.get(slot)?.as_ref()
    }

    fn places(&self, slots: impl Iterator<Item = usize>) -> Vec<Place> {
        let place = |slot| {
            let turn = self.entry(slot)?.turn;
            Some(Place { turn, slot })
        };

        let mut places: Vec<_> = slots.filter_map(place).collect();
        places.sort_unstable();
        places
    }

    /// Gives a known partition its turn in the full request that began at `first_turn`, and returns its slot.
    fn list_again(&mut self, slot: usize, wanted: W, first_turn: u64) -> usize {
        if let Some(entry) = &mut self.slots[slot]
            && entry.turn < first_turn
        {
            self.last_turn += 1;
            entry.turn = self.last_turn;
            self.update(slot, wanted);
            return slot;
        }

        // The request names this partition more than once.
        let further = self.occupy(wanted);
        self.repeated.push(further);
        further
    }

    /// Stores what the client now asks of a partition, which becomes due if that has changed.
    fn update(&mut self, slot: usize, wanted: W) {
        if let Some(entry) = &mut self.slots[slot]
            && entry.wanted != wanted
        {
            self.weight = self.weight - entry.wanted.weight() + wanted.weight();
            entry.wanted = wanted;
            self.due.insert(slot);
        }
    }

    fn add(&mut self, wanted: W) -> usize {
        let name = wanted.name().clone();
        let slot = self.occupy(wanted);
        self.by_name.insert(name, slot);
        slot
    }

    /// Puts a partition into a free slot, as due and as the last in the order of a response.
    fn occupy(&mut self, wanted: W) -> usize {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });

        self.weight += wanted.weight();
        self.last_turn += 1;
        self.slots[slot] = Some(Entry {
            wanted,
            turn: self.last_turn,
            watch: None,
            reported: None,
        });
        self.due.insert(slot);
        slot
    }

    fn vacate(&mut self, slot: usize) {
        if let Some(entry) = self.slots[slot].take() {
            self.weight -= entry.wanted.weight();
            self.free.push(slot);
        }
    }

    /// Removes the partitions that have not had a turn since `turn`, because a full request no longer lists them.
    fn forget_before(&mut self, turn: u64) {
        for slot in 0..self.slots.len() {
            if let Some(entry) = &self.slots[slot]
                && entry.turn < turn
            {
                self.by_name.remove(entry.wanted.name());
                self.vacate(slot);
            }
        }
    }

    fn remove_repeated(&mut self) {
        for slot in std::mem::take(&mut self.repeated) {
            self.vacate(slot);
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
