//! The way of one of Kafka's members to its target: a step with each heartbeat.
//!
//! Invariant: no partition is assigned to two members, and none to one while another was told to
//! give it up and has not said that it did, left, or was put out. A member that gave something up is in a new
//! epoch: what it committed in the one before is stale.

use std::collections::BTreeSet;

use floe_model::TopicIdPartition;

use super::admission::Stay;
use super::group::ConsumerGroup;
use super::member::Member;
use super::{Heartbeat, HeartbeatReply};
use crate::Refusal;

impl ConsumerGroup {
    /// Takes the member of an admitted heartbeat a step to its target.
    pub(super) fn answer(
        &mut self,
        now_ms: u64,
        beat: &Heartbeat,
        stay: Stay,
    ) -> Result<HeartbeatReply, Refusal> {
        let must_tell = match stay {
            Stay::Member { must_tell } => must_tell,
            Stay::Left(member_epoch) => {
                return Ok(HeartbeatReply {
                    member_epoch,
                    assignment: None,
                });
            }
        };
        // What else came with it may have taken it out.
        let member = self.members.remove(&beat.member_id);
        let mut member = member.ok_or(Refusal::UnknownMember)?;
        let before = (member.epoch, member.assigned.clone(), member.revoking.len());
        if !member.is_away() {
            self.reconcile(now_ms, &mut member, beat.owned.as_ref());
            member.date_partitions();
        }
        let is_told = !must_tell && member.assigned == before.1;
        self.is_changed |= (member.epoch, member.revoking.len()) != (before.0, before.2)
            || member.assigned != before.1;
        let reply = HeartbeatReply {
            member_epoch: member.epoch,
            assignment: (!is_told).then(|| member.assigned.clone()),
        };
        self.members.insert(beat.member_id.clone(), member);
        Ok(reply)
    }

    /// One step of a member that is not among `members` at the moment: first it gives up, then
    /// it gets what nobody else has. Its epoch moves on when it owes nothing.
    fn reconcile(
        &self,
        now_ms: u64,
        member: &mut Member,
        owned: Option<&BTreeSet<TopicIdPartition>>,
    ) {
        let may_hold = |partitions: &BTreeSet<TopicIdPartition>| {
            owned.is_none_or(|owned| !owned.is_disjoint(partitions))
        };
        if member.is_settled(self.epoch)
            || (!member.revoking.is_empty() && may_hold(&member.revoking))
        {
            return;
        }
        let surplus: BTreeSet<_> = member
            .assigned
            .difference(&member.target)
            .copied()
            .collect();
        member.assigned.retain(|id| !surplus.contains(id));
        if !surplus.is_empty() && may_hold(&surplus) {
            (member.revoking, member.revoking_since_ms) = (surplus, now_ms);
            return;
        }
        member.revoking.clear();
        let missing = member.target.difference(&member.assigned);
        let is_free = |id: &&TopicIdPartition| {
            let mut others = self.members.values();
            !others.any(|other| other.assigned.contains(*id) || other.revoking.contains(*id))
        };
        let gained: Vec<_> = missing.filter(is_free).copied().collect();
        member.assigned.extend(gained);
        if member.epoch != self.epoch {
            member.previous_epoch = std::mem::replace(&mut member.epoch, self.epoch);
        }
    }
}
