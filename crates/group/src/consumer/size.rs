//! Keeps a group with server-side assignment within the coordinator's budget, and its record within one Raft entry.
//!
//! Such a group also grows without a request, when a topic that it subscribes to gets partitions.
//!
//! Invariants:
//! - The record of the admitted members and their partitions fits an entry. A larger one would be proposed forever.
//! - A group may always assign as many partitions as it did before. Further partitions stay unassigned for as long as there
//!   is no room for them.

use std::collections::BTreeSet;

use floe_model::limits::{ENTRY_BYTES_MAX, STATE_COPIES};
use floe_model::{Level, MemberId, TopicName};

use super::classic_members::ClassicProfile;
use super::group::ConsumerGroup;
use super::member::{FIXED_BYTES, Member, topics_bytes};
use super::targets::Targets;
use super::{Heartbeat, JOIN_EPOCH, NativeJoin};
use crate::MemberRefusal;
use crate::classic::Join;
use crate::client::{self, Footprint, Member as _};
use crate::size::{self, OCCUPIED_BYTES};

/// The first nodes of a member's sets of topics and partitions.
const SETS_BYTES: usize = 1024;
/// A typical compiled pattern, with its cache.
const PATTERN_BYTES: usize = 32 << 10;
/// One assigned partition, without the id of its owner.
const PARTITION_BYTES: usize = 256;

/// The limit on a group's record, which leaves room for the rest of its command.
const RECORD_BYTES_MAX: usize = ENTRY_BYTES_MAX - (64 << 10);
/// A partition in a KIP-848 record, where it is listed with its topic id for its holder and for its target.
const LISTED_BYTES: usize = 40;
/// A partition in the record of a native group, without the id of its owner.
const OWNED_BYTES: usize = 22;
/// A fencing token, which takes the place of the owner's id in the fence.
const TOKEN_BYTES: usize = 9;

/// How many partitions a group has assigned, and how much it may grow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// The number of partitions in the target assignment.
    pub(super) assigned: usize,
    pub(super) free_bytes: usize,
    /// The number of partitions that were left out of the target assignment.
    pub(super) omitted: usize,
    /// Whether a larger budget would let the group assign more of them.
    is_short: bool,
}

impl Room {
    pub(super) const UNLIMITED: Self = Self {
        assigned: 0,
        free_bytes: usize::MAX,
        omitted: 0,
        is_short: false,
    };
}

impl ConsumerGroup {
    pub(super) fn members_bytes(&self) -> usize {
        if self.members.is_empty() {
            return 0;
        }
        let members = self.members.iter().map(|(id, one)| member_bytes(id, one));
        let compiled = self.census.patterns.values().filter(|it| !it.is_dormant());
        let promised = self.promised.keys();
        let promised = promised.map(|id| size::of_member(id.as_str().len(), 0));
        OCCUPIED_BYTES
            + members.chain(promised).sum::<usize>()
            + compiled.count() * PATTERN_BYTES
            + self.room.assigned * self.partition_bytes()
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
        let known = known.filter(|_| beat.member_epoch != JOIN_EPOCH);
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

        let is_new = |text: &str| is_compiled(text) && !self.census.patterns.contains_key(text);
        let compiled = usize::from(pattern.is_some_and(is_new)) * PATTERN_BYTES;
        let added = estimate(&beat.member_id, record) + compiled;
        self.net_bytes(added, former, topics)
    }

    pub(super) fn native_growth_bytes(&self, join: &NativeJoin) -> usize {
        let record = FIXED_BYTES + join.client.size_bytes() + topics_bytes(&join.topics);
        let former = self.former(&join.member_id, join.client.instance_id.as_deref());
        let added = estimate(&join.member_id, record);
        self.net_bytes(added, former, Some(&join.topics))
    }

