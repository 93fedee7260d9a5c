//! The door of Floe's own members: each joins once, then says what it holds and hears what to hold.
//!
//! A native member has a token for each partition that it owns. Each partition is proved by itself, so
//! that it moves when it was given up, whatever else its holder owes; and members are answered at once
//! from what is true already, whatever is on its way.
//!
//! Invariant: a reply names a partition only while metadata and the fence both give it to the member
//! and no rebalance that takes it away is on its way. Targets do not change during one.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::limits::GROUP_MEMBERS_MAX;
use floe_model::{FencingToken, Generation, MemberId, MemberRecord, TopicIdPartition, TopicName};
use serde::{Deserialize, Serialize};

use super::group::ConsumerGroup;
use super::member::Member;
use super::targets::Targets;
use crate::versioned::{self, DecodeError};
use crate::{Action, Answer, Assignor, Client, Refusal, client};

/// How long a join waits for others, so that members who start together share one rebalance.
const GATHER_MS: u64 = 200;
/// How long a rebalance waits for members to give partitions up before it goes on with those
/// that did. The others keep what they owe until they act, or their rebalance timeout ends.
const PREPARE_MS: u64 = 500;
/// Heartbeats in one session timeout, as far as the interval stays within its bounds.
const HEARTBEATS_PER_SESSION: u32 = 10;
const HEARTBEAT_INTERVAL_MS: std::ops::RangeInclusive<u32> = 50..=500;
/// Largest encoded subscription, bytes: thousands of topics with the longest names.
const SUBSCRIPTION_BYTES_MAX: usize = 1 << 20;

/// A membership asked for, or a changed subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NativeJoin {
    /// Random, chosen by the client; the same on a retry.
    pub member_id: MemberId,
    /// Who it is. The member that had its instance id before is out at once.
    pub client: Client,
    /// What to read.
    pub topics: BTreeSet<TopicName>,
    /// How to spread; the same for all members of a group.
    pub assignor: Assignor,
}

/// A membership; partitions come with heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NativeJoinReply {
    /// The generation now.
    pub generation: Generation,
    /// How often to heartbeat.
    pub heartbeat_interval_ms: u32,
}

/// A sign of life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NativeHeartbeat {
    /// The member.
    pub member_id: MemberId,
    /// The generation of the last reply it received.
    pub generation: Generation,
    /// What it holds: reads or has uncommitted work of.
    pub held: BTreeSet<TopicIdPartition>,
}

/// What to hold; everything else is to be given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NativeHeartbeatReply {
    /// The generation.
    pub generation: Generation,
    /// The partitions with their tokens.
    pub partitions: BTreeMap<TopicIdPartition, FencingToken>,
    /// Whether this is about to change.
    pub rebalancing: bool,
}

/// What metadata keeps of what a native member wants to read. The encoding is append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Subscription {
    /// Those that do not exist yet count from when they do.
    topics: BTreeSet<TopicName>,
    assignor: Assignor,
}

impl Subscription {
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        versioned::decode::<Self, SUBSCRIPTION_BYTES_MAX>(bytes)
    }
}

