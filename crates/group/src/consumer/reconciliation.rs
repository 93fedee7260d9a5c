//! Moves a KIP-848 member toward its target assignment, one step per heartbeat.
//!
//! Invariants:
//! - A partition is never assigned to two members.
//! - A revoked partition is reassigned only after its owner confirms the release, leaves or is
//!   removed.
//! - A released partition is reassigned only after its former owner has moved to a new epoch, and so can no longer
//!   commit offsets for it.

use std::collections::BTreeSet;

use floe_model::TopicIdPartition;

use super::admission::Stay;
use super::group::ConsumerGroup;
use super::member::Member;
use super::{Heartbeat, HeartbeatReply};
use crate::MemberRefusal;

impl ConsumerGroup {
    /// Moves the sender of an accepted heartbeat one step toward its target assignment, and builds the
    /// response.
    pub(super) fn answer(
        &mut self,
        now_ms: u64,
        beat: &Heartbeat,
        stay: Stay,
    ) -> Result<HeartbeatReply, MemberRefusal> {
        let must_tell = match stay {
            Stay::Member { must_tell } => must_tell,
            Stay::Left(member_epoch) => {
                return Ok(HeartbeatReply {
                    member_epoch,
                    assignment: None,
                });
            }
        };
        // Another request in the same batch may have removed the member.
        let member = self.members.remove(&beat.member_id);
        let mut member = member.ok_or(MemberRefusal::UnknownMember)?;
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

    /// Moves `member` one step toward its target assignment. The member must first release the partitions that
    /// are not in its target assignment. Once it has released them, the member advances to the group's epoch
    /// and receives those target partitions that no other member holds.
    ///
    /// The caller has temporarily taken `member` out of `self.members`.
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
            // The member keeps its epoch, so it can still commit for what it has just released.
            member.revoking.extend(surplus);
            member.revoking_since_ms = now_ms;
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
