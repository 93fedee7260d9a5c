//! The watched keys of one topic, their streams, and the groups in which they are watched.
//!
//! New keys form a new group, which absorbs the groups of a similar size, so a key is read again only a few times while
//! streams come and go. A cell keeps no record, so its size does not depend on what clients write.
//!
//! Invariants:
//! - A key belongs to one group at a time, and a new group starts with a linearizable read. A stream therefore never
//!   goes back to an older record.
//! - A new stream starts with the report of a group that was formed later. An older group may be outdated, because a
//!   watch reports neither retention nor, at once, a revoked permission.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use floe_client::{PartitionIndex, Table, Watch};
use tokio::sync::Notify;

use super::WHOLE_TOPIC;
use super::mailbox::{QueuedEvent, Slot};

#[derive(Default)]
pub(super) struct Cells {
    by_key: BTreeMap<Bytes, Cell>,
    /// The keys that wait for a new group.
    ungrouped: BTreeSet<Bytes>,
    /// The number of the newest group. Numbers start at 1.
    newest_group: u64,
    /// Each stream's slot for `unavailable` events.
    pub(super) streams: Vec<Slot>,
    /// The partitions that any group lacks, and their event unless there are none.
    unavailable: BTreeSet<PartitionIndex>,
    unavailable_event: Option<Arc<QueuedEvent>>,
    /// Ends the rest of the topic's task.
    pub(super) subscribed: Arc<Notify>,
    hasher: RandomState,
}

#[derive(Default)]
struct Cell {
    readers: Vec<Reader>,
    /// The number of the group that the key belongs to. An older group that still watches the key is ignored.
    group: u64,
    /// The number of the last group that has reported the key, and the hash of its event.
    reported_by: u64,
    event_hash: u64,
}

struct Reader {
    slot: Slot,
    /// Until the reader has had an event, the newest group at the time of its subscription.
    older_group: Option<u64>,
}

pub(super) struct Group {
    pub(super) number: u64,
    pub(super) keys: Vec<Bytes>,
    pub(super) watch: Watch,
}

impl Cell {
    /// Whether the key's group has reported it. Until then the key stays in that group, because a steady arrival of
    /// new streams could otherwise abandon every read before it ends.
    fn is_reported(&self) -> bool {
        self.reported_by == self.group
    }
}

