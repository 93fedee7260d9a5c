//! The state of a watch: what to ask each partition next, and which changes a response means. It does no I/O.
//!
//! A *pass* is the sequence of pages that answers one question to a partition. The first pass reads the current
//! state. Each later pass reads the changes since the offset at which the previous pass began.
//!
//! Invariants:
//! - A partition's position advances only after all changes of the pass have been queued.
//! - No deletion is lost. If a node no longer knows the changes since the position, a watch of named keys compares
//!   the current state with what it has reported, and a watch of a prefix starts again.
//! - Each partition is followed on its own. The resolver decides between the records that a key has in several of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use floe_model::Offset;
use floe_rpc::{KeySelection, LatestPage, LatestRecord, Payload};

use crate::partition_for_key;

/// The maximum number of keys per partition for which a repeated delivery is suppressed.
const DELIVERED_MAX: usize = 64 << 10;

/// What the watch does next, in order.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Report this record of this partition.
    Record(u32, LatestRecord),
    /// Report that the key has no value in this partition.
    Deleted(u32, Bytes),
    /// Report the key again if it is also in another partition than this one.
    Recheck(u32, Bytes),
    /// Report a restart, and forget all positions.
    Restart,
    /// All changes of this partition below this offset have been reported.
    Advance(u32, Offset),
}

impl Step {
    /// The partition and the key of a change.
    pub(super) fn change(&self) -> Option<(u32, &Bytes)> {
        match self {
            Self::Record(partition, record) => Some((*partition, &record.key.0)),
            Self::Deleted(partition, key) | Self::Recheck(partition, key) => {
                Some((*partition, key))
            }
            Self::Restart | Self::Advance(..) => None,
        }
    }
}

/// The next request to one partition.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Question {
    pub(super) selection: KeySelection,
    pub(super) from: Option<Offset>,
    pub(super) after: Option<Payload>,
}

#[derive(Default)]
struct PartitionState {
    /// `None` while the current state is being read.
    from: Option<Offset>,
    after: Option<Payload>,
    /// Where the next pass will begin. It is set by the first page of a pass.
    next_from: Option<Offset>,
    /// Records that were reported although they lie at or after `next_from`, so that the next pass returns them again.
    delivered: BTreeMap<Bytes, Offset>,
    /// Set while the state of named keys is read again. The records below this offset were reported earlier.
    reported_before: Option<Offset>,
    /// The named keys that this pass has returned.
    returned: BTreeSet<Bytes>,
}

struct NamedKey {
    default_partition: u32,
    /// The partitions that have returned the key, and whether it has a value there.
    is_live_in: BTreeMap<u32, bool>,
}

pub(super) struct Tracker {
    /// `None` if named keys are watched.
    prefix: Option<Payload>,
    /// The named keys.
    keys: BTreeMap<Bytes, NamedKey>,
    has_default_partitioner: bool,
    partitions: Vec<PartitionState>,
    /// The partitions that must finish a pass before a resumed watch knows which named keys are absent.
    unread: BTreeSet<u32>,
    pub(super) steps: VecDeque<Step>,
}

impl Tracker {
    pub(super) fn new(selection: KeySelection, count: u32, has_default_partitioner: bool) -> Self {
        let (prefix, keys) = match selection {
            KeySelection::Prefix(prefix) => (Some(prefix), Vec::new()),
            KeySelection::Keys(keys) => (None, keys),
        };
        let named = |key: Payload| {
            let state = NamedKey {
                default_partition: partition_for_key(&key, count),
                is_live_in: BTreeMap::new(),
            };
            (key.0, state)
        };
        Self {
            prefix,
            keys: keys.into_iter().map(named).collect(),
            has_default_partitioner,
            partitions: (0..count).map(|_| PartitionState::default()).collect(),
            unread: BTreeSet::new(),
            steps: VecDeque::new(),
        }
    }

    /// Continues an earlier watch that had reached these offsets. Call it before the first question.
    pub(super) fn resume(&mut self, offsets: &BTreeMap<u32, Offset>) {
        let all = 0..self.partitions.len() as u32;
        if self.prefix.is_none() {
            self.unread = all.filter(|&one| self.question(one).is_some()).collect();
        } else if !offsets.keys().copied().eq(all) {
            return self.steps.push_back(Step::Restart);
        }
        for (partition, state) in (0..).zip(&mut self.partitions) {
            let offset = offsets.get(&partition).copied().unwrap_or_default();
            match self.prefix {
                Some(_) => state.from = Some(offset),
                None => state.reported_before = Some(offset),
            }
        }
    }

    /// The next request to a partition, or `None` if none of the keys can be there.
    pub(super) fn question(&self, partition: u32) -> Option<Question> {
        let state = &self.partitions[partition as usize];
        let may_be_here = |named: &NamedKey| {
            !self.has_default_partitioner || named.default_partition == partition
        };
        let selection = match &self.prefix {
            Some(prefix) => KeySelection::Prefix(prefix.clone()),
            None => {
                let keys = self.keys.iter().filter(|(_, named)| may_be_here(named));
                let keys: Vec<_> = keys.map(|(key, _)| Payload(key.clone())).collect();
                if keys.is_empty() && !self.unread.contains(&partition) {
                    return None;
                }
                KeySelection::Keys(keys)
            }
        };
        Some(Question {
            selection,
            from: state.from,
            after: state.after.clone(),
        })
    }