    pub(super) fn classic_growth_bytes(&self, join: &Join) -> usize {
        let Ok(profile) = ClassicProfile::parse(&join.protocols) else {
            return 0;
        };
        let mut member = Member::new(0);
        member.become_classic(&join.client, &profile);

        let id = join.member_id.as_ref().unwrap_or(&join.new_member_id);
        let former = self.former(id, join.client.instance_id.as_deref());
        self.net_bytes(member_bytes(id, &member), former, Some(&member.topics))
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
        let partitions = topics.map_or(0, |topics| self.partitions_of(topics));
        added + OCCUPIED_BYTES + partitions * PARTITION_BYTES
    }

    fn partitions_of(&self, topics: &BTreeSet<TopicName>) -> usize {
        let shapes = topics.iter().filter_map(|one| self.topics.get(one));
        shapes.map(|shape| shape.partitions as usize).sum()
    }

    /// The metadata of a native group names the owner of every partition.
    fn partition_bytes(&self) -> usize {
        let id_bytes = usize::from(self.is_native()) * self.census.longest_id_bytes;
        PARTITION_BYTES + STATE_COPIES * id_bytes
    }

    /// How many partitions fit into the record beside these members.
    fn partitions_max(&self, members: Footprint, longest_id_bytes: usize) -> usize {
        let each_bytes = if self.is_native() {
            OWNED_BYTES + longest_id_bytes.max(TOKEN_BYTES)
        } else {
            LISTED_BYTES
        };
        RECORD_BYTES_MAX.saturating_sub(members.size_bytes()) / each_bytes
    }

    /// How many partitions the group may assign with its current members.
    fn assigned_max(&self) -> usize {
        let census = &self.census;
        let fitting = self.partitions_max(census.footprint, census.longest_id_bytes);
        fitting.max(self.room.assigned)
    }

    /// How many more partitions the members may hold. They can still hold partitions that are no longer in any target.
    pub(super) fn gains_max(&self) -> usize {
        self.assigned_max().saturating_sub(self.census.held_count)
    }

    /// Returns `GroupFull` unless the group has room for `member` with the id `id`, in place of the member `former` if
    /// that exists.
    pub(super) fn check_limits(
        &self,
        former: &MemberId,
        id: &MemberId,
        member: &Member,
    ) -> Result<(), MemberRefusal> {
        let mut members = self.census.footprint;
        if let Some(replaced) = self.members.get(former) {
            members.remove(former, replaced);
        }
        members.add(id, member);
        members.count += self.promised.len() - usize::from(self.promised.contains_key(id));

        // Native groups never had the lower limit of the earlier feature levels.
        let level = if self.is_native() {
            Level::NEWEST
        } else {
            self.level
        };
        members.check(level)?;

        let partitions = if self.members.is_empty() {
            self.partitions_of(&member.reads(&self.topics))
        } else {
            self.room.assigned.max(self.census.held_count)
        };
        let longest_id_bytes = self.census.longest_id_bytes.max(id.as_str().len());
        if partitions > self.partitions_max(members, longest_id_bytes) {
            return Err(MemberRefusal::GroupFull);
        }
        Ok(())
    }

    pub(super) fn set_free_bytes(&mut self, free_bytes: usize) {
        self.room.free_bytes = free_bytes;
        self.is_unsure |= self.room.is_short && free_bytes >= self.partition_bytes();
    }

    /// Removes from `targets` the partitions for which there is no room. Partitions that are assigned now are kept.
    pub(super) fn fit(&mut self, targets: &mut Targets) {
        let wanted: usize = targets.values().map(BTreeSet::len).sum();
        let storable = wanted.min(self.assigned_max());
        let added_max = self.room.free_bytes / self.partition_bytes();
        let affordable = self.room.assigned.saturating_add(added_max);
        self.room.is_short = affordable < storable;
        self.room.omitted = wanted - storable.min(affordable);

        let mut excess = self.room.omitted;
        if excess > 0 {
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
    estimate(id, member.size_bytes())
}

/// Whether the coordinator keeps a compiled form of a heartbeat's pattern.
fn is_compiled(pattern: &str) -> bool {
    !pattern.is_empty() && super::TopicPattern::inside_dormant(pattern).is_none()
}

fn estimate(id: &MemberId, record_bytes: usize) -> usize {
    size::of_member(id.as_str().len(), record_bytes) + SETS_BYTES
}