impl Cells {
    pub(super) fn key_count(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn has_ungrouped(&self) -> bool {
        !self.ungrouped.is_empty()
    }

    pub(super) fn add_stream(&mut self, slot: Slot) {
        if let Some(event) = &self.unavailable_event {
            slot.put(event);
        }

        self.streams.push(slot);
        self.subscribed.notify_one();
    }

    pub(super) fn add_reader(&mut self, key: &Bytes, slot: Slot) {
        let reader = Reader {
            slot,
            older_group: Some(self.newest_group),
        };

        self.by_key
            .entry(key.clone())
            .or_default()
            .readers
            .push(reader);
        self.ungrouped.insert(key.clone());
    }

    pub(super) fn publish(&mut self, group: u64, key: &[u8], queued: &Arc<QueuedEvent>) {
        let Some(cell) = self.by_key.get_mut(key).filter(|cell| cell.group == group) else {
            return;
        };

        // A new group reports the records again that the earlier readers already have.
        let event_hash = self.hasher.hash_one(queued.event.as_bytes());
        let has_changed = event_hash != cell.event_hash;
        cell.event_hash = event_hash;
        cell.reported_by = group;

        for reader in &mut cell.readers {
            if reader
                .older_group
                .map_or(has_changed, |older| older < group)
            {
                reader.older_group = None;
                reader.slot.put(queued);
            }
        }
    }

    /// Tells the streams which partitions the groups lack. A partition is withdrawn only if `may_withdraw` is set and
    /// all groups have reported, because a new group needs time to notice an outage.
    pub(super) fn publish_unavailable(
        &mut self,
        groups: &[Group],
        may_withdraw: bool,
        event_of: impl FnOnce(&[PartitionIndex]) -> Arc<QueuedEvent>,
    ) {
        let mut lacked: BTreeSet<_> = groups
            .iter()
            .flat_map(|group| group.watch.unavailable_partitions())
            .collect();
        if lacked != self.unavailable
            && !(may_withdraw
                && !groups.is_empty()
                && groups.iter().all(|group| self.has_reported(group)))
        {
            lacked.extend(self.unavailable.iter().copied());
        }
        if lacked == self.unavailable {
            return;
        }

        let event = event_of(&Vec::from_iter(lacked.iter().copied()));
        for stream in &self.streams {
            stream.put(&event);
        }

        self.unavailable_event = (!lacked.is_empty()).then_some(event);
        self.unavailable = lacked;
    }

    /// Tells the streams that the whole topic is unavailable. Returns false if they already know.
    pub(super) fn publish_outage(&mut self, queued: Arc<QueuedEvent>) -> bool {
        let known = self.unavailable_event.as_ref();
        if known.is_some_and(|known| known.event == queued.event) {
            return false;
        }

        for stream in &self.streams {
            stream.put(&queued);
        }
        self.unavailable = BTreeSet::from([WHOLE_TOPIC]);
        self.unavailable_event = Some(queued);
        true
    }

    /// Makes all keys wait for a new group, after their watches have been dropped.
    pub(super) fn ungroup(&mut self) {
        for (key, cell) in &mut self.by_key {
            cell.group = cell.reported_by;
            self.ungrouped.insert(key.clone());
        }
    }

    /// Forgets closed streams and their keys, and dissolves the groups that have lost half of their keys.
    pub(super) fn prune(&mut self, groups: &mut Vec<Group>) {
        self.streams.retain(Slot::is_open);
        self.by_key.retain(|_, cell| {
            cell.readers.retain(|reader| reader.slot.is_open());
            !cell.readers.is_empty()
        });
        self.ungrouped.retain(|key| self.by_key.contains_key(key));

        groups.retain(|group| {
            if 2 * self.members(group).count() > group.keys.len() {
                return true;
            }

            for key in &group.keys {
                if let Some(cell) = self.by_key.get_mut(key)
                    && cell.group == group.number
                {
                    cell.group = cell.reported_by;
                    self.ungrouped.insert(key.clone());
                }
            }
            false
        });
    }

    /// Forms groups of the keys that wait for one and may move now.
    pub(super) fn regroup(
        &mut self,
        groups: &mut Vec<Group>,
        start_watch: impl Fn(&[Bytes]) -> Watch,
    ) {
        let waiting = std::mem::take(&mut self.ungrouped).into_iter();
        let (mut keys, later): (BTreeSet<_>, _) =
            waiting.partition(|key| self.by_key.get(key).is_some_and(Cell::is_reported));
        self.ungrouped = later;

        while let Some(similar) = groups
            .iter()
            .position(|group| self.can_absorb(keys.len(), group))
        {
            let similar = groups.swap_remove(similar);
            keys.extend(self.members(&similar).map(|(key, _)| key.clone()));
        }

        for keys in Vec::from_iter(keys).chunks(Table::KEYS_MAX) {
            self.newest_group += 1;
            for key in keys {
                if let Some(cell) = self.by_key.get_mut(key) {
                    cell.group = self.newest_group;
                }
            }

            groups.push(Group {
                number: self.newest_group,
                keys: keys.to_vec(),
                watch: start_watch(keys),
            });
        }
    }

    fn can_absorb(&self, new_count: usize, group: &Group) -> bool {
        let count = group.keys.len();
        if count > 2 * new_count || count + new_count > Table::KEYS_MAX {
            return false;
        }

        // During an outage, groups cannot report all their keys, and would otherwise accumulate.
        self.has_reported(group) || !group.watch.unavailable_partitions().is_empty()
    }

    /// The keys that still belong to `group`, with their cells.
    fn members<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = (&'a Bytes, &'a Cell)> {
        let cells = group
            .keys
            .iter()
            .filter_map(|key| self.by_key.get_key_value(key));
        cells.filter(|(_, cell)| cell.group == group.number)
    }

    fn has_reported(&self, group: &Group) -> bool {
        self.members(group).all(|(_, cell)| cell.is_reported())
    }
}
