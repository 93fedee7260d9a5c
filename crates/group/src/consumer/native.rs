//! The coordinator side of Floe's native group protocol.
//!
//! A member joins once. After that, each heartbeat reports the partitions that the member holds, and the
//! response lists the partitions that the member should hold. Heartbeats are answered immediately from the
//! membership that is already replicated.
//!
//! Each owned partition has its own fencing token, a number that increases with every change of owner. A
//! partition can therefore move as soon as it is released, independently of the owner's other partitions.
//!
//! Invariants:
//! - A response lists a partition only if both the cluster metadata and the offsets log's fence assign the partition to
//!   the member, and no pending rebalance revokes it.
//! - Targets do not change while a rebalance is being replicated.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::limits::GROUP_MEMBERS_MAX;
use floe_model::{
    FencingToken, Generation, MemberId, MemberRecord, TopicIdPartition, TopicName, timeouts,
};
use serde::{Deserialize, Serialize};

use super::group::ConsumerGroup;
use super::member::Member;
use super::targets::Targets;
use crate::versioned::{self, DecodeError};
use crate::{Action, Answer, Assignor, Client, MemberRefusal, client};

/// How long a join delays the rebalance, so that members that start together share one rebalance.
const GATHER_MS: u64 = 200;
/// How long a rebalance waits for members to release their revoked partitions. After this time, the rebalance
/// reassigns only the partitions that have been released. A slower member keeps its partitions until it
/// releases them or its rebalance timeout expires.
const PREPARE_MS: u64 = 500;
/// The number of heartbeats per session timeout, subject to the bounds of `HEARTBEAT_INTERVAL_MS`. A session thus
/// survives several lost heartbeats.
const HEARTBEATS_PER_SESSION: u32 = 10;
/// The lower bound protects the coordinator from short sessions. The upper bound keeps rebalances quick, because
/// members learn of them only through heartbeats.
const HEARTBEAT_INTERVAL_MS: std::ops::RangeInclusive<u32> =
    50..=timeouts::GROUP_HEARTBEAT_MAX.as_millis() as u32;
/// The maximum size of an encoded subscription, enough for thousands of topics with maximum-length
/// names.
const SUBSCRIPTION_BYTES_MAX: usize = 1 << 20;

/// A request to join a group that uses Floe's own (native) protocol, or to change the member's subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NativeJoin {
    /// The member's id, which the client chooses at random and reuses when it retries the join.
    pub member_id: MemberId,
    /// The client's identity and timeouts. Any other member with the same instance id is removed
    /// immediately.
    pub client: Client,
    /// What to read.
    pub topics: BTreeSet<TopicName>,
    /// The assignor, which must be the same for all members of the group.
    pub assignor: Assignor,
}

/// The response to a join request of Floe's own (native) protocol. Partitions are assigned in later heartbeat
/// responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NativeJoinReply {
    /// The generation now.
    pub generation: Generation,
    /// How often to heartbeat.
    pub heartbeat_interval_ms: u32,
}

/// A native heartbeat request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NativeHeartbeat {
    /// The member.
    pub member_id: MemberId,
    /// The group generation in the last response that the member received.
    pub generation: Generation,
    /// The partitions that the member is reading or has uncommitted work for.
    pub held: BTreeSet<TopicIdPartition>,
}

/// The response to a heartbeat, which contains the member's full assignment. The member must release every
/// partition that the response does not list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NativeHeartbeatReply {
    /// The generation.
    pub generation: Generation,
    /// The partitions with their tokens.
    pub partitions: BTreeMap<TopicIdPartition, FencingToken>,
    /// Whether a rebalance is in progress.
    pub rebalancing: bool,
}

/// The subscription of a member that uses Floe's own (native) protocol, as stored in the cluster metadata.
/// Because the subscription is persisted, its encoding may be extended only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Subscription {
    /// The subscribed topics. A topic that does not exist yet is assigned once it is created.
    topics: BTreeSet<TopicName>,
    assignor: Assignor,
}

