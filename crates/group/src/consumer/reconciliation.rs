//! Moves a KIP-848 member toward its target assignment, one step per heartbeat.
//!
//! Invariants:
//! - A partition is never assigned to two members.
//! - A revoked partition is reassigned only after its owner confirms the release, leaves or is
//!   removed.
//! - A released partition is reassigned only after its former owner has moved to a new epoch, and so can no longer
//!   commit offsets for it.
//! - A member keeps its epoch while its subscription and its partitions stay the same. Otherwise the heartbeat of every
//!   member would rewrite the group's record after any change.
//! - A changed assignment is repeated in every response until the member reports it as owned.

use std::collections::BTreeSet;

use floe_model::{MemberId, TopicIdPartition};

use super::admission::Stay;
use super::census::Census;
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
        let (must_tell, is_resubscribed) = match stay {
            Stay::Member {
                must_tell,
                is_resubscribed,
            } => (must_tell, is_resubscribed),
            Stay::Left(member_epoch) => {
                return Ok(HeartbeatReply {
                    member_epoch,
                    assignment: None,
                });
            }
        };

        let owned = beat.owned.as_ref();
        let is_reassigned = self.reconcile(now_ms, &beat.member_id, owned, is_resubscribed);

        // Another request in the same batch may have removed the member.
        let member = self.members.get_mut(&beat.member_id);
        let member = member.ok_or(MemberRefusal::UnknownMember)?;

        // After a timeout, librdkafka sends an ordinary heartbeat, which need not reveal that a response was lost.
        let must_repeat = member.is_unconfirmed && owned != Some(&member.assigned);
        member.is_unconfirmed = is_reassigned || must_repeat;

        Ok(HeartbeatReply {
            member_epoch: member.epoch,
            assignment: (must_tell || member.is_unconfirmed).then(|| member.assigned.clone()),
        })
    }

    /// Moves a member one step toward its target assignment, and returns whether its assignment has changed.
    ///
    /// The member must first release the partitions that are not in its target assignment. It then receives those that no
    /// member holds, and advances to the group's epoch. With `must_advance`, it advances even if its partitions stay.
    pub(super) fn reconcile(
        &mut self,
        now_ms: u64,
        member_id: &MemberId,
        owned: Option<&BTreeSet<TopicIdPartition>>,
        must_advance: bool,
    ) -> bool {
        let gains_max = self.gains_max();
        let Some(member) = self.members.get_mut(member_id) else {
            return false;
        };
        let may_hold = |partitions: &BTreeSet<TopicIdPartition>| {
            !partitions.is_empty() && owned.is_none_or(|owned| !owned.is_disjoint(partitions))
        };
        if member.is_away() || may_hold(&member.revoking) {
            return false;
        }

        let surplus = &member.assigned - &member.target;
        if !surplus.is_empty() {
            member.assigned = &member.assigned - &surplus;
        }
        if may_hold(&surplus) {
            // The member keeps its epoch, so it can still commit for what it has just released.
            member.revoking.extend(surplus);
            member.revoking_since_ms = now_ms;
            self.is_changed = true;
            return true;
        }

        let gained = member.free_targets(&self.census).take(gains_max);
        let gained: Vec<_> = gained.collect();
        let is_reassigned = !surplus.is_empty() || !gained.is_empty();
        let is_due = member.epoch == 0 || (must_advance && member.epoch != self.epoch);
        if !is_reassigned && member.revoking.is_empty() && !is_due {
            return false;
        }

        member.revoking.clear();
        member.assigned.extend(&gained);
        self.census.held_count += gained.len();
        self.census.held.extend(gained);
        if member.epoch != self.epoch {
            member.previous_epoch = std::mem::replace(&mut member.epoch, self.epoch);
        }
        member.date_partitions();
        self.is_changed = true;
        is_reassigned
    }
}

impl Member {
    /// The partitions that the member is due to receive, and that no member holds.
    pub(super) fn free_targets(&self, census: &Census) -> impl Iterator<Item = TopicIdPartition> {
        let missing = self.target.difference(&self.assigned).copied();
        missing.filter(|id| !census.held.contains(id))
    }
}
