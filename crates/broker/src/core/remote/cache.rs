//! Keeps the footers and blocks that consumers are reading, and decides which of them make room for others.
//!
//! Invariants:
//! - Loaded content holds its share of the memory budget until it is removed.
//! - Content that a consumer has asked for stays for [`PROTECTED_FOR`], so that concurrent consumers cannot evict each
//!   other's blocks before any of them is read.
//! - A reader needs only the last part that it has asked for. The footers that led to it can be evicted, so that they
//!   cannot take all memory while their blocks wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_model::{Offset, RaftGroupId};
use floe_remote::{Footer, Manifest, RemoteObject};
use tokio::sync::{OwnedSemaphorePermit, watch};

const PROTECTED_FOR: Duration = Duration::from_secs(2);
/// The protection of content that has been read. A slow consumer downloads its block again instead of making others wait.
const SERVED_PROTECTED_FOR: Duration = Duration::from_millis(250);
/// Content is removed, and a load is given up, if nobody has asked for it for this long.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// A part of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Footer,
    Block(usize),
}

/// Identifies a cached part. The parts of one partition are adjacent in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) group: RaftGroupId,
    pub(super) object: RemoteObject,
    pub(super) part: Part,
}

impl Key {
    /// The lowest key of a partition.
    fn first_of(group: RaftGroupId) -> Self {
        Self {
            group,
            object: RemoteObject::default(),
            part: Part::Footer,
        }
    }
}

/// A decoded footer. Its manifest is kept apart, because blocks hold on to the rest.
#[derive(Clone)]
pub(super) struct LoadedFooter {
    pub(super) footer: Arc<Footer>,
    pub(super) manifest: Arc<Manifest>,
}

/// An object of which a part is in the cache.
pub(super) struct CachedObject {
    pub(super) object: RemoteObject,
    /// Its footer, if one of those parts is a block.
    pub(super) footer: Option<Arc<Footer>>,
}

#[derive(Clone)]
pub(super) enum Content {
    Footer(LoadedFooter),
    Block(Bytes),
}

/// How much a part is wanted. The least wanted one is evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// A consumer has read it to its end.
    Consumed,
    /// A consumer will probably need it.
    Ahead,
    /// A consumer is reading it.
    Needed,
}

/// A load from the bucket that is in progress. It continues for as long as this exists.
pub(crate) struct Load(watch::Receiver<()>);

impl Load {
    /// Resolves when the load has ended, or has begun to count as failed.
    pub(crate) async fn ended(mut self) {
        // The channel closes when the load ends.
        drop(self.0.changed().await);
    }
}

/// Why something cannot be read from memory yet.
pub(crate) struct NotLoaded {
    pub(crate) load: Option<Load>,
    /// Whether a consumer should be told of an error instead of waiting further.
    pub(crate) has_failed: bool,
}

impl NotLoaded {
    pub(super) fn failed() -> Self {
        Self {
            load: None,
            has_failed: true,
        }
    }

    /// There is no room for another load now.
    pub(super) fn later() -> Self {
        Self {
            load: None,
            has_failed: false,
        }
    }
}

enum State {
    Loading {
        waiters: watch::Sender<()>,
        has_failed: bool,
    },
    Loaded {
        content: Content,
        _memory: OwnedSemaphorePermit,
    },
}

struct Entry {
    state: State,
    urgency: Urgency,
    used_at: Duration,
    protected_for: Duration,
    /// The footer of a block's object.
    footer: Option<Arc<Footer>>,
    /// Whether only an earlier replica has asked for it. A restored topic can have other objects at the same offsets.
    is_inherited: bool,
}

impl Entry {
    fn has_failed(&self) -> bool {
        match self.state {
            State::Loading { has_failed, .. } => has_failed,
            State::Loaded { .. } => false,
        }
    }

    fn is_unused(&self, now: Duration) -> bool {
        let has_waiters =
            matches!(&self.state, State::Loading { waiters, .. } if waiters.receiver_count() > 0);
        !has_waiters && now >= self.used_at + UNUSED_MAX
    }
}

/// The parts that are in memory or are being loaded. Only a load's task removes its entry before it has ended.
#[derive(Default)]
pub(super) struct Cache {
    entries: BTreeMap<Key, Entry>,
}

impl Cache {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The object that contains `offset`, if any part of it is here.
    pub(super) fn object_at(&self, group: RaftGroupId, offset: Offset) -> Option<CachedObject> {
        let entries = self.entries.range(Key::first_of(group)..);
        let of_group = entries.take_while(|(key, _)| key.group == group);

        // The manifest may no longer list an object that cannot be loaded.
        let containing = of_group.filter(|(key, entry)| {
            let offsets = key.object.base_offset..key.object.next_offset;
            offsets.contains(&offset) && !entry.is_inherited && !entry.has_failed()
        });

        let (key, entry) = containing.max_by_key(|(_, entry)| entry.footer.is_some())?;
        Some(CachedObject {
            object: key.object,
            footer: entry.footer.clone(),
        })
    }

    /// Returns `None` if the part is neither in memory nor being loaded.
    pub(super) fn get(
        &mut self,
        key: &Key,
        urgency: Urgency,
        now: Duration,
    ) -> Option<Result<Content, NotLoaded>> {
        let entry = self.entries.get_mut(key)?;
        entry.urgency = entry.urgency.max(urgency);
        entry.used_at = now;
        entry.is_inherited = false;

        Some(match &entry.state {
            State::Loaded { content, .. } => {
                if urgency == Urgency::Needed {
                    entry.protected_for = SERVED_PROTECTED_FOR;
                }
                Ok(content.clone())
            }
            State::Loading {
                waiters,
                has_failed,
            } => Err(NotLoaded {
                load: Some(Load(waiters.subscribe())),
                has_failed: *has_failed,
            }),
        })
    }

