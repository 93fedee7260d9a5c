//! Estimates the memory of a group with server-side assignment, and keeps its assignment within the coordinator's budget.
//!
//! Such a group also grows without a request, when a topic that it subscribes to gets partitions.
//!
//! Invariant: a group may always assign as many partitions as it did before. Further partitions stay unassigned for as
//! long as the budget has no room for them.

use std::collections::BTreeSet;

use floe_model::limits::STATE_COPIES;
use floe_model::{MemberId, TopicName};

use super::group::ConsumerGroup;
use super::member::{FIXED_BYTES, Member, topics_bytes};
use super::targets::Targets;
use super::{Heartbeat, JOIN_EPOCH, NativeJoin};
use crate::client::{self, Member as _};
use crate::size::{self, OCCUPIED_BYTES};

/// The first nodes of a member's sets of topics and partitions.
const SETS_BYTES: usize = 1024;
/// A typical compiled pattern, with its cache.
const PATTERN_BYTES: usize = 32 << 10;
/// One assigned partition, without the id of its owner.
const PARTITION_BYTES: usize = 256;

/// How many partitions a group has assigned, and how much it may grow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// The number of partitions in the target assignment.
    pub(super) assigned: usize,
    pub(super) free_bytes: usize,
    /// Whether partitions were left out of the target assignment.
    pub(super) is_short: bool,
}

impl Room {
    pub(super) const UNLIMITED: Self = Self {
        assigned: 0,
        free_bytes: usize::MAX,
        is_short: false,
    };
}

impl ConsumerGroup {
    pub(super) fn members_bytes(&self) -> usize {
        if self.members.is_empty() {
            return 0;
        }
        let members = self.members.iter().map(|(id, one)| member_bytes(id, one));
        OCCUPIED_BYTES + members.sum::<usize>() + self.room.assigned * self.partition_bytes()
    }

    pub(super) fn heartbeat_growth_bytes(&self, beat: &Heartbeat) -> usize {
        let former = match beat.member_epoch {
            JOIN_EPOCH => self.former(&beat.member_id, beat.instance_id.as_deref()),
            ..0 => return 0,
            _ if !self.members.contains_key(&beat.member_id) => return 0,
            _ => self.members.get_key_value(&beat.member_id),
        };
        // A field that the heartbeat omits keeps its value.
        let known = former.map(|(_, member)| member);
        let instance_id = beat.instance_id.as_deref();
        let instance_id = instance_id.or_else(|| known?.client.instance_id.as_deref());
        let rack = beat.rack.as_deref().or_else(|| known?.rack.as_deref());
        let pattern = beat.pattern.as_deref();
        let pattern = pattern.or_else(|| Some(known?.pattern.as_ref()?.as_str()));
        let topics = beat.topics.as_ref().or(known.map(|known| &known.topics));
        let texts = [instance_id, rack, pattern].into_iter().flatten();
        let record = FIXED_BYTES
            + beat.client_id.len()
            + beat.client_host.len()
            + texts.map(str::len).sum::<usize>()
            + topics.map_or(0, topics_bytes);
        let has_pattern = pattern.is_some_and(is_compiled);
        let added = estimate(&beat.member_id, record, has_pattern);
        self.net_bytes(added, former, topics)
    }

    pub(super) fn native_growth_bytes(&self, join: &NativeJoin) -> usize {
        let record = FIXED_BYTES + join.client.size_bytes() + topics_bytes(&join.topics);
        let former = self.former(&join.member_id, join.client.instance_id.as_deref());
        let added = estimate(&join.member_id, record, false);
        self.net_bytes(added, former, Some(&join.topics))
    }

    /// The member that a joining member replaces.
    fn former(&self, id: &MemberId, instance_id: Option<&str>) -> Option<(&MemberId, &Member)> {
        let namesake = instance_id.and_then(|one| client::instance(&self.members, one));
        self.members.get_key_value(namesake.unwrap_or(id))
    }

    /// The growth if a member of `added` bytes replaces `former`. The first member also pays for the partitions.
    fn net_bytes(
        &self,
        added: usize,
        former: Option<(&MemberId, &Member)>,
        topics: Option<&BTreeSet<TopicName>>,
    ) -> usize {
        if !self.members.is_empty() {
            return added.saturating_sub(former.map_or(0, |(id, one)| member_bytes(id, one)));
        }
        let shapes = topics
            .into_iter()
            .flatten()
            .filter_map(|one| self.topics.get(one));
        let partitions: usize = shapes.map(|shape| shape.partitions as usize).sum();
        added + OCCUPIED_BYTES + partitions * PARTITION_BYTES
    }

    /// The metadata of a native group names the owner of every partition.
    fn partition_bytes(&self) -> usize {
        let owners = self.members.keys().filter(|_| self.is_native());
        PARTITION_BYTES + STATE_COPIES * owners.map(|id| id.as_str().len()).max().unwrap_or(0)
    }

    pub(super) fn set_free_bytes(&mut self, free_bytes: usize) {
        self.room.free_bytes = free_bytes;
        self.is_unsure |= self.room.is_short && free_bytes >= self.partition_bytes();
    }

    /// Removes from `targets` the partitions for which there is no room. Partitions that are assigned now are kept.
    pub(super) fn fit(&mut self, targets: &mut Targets) {
        let wanted: usize = targets.values().map(BTreeSet::len).sum();
        let added_max = self.room.free_bytes / self.partition_bytes();
        let mut excess = wanted.saturating_sub(self.room.assigned.saturating_add(added_max));
        self.room.is_short = excess > 0;
        if self.room.is_short {
            let present = self.owners_by(|member| &member.target);
            for target in targets.values_mut() {
                target.retain(|partition| {
                    let is_dropped = excess > 0 && !present.contains_key(partition);
                    excess -= usize::from(is_dropped);
                    !is_dropped
                });
            }
        }
        self.room.assigned = targets.values().map(BTreeSet::len).sum();
    }
}

fn member_bytes(id: &MemberId, member: &Member) -> usize {
    let pattern = member.pattern.as_ref().filter(|it| !it.is_dormant());
    estimate(id, member.size_bytes(), pattern.is_some())
}

/// Whether the coordinator keeps a compiled form of a heartbeat's pattern.
fn is_compiled(pattern: &str) -> bool {
    !pattern.is_empty() && super::TopicPattern::inside_dormant(pattern).is_none()
}

fn estimate(id: &MemberId, record_bytes: usize, has_pattern: bool) -> usize {
    size::of_member(id.as_str().len(), record_bytes)
        + SETS_BYTES
        + usize::from(has_pattern) * PATTERN_BYTES
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::consumer::TopicPattern;

    #[test]
    fn a_dormant_pattern_counts_only_with_its_text() {
        let dormant = TopicPattern::new("a.*").unwrap().to_dormant();
        for (text, is_counted) in [("a.*", true), (dormant.as_str(), false)] {
            let mut member = Member::new(0);
            member.pattern = TopicPattern::new(text).ok();
            let bytes = member_bytes(&MemberId::new("m").unwrap(), &member);
            assert_eq!(bytes > PATTERN_BYTES, is_counted, "{text}");
            assert_eq!(is_compiled(text), is_counted, "{text}");
        }
    }
}
