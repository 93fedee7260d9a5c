//! Tracks how far the readers and groups of a topic have consumed the acknowledged records.
//!
//! Invariant: recorded progress never decreases. A reader that starts over keeps the highest position that it
//! reached.

use std::collections::BTreeMap;
use std::fmt;

use floe_client::{Offset, PartitionIndex};

/// A consumer of the topic: a single reader, or all members of the group together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Follower {
    /// Reads every partition; the readers of a topic are numbered.
    Reader(usize),
    /// The group, whose progress is its committed offsets.
    Group,
}

impl fmt::Display for Follower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reader(number) => write!(f, "reader {}", number + 1),
            Self::Group => f.write_str("the group"),
        }
    }
}

/// The next offset of each partition. A missing entry means the first offset.
pub(super) type Front = BTreeMap<PartitionIndex, Offset>;

/// One topic and all who follow it.
pub(super) struct Chase {
    acked: Front,
    followers: BTreeMap<Follower, Front>,
}

impl Chase {
    pub(super) fn new(followers: &[Follower]) -> Self {
        let followers = followers.iter().map(|follower| (*follower, Front::new()));
        Self {
            acked: Front::new(),
            followers: followers.collect(),
        }
    }

    /// The record at `offset` was acknowledged.
    pub(super) fn acked(&mut self, partition: PartitionIndex, offset: Offset) {
        advance(&mut self.acked, partition, offset + 1);
    }

    /// `follower` has consumed everything before `next`.
    pub(super) fn reached(&mut self, follower: Follower, partition: PartitionIndex, next: Offset) {
        let front = self.followers.entry(follower).or_default();
        advance(front, partition, next);
    }

    /// Behind all that was acknowledged so far.
    pub(super) fn front(&self) -> Front {
        self.acked.clone()
    }

    /// Who has not come to `front` yet.
    pub(super) fn behind(&self, front: &Front) -> Vec<Follower> {
        let is_behind = |reached: &Front| {
            let mut places = front.iter();
            places.any(|(partition, next)| reached.get(partition).is_none_or(|here| here < next))
        };
        let behind = self
            .followers
            .iter()
            .filter(|(_, reached)| is_behind(reached));
        behind.map(|(follower, _)| *follower).collect()
    }
}

fn advance(front: &mut Front, partition: PartitionIndex, next: Offset) {
    let reached = front.entry(partition).or_insert(next);
    *reached = next.max(*reached);
}