    /// Registers a load, so that further readers wait for it instead of starting their own.
    pub(super) fn begin(
        &mut self,
        key: Key,
        footer: Option<Arc<Footer>>,
        urgency: Urgency,
        now: Duration,
    ) -> Load {
        let (waiters, load) = watch::channel(());
        let entry = Entry {
            state: State::Loading {
                waiters,
                has_failed: false,
            },
            urgency,
            used_at: now,
            protected_for: PROTECTED_FOR,
            is_inherited: false,
            footer,
        };

        self.entries.insert(key, entry);
        Load(load)
    }

    /// Stores loaded content. This closes the load's channel, which wakes its readers.
    pub(super) fn finish(
        &mut self,
        key: &Key,
        content: Content,
        memory: OwnedSemaphorePermit,
        now: Duration,
    ) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.state = State::Loaded {
                content,
                _memory: memory,
            };
            entry.used_at = now;
        }
    }

    /// Makes the readers of a load report an error. The load itself continues.
    pub(super) fn mark_failed(&mut self, key: &Key) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };

        if let State::Loading {
            waiters,
            has_failed,
        } = &mut entry.state
            && !*has_failed
        {
            *has_failed = true;
            waiters.send_replace(());
        }
    }

    /// Removes a load that nobody needs any longer, and returns whether it did.
    pub(super) fn give_up_if_unused(&mut self, key: &Key, now: Duration) -> bool {
        let is_unused = self
            .entries
            .get(key)
            .is_none_or(|entry| entry.urgency < Urgency::Needed || entry.is_unused(now));

        if is_unused {
            self.entries.remove(key);
        }
        is_unused
    }

    pub(super) fn note_opened(&mut self, group: RaftGroupId) {
        let entries = self.entries.range_mut(Key::first_of(group)..);
        for (_, entry) in entries.take_while(|(key, _)| key.group == group) {
            entry.is_inherited = true;
        }
    }

    pub(super) fn release(&mut self, key: &Key) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.urgency = Urgency::Consumed;
        }
    }

    /// Removes the least wanted content that a load of this urgency may displace, and returns whether there was any.
    pub(super) fn evict_for(&mut self, urgency: Urgency, now: Duration) -> bool {
        let may_evict = |entry: &Entry| {
            let is_idle = urgency == Urgency::Needed && now >= entry.used_at + entry.protected_for;
            matches!(entry.state, State::Loaded { .. }) && (entry.urgency < urgency || is_idle)
        };

        let candidates = self.entries.iter().filter(|(_, entry)| may_evict(entry));
        let victim = candidates.min_by_key(|(_, entry)| (entry.urgency, entry.used_at));
        let Some((&key, _)) = victim else {
            return false;
        };

        self.entries.remove(&key);
        true
    }

    pub(super) fn remove_unused(&mut self, now: Duration) {
        self.entries.retain(|_, entry| {
            matches!(entry.state, State::Loading { .. }) || !entry.is_unused(now)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::byte_budget::ByteBudget;

    #[test]
    fn consumed_blocks_go_first_and_needed_ones_only_when_they_are_idle() {
        let (mut cache, budget, at) = (
            Cache::default(),
            ByteBudget::new(1 << 20),
            Duration::from_secs,
        );
        let key = |number| Key {
            part: Part::Block(number),
            ..Key::first_of(RaftGroupId(1))
        };
        for (number, urgency) in [Urgency::Needed, Urgency::Ahead, Urgency::Needed]
            .into_iter()
            .enumerate()
        {
            cache.begin(key(number), None, urgency, at(0));
            let memory = budget.take(64 << number).unwrap();
            cache.finish(&key(number), Content::Block(Bytes::new()), memory, at(0));
        }
        cache.release(&key(2));
        let mut freed_by = |urgency, now_s| {
            let before_bytes = budget.bytes_in_use();
            cache.evict_for(urgency, at(now_s));
            before_bytes - budget.bytes_in_use()
        };
        assert_eq!(
            [freed_by(Urgency::Ahead, 0), freed_by(Urgency::Ahead, 9)],
            [256, 0]
        );
        assert_eq!(
            [0, 1, 2].map(|now_s| freed_by(Urgency::Needed, now_s)),
            [128, 0, 64]
        );
        cache.begin(key(0), None, Urgency::Needed, at(9));
        let memory = budget.take(64).unwrap();
        cache.finish(&key(0), Content::Block(Bytes::new()), memory, at(9));
        assert!(cache.get(&key(0), Urgency::Needed, at(9)).is_some());
        assert!(cache.evict_for(Urgency::Needed, at(10)), "it has been read");
    }

    #[test]
    fn a_load_continues_while_a_fetch_waits_for_it() {
        let mut cache = Cache::default();
        let key = Key::first_of(RaftGroupId(1));
        let load = cache.begin(key, None, Urgency::Needed, Duration::ZERO);
        assert!(!cache.give_up_if_unused(&key, UNUSED_MAX * 5));
        drop(load);
        assert!(!cache.give_up_if_unused(&key, UNUSED_MAX / 2));
        assert!(cache.give_up_if_unused(&key, UNUSED_MAX));
        assert_eq!(cache.len(), 0);
    }
}