/// What a group of native members has beside its members.
#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    /// Who owns what by metadata and the fence, whether it is a member still or not.
    owners: BTreeMap<TopicIdPartition, MemberId>,
    /// Nothing is proposed before, so that others may join.
    gather_until_ms: Option<u64>,
    /// Nothing is proposed before, so that members may give up what they owe.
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
    /// A native member of a former coordinator; `None` if its subscription cannot be read, in which
    /// case it has to join again.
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
    ) -> Result<Answer, Refusal> {
        if self.replication.is_closed() {
            return Err(Refusal::NotCoordinator);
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
        let has_room = !is_new || self.members.len() < GROUP_MEMBERS_MAX;
        let mut member = known.cloned().unwrap_or_else(|| Member::new(now_ms));
        if is_new {
            // An expelled member may not know it yet, nor may metadata, so assume that it still holds its partitions.
            let owners = self.handover.owners.iter();
            let owned = owners.filter(|(_, owner)| **owner == member_id);
            member.assigned = owned.map(|(&id, _)| id).collect();
            member.revoking.clone_from(&member.assigned);
            member.epoch = self.replication.generation().0;
            member.date_partitions();
        }
        (member.client, member.topics, member.assignor) = (client, topics, Some(assignor));
        member.last_seen_ms = now_ms;
        // Another coordinator must be able to read it back.
        let fits = member.native_record().subscription.len() <= SUBSCRIPTION_BYTES_MAX;
        if member.client.session_timeout_ms == 0 || !(fits && agrees && has_room) {
            return Err(Refusal::Invalid);
        }
        self.members.remove(&member_id);
        let instance_id = member.client.instance_id.as_deref();
        let former = instance_id.and_then(|one| client::instance(&self.members, one).cloned());
        let former = former.and_then(|id| self.members.remove(&id));
        if let Some(former) = former.filter(|_| is_new) {
            // It comes back under another id, to the same partitions with other tokens.
            member.target = former.target;
        }
        let heartbeat_interval_ms = member.heartbeat_interval_ms();
        self.members.insert(member_id, member);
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
    ) -> Result<Answer, Refusal> {
        if self.replication.is_closed() || beat.generation > self.replication.generation() {
            return Err(Refusal::NotCoordinator);
        }
        let stranger = self.stranger();
        let member = self.members.get_mut(&beat.member_id).ok_or(stranger)?;
        member.last_seen_ms = now_ms;
        if self.replication.is_loading() {
            return Err(Refusal::Loading);
        }
        // A member that has not heard of the generation in which it got a partition says
        // nothing about it by not listing it: the reply may be on its way.
        let has_heard = |since: &i32| beat.generation.0 >= *since;
        let (owed, since) = (member.revoking.len(), &member.since);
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
    ) -> Result<Answer, Refusal> {
        if self.replication.is_closed() {
            return Err(Refusal::NotCoordinator);
        }
        self.members.remove(member_id).ok_or(self.stranger())?;
        self.is_stale = true;
        self.advance(now_ms, actions);
        Ok(Answer::Done)
    }

    /// The answer to a client that is not a known member.
    fn stranger(&self) -> Refusal {
        match self.replication.is_loading() {
            true => Refusal::Loading,
            false => Refusal::UnknownMember,
        }
    }

    /// What a member is to hold: what it owns of its target.
    fn assignment(&self, member_id: &MemberId) -> Result<Answer, Refusal> {
        let member = self.members.get(member_id);
        let member = member.ok_or(Refusal::UnknownMember)?;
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

    /// Whether a group of native members is between two assignments.
    pub(super) fn is_rebalancing(&self) -> bool {
        !self.replication.is_idle() || self.is_stale || self.is_changed || self.owes()
    }

    /// Whether a member holds what somebody else is to have.
    fn owes(&self) -> bool {
        let mut members = self.members.values();
        members.any(|member| !member.revoking.is_empty())
    }

    /// After a partition was given up, or is to be: a little more time for the others.
    fn prepare_more(&mut self, now_ms: u64) {
        let until_ms = now_ms.saturating_add(PREPARE_MS);
        self.handover.prepare_until_ms.get_or_insert(until_ms);
    }

    /// Finds out what members are to give up when they get new targets. They stay the owners until they
    /// say that they did; what nobody else is to have they just lose.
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

    /// Whether the next proposal waits for more to happen. Without members it does not, nor while a
    /// partition has no owner that lives.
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

    /// Who is to own what from the next generation on: each partition goes to its target, unless
    /// somebody owes it.
    pub(super) fn next_owners(&self) -> BTreeMap<TopicIdPartition, MemberId> {
        let mut owners = self.owners_by(|member| &member.target);
        owners.extend(self.owners_by(|member| &member.revoking));
        owners
    }

    /// Who has what, for new targets that move as little as possible: its owner, or the member that
    /// is to have it in the place of an owner that is gone.
    pub(super) fn settled_owners(&self) -> BTreeMap<TopicIdPartition, MemberId> {
        let mut owners = self.owners_by(|member| &member.target);
        owners.retain(|id, _| self.handover.owners.contains_key(id));
        owners.extend(self.owners_by(|member| &member.assigned));
        owners
    }

    /// Members own what metadata and the fence give them from now on. What has no token is of a
    /// topic that is gone.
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