impl Subscription {
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        versioned::decode::<Self, SUBSCRIPTION_BYTES_MAX>(bytes)
    }
}

/// The state that tracks the transfer of partitions between members, in a group that uses Floe's own (native)
/// protocol.
#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    /// The owner of each partition according to the last replicated generation. The owner may have left the
    /// group since then.
    owners: BTreeMap<TopicIdPartition, MemberId>,
    /// The group does not propose its next generation before this time, so that more members can join.
    gather_until_ms: Option<u64>,
    /// The group does not propose its next generation before this time, so that members can release revoked
    /// partitions.
    prepare_until_ms: Option<u64>,
}

impl Handover {
    pub(super) fn end_pauses(&mut self) {
        (self.gather_until_ms, self.prepare_until_ms) = (None, None);
    }

    pub(super) fn pauses_end_ms(&self) -> impl Iterator<Item = u64> {
        self.gather_until_ms
            .into_iter()
            .chain(self.prepare_until_ms)
    }
}

impl Member {
    /// Restores a member that uses Floe's own (native) protocol from its record in the cluster metadata.
    /// Returns `None` if the subscription cannot be decoded, in which case the member must rejoin.
    pub(super) fn restored_native(record: &MemberRecord, now_ms: u64) -> Option<Self> {
        let Subscription { topics, assignor } = Subscription::decode(&record.subscription).ok()?;
        Some(Self {
            client: Client::restored(record, String::new(), String::new()),
            topics,
            assignor: Some(assignor),
            ..Self::new(now_ms)
        })
    }

    pub(super) fn native_record(&self) -> MemberRecord {
        let subscription = Subscription {
            topics: self.topics.clone(),
            assignor: self.assignor.unwrap_or_default(),
        };
        self.client.record(versioned::encode(&subscription), 0)
    }

    fn heartbeat_interval_ms(&self) -> u32 {
        let (min, max) = HEARTBEAT_INTERVAL_MS.into_inner();
        (self.client.session_timeout_ms / HEARTBEATS_PER_SESSION).clamp(min, max)
    }
}

impl ConsumerGroup {
    pub(super) fn native_join(
        &mut self,
        now_ms: u64,
        join: NativeJoin,
        actions: &mut Vec<Action>,
    ) -> Result<Answer, MemberRefusal> {
        if self.replication.is_closed() {
            return Err(MemberRefusal::NotCoordinator);
        }
        let NativeJoin {
            member_id,
            client,
            topics,
            assignor,
        } = join;
        let known = self.members.get(&member_id);
        let is_retry = known.is_some_and(|known| {
            (&known.client, &known.topics, known.assignor) == (&client, &topics, Some(assignor))
        });
        let mut others = self.members.iter().filter(|(id, _)| **id != member_id);
        let agrees = others.all(|(_, other)| other.assignor == Some(assignor));
        let is_new = known.is_none();
        let is_below_member_limit = !is_new || self.members.len() < GROUP_MEMBERS_MAX;
        let mut member = known.cloned().unwrap_or_else(|| Member::new(now_ms));
        if is_new {
            // A removed member may rejoin before it has noticed its removal, or before the cluster metadata has
            // recorded the removal. Assume that such a member still holds the partitions that it owned.
            let owners = self.handover.owners.iter();
            let owned = owners.filter(|(_, owner)| **owner == member_id);
            member.assigned = owned.map(|(&id, _)| id).collect();
            member.revoking.clone_from(&member.assigned);
            member.epoch = self.replication.generation().0;
            member.date_partitions();
        }
        (member.client, member.topics, member.assignor) = (client, topics, Some(assignor));
        member.last_seen_ms = now_ms;
        // The stored subscription must fit the decoder's size limit, so that the next coordinator can restore
        // the member.
        let fits = member.native_record().subscription.len() <= SUBSCRIPTION_BYTES_MAX;
        if member.client.session_timeout_ms == 0 || !(fits && agrees && is_below_member_limit) {
            return Err(MemberRefusal::Invalid);
        }
        let instance_id = member.client.instance_id.as_deref();
        let former = instance_id.and_then(|one| client::instance(&self.members, one).cloned());
        self.check_limits(former.as_ref().unwrap_or(&member_id), &member_id, &member)?;

        self.remove_member(&member_id);
        let former = former.and_then(|id| self.remove_member(&id));
        if let Some(former) = former.filter(|_| is_new) {
            // A restarted static member gets its previous partitions back, with new fencing tokens.
            member.target = former.target;
        }
        let heartbeat_interval_ms = member.heartbeat_interval_ms();
        self.put_member(member_id, member);
        if !is_retry {
            let until_ms = now_ms.saturating_add(GATHER_MS);
            self.handover.gather_until_ms.get_or_insert(until_ms);
            self.is_stale = true;
        }
        self.advance(now_ms, actions);
        Ok(Answer::NativeJoin(NativeJoinReply {
            generation: self.replication.generation(),
            heartbeat_interval_ms,
        }))
    }

