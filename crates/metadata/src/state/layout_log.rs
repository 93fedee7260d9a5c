//! An in-memory list of the topics and Raft groups that changed recently.
//!
//! The *layout* is the part of the metadata that consists of the Raft groups, their replicas and the topic settings.
//! The counter `State::layout_version` increases whenever the layout changes. Background tasks react to such changes,
//! for example by opening a new replica. To avoid scanning all topics after every change, each task keeps a
//! [`LayoutCursor`], which returns only the changes since the task last ran.
//!
//! Invariants:
//! - Each node keeps its own log. The log is not stored in snapshots, and does not affect the result of any command.
//! - A cursor reports every topic and Raft group that changed. It may also report some that did not change.
//! - The log has a size limit. If it has dropped an entry that a cursor has not read yet, the cursor returns
//!   [`LayoutChanges::Unknown`], and the task must scan the whole metadata.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{RaftGroupId, TopicId, TopicName};
use rpds::RedBlackTreeMapSync;

use crate::{State, Topic};

/// The maximum number of entries in the log of recent changes to topics and Raft groups. A task that has missed more
/// changes than this must scan the whole metadata, so the limit bounds memory and can cost only time.
pub(crate) const ENTRIES_MAX: usize = 8192;

#[derive(Clone, Debug)]
enum Entry {
    Topic(TopicId, TopicName),
    Group(RaftGroupId),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LayoutLog {
    /// The log contains every change that was made after this value of `State::layout_version`.
    complete_after: u64,
    /// The key is the layout version of the change and a sequence number, which keeps the keys of one version unique.
    entries: RedBlackTreeMapSync<(u64, u64), Entry>,
    next_sequence: u64,
}

/// Any two `LayoutLog` values compare as equal, so that two `State` values with the same content are equal even if
/// different changes led to them.
impl PartialEq for LayoutLog {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LayoutLog {}

impl LayoutLog {
    pub(crate) fn starting_at(layout_version: u64) -> Self {
        Self {
            complete_after: layout_version,
            ..Self::default()
        }
    }

    fn push(&mut self, layout_version: u64, entry: Entry) {
        let key = (layout_version, self.next_sequence);
        self.next_sequence += 1;
        self.entries.insert_mut(key, entry);
        if self.entries.size() > ENTRIES_MAX
            && let Some((&oldest, _)) = self.entries.first()
        {
            self.entries.remove_mut(&oldest);
            self.complete_after = oldest.0;
        }
    }
}

impl State {
    /// Records that the command that is being applied changed a Raft group.
    pub(crate) fn log_group(&mut self, raft_group: RaftGroupId) {
        let version = self.layout_version + 1;
        self.layout_log.push(version, Entry::Group(raft_group));
    }

    /// Records that the command that is being applied changed a topic and its partitions numbered `first` and higher.
    pub(crate) fn log_topic(&mut self, topic: &Topic, first: usize) {
        let entry = Entry::Topic(topic.topic_id, topic.name.clone());
        self.layout_log.push(self.layout_version + 1, entry);
        for partition in topic.partitions.iter().skip(first) {
            self.log_group(partition.replica_set.raft_group);
        }
    }
}

/// What changed between two layout versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutChanges {
    /// Anything may have changed, so the caller must examine the whole state.
    Unknown,
    /// Only the listed topics and Raft groups may have changed.
    Only {
        /// Topics that were created, altered or deleted, with their names.
        topics: BTreeMap<TopicId, TopicName>,
        /// Raft groups that were created or deleted, or whose replicas, membership or set of damaged replicas changed.
        groups: BTreeSet<RaftGroupId>,
    },
}

/// Remembers up to which `layout_version` a task has processed the changes to topics, Raft groups and replicas. A new
/// cursor has processed nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct LayoutCursor(Option<u64>);

impl LayoutCursor {
    /// Whether the cursor has already processed all changes to topics, Raft groups and replicas in `state`.
    #[must_use]
    pub fn is_at(self, state: &State) -> bool {
        self.0 == Some(state.layout_version)
    }

    /// Advances the cursor to the `layout_version` of `state`, and returns the topics and Raft groups that changed
    /// since the cursor's previous position.
    pub fn advance(&mut self, state: &State) -> LayoutChanges {
        let log = &state.layout_log;
        let covered = log.complete_after..=state.layout_version;
        let seen = self.0.replace(state.layout_version);
        let Some(seen) = seen.filter(|seen| covered.contains(seen)) else {
            return LayoutChanges::Unknown;
        };
        let (mut topics, mut groups) = (BTreeMap::new(), BTreeSet::new());
        for (_, entry) in log.entries.range((seen + 1, 0)..) {
            match entry {
                Entry::Topic(topic_id, name) => {
                    topics.insert(*topic_id, name.clone());
                }
                Entry::Group(raft_group) => {
                    groups.insert(*raft_group);
                }
            }
        }
        LayoutChanges::Only { topics, groups }
    }
}
