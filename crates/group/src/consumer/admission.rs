//! Handles the membership part of a KIP-848 heartbeat: joining, rejoining, leaving and validating
//! the member epoch.
//!
//! Invariant: a member that rejoins gets a new epoch, so its requests from earlier epochs are
//! stale.

use super::group::ConsumerGroup;
use super::member::Member;
use super::{Heartbeat, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::{MemberRefusal, client};

/// Whether the sender of an accepted heartbeat is still a member of the group or has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stay {
    /// The sender is a member of the group.
    Member {
        /// Whether the response must include the assignment, because the member may not have received it yet.
        must_tell: bool,
        /// Whether the member has changed its subscription.
        is_resubscribed: bool,
    },
    /// The sender left the group with this epoch.
    Left(i32),
}

impl ConsumerGroup {
    /// Applies a heartbeat to the group's members and their subscriptions.
    pub(super) fn admit(&mut self, now_ms: u64, beat: &Heartbeat) -> Result<Stay, MemberRefusal> {
        match beat.member_epoch {
            JOIN_EPOCH => self.join(now_ms, beat),
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => self.leave(now_ms, beat),
            epoch if epoch > 0 => self.go_on(now_ms, beat),
            _ => Err(MemberRefusal::Invalid),
        }
    }

    fn join(&mut self, now_ms: u64, beat: &Heartbeat) -> Result<Stay, MemberRefusal> {
        let instance_id = beat.instance_id.as_deref();
        let namesake = instance_id.and_then(|one| client::instance(&self.members, one));
        let known_id = namesake.unwrap_or(&beat.member_id).clone();
        let known = self.members.get(&known_id);
        let is_successor = known_id != beat.member_id;
        // A static member does not leave its group in the classic protocol.
        let was_classic = known.is_some_and(|known| known.classic.is_some());
        if is_successor && !was_classic && !known.is_some_and(Member::is_away) {
            return Err(MemberRefusal::UnreleasedInstance);
        }

        let mut member = known.cloned().unwrap_or_else(|| Member::new(now_ms));
        member.forget_subscription();
        let updated = member.update(beat, &self.census);
        updated.map_err(|_| MemberRefusal::InvalidPattern)?;
        self.check_limits(&known_id, &beat.member_id, &member)?;

        let is_resubscribed = known.is_none_or(|known| !known.subscribes_like(&member));
        // The coordinator has already given the member its first epoch, but the response was lost.
        let is_retry =
            !is_successor && !was_classic && member.previous_epoch == 0 && member.epoch > 0;
        self.is_changed |= !is_retry || known != Some(&member);
        self.is_stale |= is_resubscribed || !(is_retry || is_successor);

        if !is_retry {
            // A static member that has restarted keeps its partitions. Any other member that rejoins loses them.
            if !is_successor && !member.is_away() {
                member.assigned.clear();
            }
            member.start_over();
        }
        member.last_seen_ms = now_ms;
        member.client.session_timeout_ms =
            (beat.session_timeout_ms).unwrap_or(self.limits.session_timeout_ms);

        self.remove_member(&known_id);
        // A successor can take the id of a third member, whose partitions then need an owner.
        self.is_stale |= self.members.contains_key(&beat.member_id);
        self.put_member(beat.member_id.clone(), member);
        Ok(Stay::Member {
            must_tell: true,
            is_resubscribed,
        })
    }

    fn go_on(&mut self, now_ms: u64, beat: &Heartbeat) -> Result<Stay, MemberRefusal> {
        self.check_instance(beat)?;
        let known = self.members.get(&beat.member_id);
        let known = known.filter(|member| member.classic.is_none());
        let known = known.ok_or(MemberRefusal::UnknownMember)?;
        let mut must_tell = beat.is_full();
        if beat.member_epoch != known.epoch {
            // A member that missed a response still sends its previous epoch. Accept that epoch if all the
            // partitions that the member reports as owned are still assigned to the member.
            let owned = beat.owned.as_ref();
            let is_late = beat.member_epoch == known.previous_epoch
                && owned.is_some_and(|owned| owned.is_subset(&known.assigned));
            if !is_late {
                return Err(MemberRefusal::FencedMemberEpoch);
            }
            must_tell = true;
        }

        let mut is_resubscribed = false;
        if known.is_changed_by(beat) {
            let mut member = known.clone();
            let updated = member.update(beat, &self.census);
            updated.map_err(|_| MemberRefusal::InvalidPattern)?;
            self.check_limits(&beat.member_id, &beat.member_id, &member)?;

            is_resubscribed = !known.subscribes_like(&member);
            self.is_stale |= is_resubscribed;
            self.is_changed = true;
            self.put_member(beat.member_id.clone(), member);
        }

        if let Some(member) = self.members.get_mut(&beat.member_id) {
            member.last_seen_ms = now_ms;
            // This is not worth a proposal, because a new coordinator takes it from the group's settings.
            if let Some(session_timeout_ms) = beat.session_timeout_ms {
                member.client.session_timeout_ms = session_timeout_ms;
                self.census.note_deadline(member.deadline_ms());
            }
        }
        Ok(Stay::Member {
            must_tell,
            is_resubscribed,
        })
    }

    fn leave(&mut self, now_ms: u64, beat: &Heartbeat) -> Result<Stay, MemberRefusal> {
        self.check_instance(beat)?;
        let known = self.members.get_mut(&beat.member_id);
        let known = known.filter(|member| member.classic.is_none());
        let member = known.ok_or(MemberRefusal::UnknownMember)?;
        if beat.member_epoch == STATIC_LEAVE_EPOCH {
            if member.client.instance_id.is_none() {
                return Err(MemberRefusal::Invalid);
            }
            member.epoch = STATIC_LEAVE_EPOCH;
            member.revoking.clear();
            member.last_seen_ms = now_ms;
        } else {
            self.remove_member(&beat.member_id);
            self.is_stale = true;
        }
        self.is_changed = true;
        Ok(Stay::Left(beat.member_epoch))
    }

    fn check_instance(&self, beat: &Heartbeat) -> Result<(), MemberRefusal> {
        let instance_id = beat.instance_id.as_deref();
        client::check_instance(&self.members, Some(&beat.member_id), instance_id)
    }
}
