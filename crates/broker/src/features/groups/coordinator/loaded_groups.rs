//! The consumer groups that a coordinator holds in memory, indexed by deadline.
//!
//! A coordinator can hold thousands of groups, so a request, a timer or a new topic must not do work for each.
//!
//! Invariants:
//! - `deadlines` has exactly the next deadline of every group that has one.
//! - `size_bytes` and `pending_bytes` are the sums over all groups.
//! - A group receives the current topics before any other event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_group::{Action, Event, Membership, Topics, size};
use floe_model::{GroupName, Level, MembershipKind, TopicName};

struct Loaded {
    membership: Box<dyn Membership>,
    deadline_ms: Option<u64>,
    topics_version: u64,
    /// Whether the group was not stored when it was loaded. Once it is, the offsets partition accounts for it.
    is_new: bool,
    size_bytes: usize,
    /// The memory of the requests that were admitted since the group last had nothing to replicate.
    pending_bytes: usize,
}

#[derive(Default)]
pub(super) struct LoadedGroups {
    by_name: BTreeMap<GroupName, Loaded>,
    deadlines: BTreeSet<(u64, GroupName)>,
    /// The consumer groups that have members and whose partitions are assigned by the coordinator rather than by a
    /// client.
    assigning: BTreeSet<GroupName>,
    topics: Arc<Topics>,
    topics_version: u64,
    size_bytes: usize,
    pending_bytes: usize,
}

impl LoadedGroups {
    /// The estimated memory of all members, and of the groups that are not stored yet.
    pub(super) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The memory of the admitted requests whose effect may not be part of [`size_bytes`](Self::size_bytes) yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Accounts for the request that the group receives next.
    pub(super) fn add_pending(&mut self, name: &GroupName, bytes: usize) {
        if let Some(loaded) = self.by_name.get_mut(name) {
            loaded.pending_bytes += bytes;
            self.pending_bytes += bytes;
        }
    }

    pub(super) fn get(&self, name: &GroupName) -> Option<&dyn Membership> {
        Some(self.by_name.get(name)?.membership.as_ref())
    }

    pub(super) fn contains(&self, name: &GroupName) -> bool {
        self.by_name.contains_key(name)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&GroupName, &dyn Membership)> {
        let groups = self.by_name.iter();
        groups.map(|(name, loaded)| (name, loaded.membership.as_ref()))
    }

    /// Adds a group that was created with the current [`topics`](Self::topics).
    pub(super) fn insert(
        &mut self,
        name: &GroupName,
        membership: Box<dyn Membership>,
        is_new: bool,
    ) {
        self.remove(name);
        let loaded = Loaded {
            membership,
            deadline_ms: None,
            topics_version: self.topics_version,
            is_new,
            size_bytes: 0,
            pending_bytes: 0,
        };
        self.by_name.insert(name.clone(), loaded);
        self.measure(name);
        self.reindex(name);
    }

    pub(super) fn remove(&mut self, name: &GroupName) {
        let Some(removed) = self.by_name.remove(name) else {
            return;
        };
        self.size_bytes -= removed.size_bytes;
        self.pending_bytes -= removed.pending_bytes;
        if let Some(at_ms) = removed.deadline_ms {
            self.deadlines.remove(&(at_ms, name.clone()));
        }
        self.assigning.remove(name);
    }

    /// Passes an event to a group and returns its actions, or `None` if the group is not loaded.
    pub(super) fn on_event(
        &mut self,
        name: &GroupName,
        now_ms: u64,
        room_bytes: usize,
        level: Level,
        event: Event,
    ) -> Option<Vec<Action>> {
        let loaded = self.by_name.get_mut(name)?;
        loaded.membership.set_room(room_bytes);
        loaded.membership.set_level(level);
        // While the group is replicating, the pending bytes account for what its requests add.
        let is_counted = loaded.pending_bytes == 0 || !loaded.membership.replication().is_idle();
        let is_plain_request = matches!(event, Event::Request(..)) && is_counted;
        let mut actions = Vec::new();
        if std::mem::replace(&mut loaded.topics_version, self.topics_version) != self.topics_version
        {
            let changed = Event::TopicsChanged(Arc::clone(&self.topics));
            actions = loaded.membership.on_event(now_ms, changed);
        }
        actions.extend(loaded.membership.on_event(now_ms, event));
        // Heartbeats and commits are frequent, and change the size only if they lead to a proposal.
        if !is_plain_request || actions.iter().any(|one| matches!(one, Action::Propose(_))) {
            self.measure(name);
        }
        self.reindex(name);
        Some(actions)
    }

    fn measure(&mut self, name: &GroupName) {
        let Some(loaded) = self.by_name.get_mut(name) else {
            return;
        };
        let replication = loaded.membership.replication();
        if replication.is_idle() {
            self.pending_bytes -= std::mem::take(&mut loaded.pending_bytes);
        }
        let is_unstored = loaded.is_new && !replication.is_fenced();
        let size_bytes =
            loaded.membership.size_bytes() + usize::from(is_unstored) * size::of_group(name);
        self.size_bytes = self.size_bytes + size_bytes - loaded.size_bytes;
        loaded.size_bytes = size_bytes;
    }

    fn reindex(&mut self, name: &GroupName) {
        let Some(loaded) = self.by_name.get_mut(name) else {
            return;
        };
        let group = &loaded.membership;
        let next = group.next_deadline_ms();
        let before = std::mem::replace(&mut loaded.deadline_ms, next);
        if before != next {
            if let Some(at_ms) = before {
                self.deadlines.remove(&(at_ms, name.clone()));
            }
            self.deadlines
                .extend(next.map(|at_ms| (at_ms, name.clone())));
        }
        if group.member_count() == 0 || group.kind() == MembershipKind::Classic {
            self.assigning.remove(name);
        } else if !self.assigning.contains(name) {
            self.assigning.insert(name.clone());
        }
    }

    pub(super) fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|&(at_ms, _)| at_ms)
    }

    /// The groups whose deadline has come.
    pub(super) fn due(&self, now_ms: u64) -> Vec<GroupName> {
        let deadlines = self.deadlines.iter();
        let due = deadlines.take_while(|&&(at_ms, _)| at_ms <= now_ms);
        due.map(|(_, name)| name.clone()).collect()
    }

    pub(super) fn topics(&self) -> &Arc<Topics> {
        &self.topics
    }

    /// Replaces the list of topics. Returns the consumer groups that subscribe to a topic in `changed` and must
    /// therefore reassign their partitions now. Every other group receives the new list together with its next event.
    pub(super) fn set_topics(&mut self, topics: Topics, changed: &[TopicName]) -> Vec<GroupName> {
        self.topics = Arc::new(topics);
        self.topics_version += 1;
        let subscribes = |name: &&GroupName| {
            let is_affected = |group: &dyn Membership| {
                changed
                    .iter()
                    .any(|topic| group.is_subscribed(topic.as_str()))
            };
            self.get(name).is_some_and(is_affected)
        };
        self.assigning.iter().filter(subscribes).cloned().collect()
    }
}