    /// Whether the partition has responded, so that each of its later changes will become a step.
    pub(super) fn is_following(&self, partition: u32) -> bool {
        let state = &self.partitions[partition as usize];
        state.from.or(state.next_from).is_some()
    }

    /// Returns a test for the keys that are known to have records in at most one partition.
    pub(super) fn unique_keys(&self) -> impl Fn(&Bytes) -> bool {
        let is_all_read = self.partitions.iter().all(|state| state.from.is_some());
        move |key| {
            is_all_read
                && self
                    .keys
                    .get(key)
                    .is_some_and(|named| named.is_live_in.len() <= 1)
        }
    }

    /// Forgets what was read from a partition, because it may have lost any record since and used the offset again.
    /// Returns true if the watch starts again, like [`Tracker::accept`].
    pub(super) fn forget(&mut self, partition: u32) -> bool {
        let state = &mut self.partitions[partition as usize];
        if state
            .from
            .or(state.next_from)
            .or(state.reported_before)
            .is_none()
        {
            return false;
        }
        (state.from, state.delivered, state.returned) =
            (Some(Offset::ZERO), BTreeMap::new(), BTreeSet::new());
        let expired = LatestPage {
            is_expired: true,
            ..LatestPage::default()
        };
        self.accept(partition, expired)
    }

    /// Makes a watch of a prefix start again.
    pub(super) fn restart(&mut self) {
        self.partitions.fill_with(PartitionState::default);
        self.steps.clear();
        self.steps.push_back(Step::Restart);
    }

    /// Processes the response to a partition's question. Returns true if the watch starts again, in which case the
    /// responses to all earlier questions must be ignored.
    pub(super) fn accept(&mut self, partition: u32, page: LatestPage) -> bool {
        let state = &mut self.partitions[partition as usize];
        if page.is_expired && self.prefix.is_some() {
            self.restart();
            return true;
        }
        if page.is_expired {
            state.reported_before = state.from.take();
            (state.after, state.next_from) = (None, None);
            return false;
        }
        if state.reported_before > Some(page.next_offset) {
            // The log is shorter than it was, so the records that were reported are gone.
            state.reported_before = Some(Offset::ZERO);
            state.delivered.clear();
        }
        let next_from = *state.next_from.get_or_insert(page.next_offset);
        state.after = page.resume_after;
        let is_last_page = state.after.is_none();
        for record in page.records {
            self.accept_record(partition, record, next_from);
        }
        if is_last_page {
            self.finish_pass(partition, next_from);
        }
        false
    }

    fn accept_record(&mut self, partition: u32, record: LatestRecord, next_from: Offset) {
        let state = &mut self.partitions[partition as usize];
        let (key, is_live) = (&record.key.0, record.value.is_some());
        if state.reported_before.is_some() {
            state.returned.insert(key.clone());
        }
        if state.delivered.get(key) >= Some(&record.offset) {
            return;
        }
        if record.offset >= next_from && state.delivered.len() < DELIVERED_MAX {
            let key = Bytes::copy_from_slice(key);
            state.delivered.insert(key, record.offset);
        }
        if let Some(named) = self.keys.get_mut(key) {
            named.is_live_in.insert(partition, is_live);
        }
        match state.from.or(state.reported_before) {
            Some(known) if record.offset < known => {}
            _ if is_live => self.steps.push_back(Step::Record(partition, record)),
            // The key was deleted before the watch began. A later tombstone can hide a value of another partition.
            None if record.offset < next_from => {}
            Some(_) | None => self.steps.push_back(Step::Deleted(partition, record.key.0)),
        }
    }

    fn finish_pass(&mut self, partition: u32, next_from: Offset) {
        let state = &mut self.partitions[partition as usize];
        (state.from, state.next_from) = (Some(next_from), None);
        state.delivered.retain(|_, offset| *offset >= next_from);
        let returned = std::mem::take(&mut state.returned);
        if state.reported_before.take().is_some() {
            let is_all_read = self.unread.remove(&partition) && self.unread.is_empty();
            for (key, named) in &mut self.keys {
                let was_here = named.is_live_in.get(&partition) == Some(&true);
                let is_nowhere = is_all_read && named.is_live_in.is_empty();
                if is_nowhere || (was_here && !returned.contains(key)) {
                    named
                        .is_live_in
                        .entry(partition)
                        .and_modify(|is_live| *is_live = false);
                    self.steps.push_back(Step::Deleted(partition, key.clone()));
                }
            }
        }
        self.steps.push_back(Step::Advance(partition, next_from));
    }
}

#[cfg(test)]
mod tests;