    pub(super) fn native_heartbeat(
        &mut self,
        now_ms: u64,
        beat: &NativeHeartbeat,
        actions: &mut Vec<Action>,
    ) -> Result<Answer, MemberRefusal> {
        if self.replication.is_closed() || beat.generation > self.replication.generation() {
            return Err(MemberRefusal::NotCoordinator);
        }

        let unknown_member = self.unknown_member();
        let member = self
            .members
            .get_mut(&beat.member_id)
            .ok_or(unknown_member)?;
        member.last_seen_ms = now_ms;
        if self.replication.is_loading() {
            return Err(MemberRefusal::Loading);
        }

        // A partition that the heartbeat does not list counts as released only if the member has seen the
        // generation that assigned the partition. Otherwise, the member may simply not have received the
        // assignment yet.
        let has_heard = |since: &i32| beat.generation.0 >= *since;
        let owed = member.revoking.len();
        let since = &member.since;
        member
            .revoking
            .retain(|id| beat.held.contains(id) || !since.get(id).is_some_and(has_heard));
        if member.revoking.len() < owed {
            self.is_changed = true;
            self.prepare_more(now_ms);
        }

        self.advance(now_ms, actions);
        self.assignment(&beat.member_id)
    }

    pub(super) fn native_leave(
        &mut self,
        now_ms: u64,
        member_id: &MemberId,
        actions: &mut Vec<Action>,
    ) -> Result<Answer, MemberRefusal> {
        if self.replication.is_closed() {
            return Err(MemberRefusal::NotCoordinator);
        }
        self.remove_member(member_id).ok_or(self.unknown_member())?;
        self.is_stale = true;
        self.advance(now_ms, actions);
        Ok(Answer::Done)
    }

    /// The error for a request from a client that is not a known member.
    fn unknown_member(&self) -> MemberRefusal {
        match self.replication.is_loading() {
            true => MemberRefusal::Loading,
            false => MemberRefusal::UnknownMember,
        }
    }

    /// Builds a heartbeat response with the partitions that the member owns and is to keep.
    fn assignment(&self, member_id: &MemberId) -> Result<Answer, MemberRefusal> {
        let member = self.members.get(member_id);
        let member = member.ok_or(MemberRefusal::UnknownMember)?;
        let tokens = self.replication.tokens();
        let is_theirs = |id: &&TopicIdPartition| {
            member.assigned.contains(*id) && !member.revoking.contains(*id)
        };
        let owned = member.target.iter().filter(is_theirs);
        Ok(Answer::NativeHeartbeat(NativeHeartbeatReply {
            generation: self.replication.generation(),
            partitions: owned
                .filter_map(|id| Some((*id, *tokens.get(id)?)))
                .collect(),
            rebalancing: self.is_rebalancing(),
        }))
    }

    /// Whether a rebalance is pending or in progress, in a group that uses Floe's own (native) protocol.
    pub(super) fn is_rebalancing(&self) -> bool {
        !self.replication.is_idle()
            || self.is_stale
            || self.is_changed
            || self.census.has_revocations
    }

    /// Whether any member still has to release a revoked partition.
    fn owes(&self) -> bool {
        let mut members = self.members.values();
        members.any(|member| !member.revoking.is_empty())
    }

    /// Briefly delays proposing the next generation, so that more members can release their revoked partitions.
    fn prepare_more(&mut self, now_ms: u64) {
        let until_ms = now_ms.saturating_add(PREPARE_MS);
        self.handover.prepare_until_ms.get_or_insert(until_ms);
    }

    /// Determines which partitions each member must release under the new target assignment. A member remains
    /// the owner of a revoked partition until the member confirms the release. A partition that the new target
    /// assignment gives to nobody is taken from its owner without confirmation.
    pub(super) fn revoke(&mut self, now_ms: u64, targets: &Targets) {
        let wanted: BTreeSet<_> = targets.values().flatten().copied().collect();
        let was_owed = self.owes();
        for (member_id, member) in &mut self.members {
            if member.revoking.is_empty() {
                member.revoking_since_ms = now_ms;
            }
            let told = member.assigned.intersection(&member.target);
            let held = told.chain(&member.revoking).copied();
            let target = targets.get(member_id);
            let is_owed = |id: &TopicIdPartition| {
                wanted.contains(id) && !target.is_some_and(|target| target.contains(id))
            };
            member.revoking = held.filter(is_owed).collect();
        }
        if !was_owed && self.owes() {
            self.prepare_more(now_ms);
        }
    }

    /// Whether to delay proposing the next generation, so that more members can join or release revoked
    /// partitions. An empty group never waits. A group waits for releases only while every partition has a live
    /// owner.
    pub(super) fn is_pausing(&mut self, now_ms: u64) -> bool {
        let is_over = |until_ms: &mut u64| *until_ms <= now_ms;
        self.handover.gather_until_ms.take_if(is_over);
        self.handover.prepare_until_ms.take_if(is_over);
        let is_gathering = self.handover.gather_until_ms.is_some();
        let is_preparing = self.handover.prepare_until_ms.is_some();
        !self.members.is_empty()
            && (is_gathering || (is_preparing && self.owes() && !self.has_orphans()))
    }

    fn has_orphans(&self) -> bool {
        let members = || self.members.values();
        let owned: BTreeSet<_> = members().flat_map(|one| &one.assigned).collect();
        let mut targets = members().flat_map(|one| &one.target);
        targets.any(|id| !owned.contains(id))
    }

    /// Returns the owner of each partition in the next generation. Each partition goes to the member that the
    /// target assignment names, unless the current owner has yet to release the partition.
    pub(super) fn next_owners(&self) -> BTreeMap<TopicIdPartition, MemberId> {
        let mut owners = self.owners_by(|member| &member.target);
        owners.extend(self.owners_by(|member| &member.revoking));
        owners
    }

    /// Returns the partition owners from which the sticky assignor starts. For each partition this is the
    /// current owner or, if that owner has left the group, the member that is due to take over the partition.
    pub(super) fn settled_owners(&self) -> BTreeMap<TopicIdPartition, MemberId> {
        let mut owners = self.owners_by(|member| &member.target);
        owners.retain(|id, _| self.handover.owners.contains_key(id));
        owners.extend(self.owners_by(|member| &member.assigned));
        owners
    }

    /// Updates the members' assignments from the partition owners that have just been replicated. A partition
    /// without a fencing token belongs to a deleted topic, and is dropped.
    pub(super) fn own(&mut self, mut owners: BTreeMap<TopicIdPartition, MemberId>) {
        self.epoch = self.replication.generation().0;
        owners.retain(|id, _| self.replication.tokens().contains_key(id));
        for member in self.members.values_mut() {
            member.assigned.clear();
        }
        for (&id, owner) in &owners {
            if let Some(member) = self.members.get_mut(owner) {
                member.assigned.insert(id);
            }
        }
        self.handover.owners = owners;
        for member in self.members.values_mut() {
            member.epoch = self.epoch;
            member.revoking.retain(|id| member.assigned.contains(id));
            member.date_partitions();
        }
    }
}

#[cfg(test)]
mod tests;
