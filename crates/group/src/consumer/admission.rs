//! Handles the membership part of a KIP-848 heartbeat: joining, rejoining, leaving and validating
//! the member epoch.
//!
//! Invariant: a member that rejoins gets a new epoch, so its requests from earlier epochs are
//! stale.

use floe_model::MemberId;

use super::group::ConsumerGroup;
use super::member::{Member, ProfileChange};
use super::{Heartbeat, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::client::{self, Member as _};
use crate::{Client, MemberRefusal};

/// Whether the sender of an accepted heartbeat is still a member of the group or has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stay {
    /// The sender is a member of the group. If `must_tell` is true, the response must include the member's
    /// assignment, because the member may not have received that assignment yet.
    Member { must_tell: bool },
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
        let namesake = instance_id.and_then(|one| client::instance(&self.members, one).cloned());
        let former = namesake.filter(|id| *id != beat.member_id);
        let known = former.as_ref().unwrap_or(&beat.member_id);
        let mut member = match self.members.get(known) {
            Some(other) if former.is_some() && !other.is_away() => {
                return Err(MemberRefusal::UnreleasedInstance);
            }
            Some(member) => member.clone(),
            None => Member {
                client: Client {
                    session_timeout_ms: self.limits.session_timeout_ms,
                    ..Client::default()
                },
                ..Member::new(now_ms)
            },
        };
        let is_new = !self.members.contains_key(known);
        let changed = member
            .update(beat)
            .map_err(|_| MemberRefusal::InvalidPattern)?;
        self.check_limits(known, is_new, &member)?;
        member.last_seen_ms = now_ms;
        // Detect a retried join: the coordinator has already given the member its first epoch, but the member
        // did not receive that response.
        let is_retry = former.is_none() && member.previous_epoch == 0 && member.epoch > 0;
        if former.is_some() || !is_retry {
            member.since.clear();
        }
        if former.is_some() {
            // A restarted static member has a new member id, and inherits the partitions of its old member id.
            (member.epoch, member.previous_epoch) = (0, 0);
            self.is_stale |= changed == ProfileChange::Subscription;
        } else if !is_retry {
            (member.epoch, member.previous_epoch) = (0, 0);
            member.revoking.clear();
            // A static member that left temporarily keeps its partitions when it rejoins. Any other member that
            // rejoins loses its partitions.
            if !is_new && !self.members.get(known).is_some_and(Member::is_away) {
                member.assigned.clear();
            }
            self.is_stale = true;
        } else {
            self.is_stale |= changed == ProfileChange::Subscription;
        }
        self.is_changed |= !is_retry || changed != ProfileChange::Nothing;
        if let Some(former) = former {
            self.members.remove(&former);
        }
        self.members.insert(beat.member_id.clone(), member);
        Ok(Stay::Member { must_tell: true })
    }

    fn go_on(&mut self, now_ms: u64, beat: &Heartbeat) -> Result<Stay, MemberRefusal> {
        self.check_instance(beat)?;
        let known = self.members.get(&beat.member_id);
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
        let mut member = known.clone();
        let changed = member
            .update(beat)
            .map_err(|_| MemberRefusal::InvalidPattern)?;
        if changed != ProfileChange::Nothing {
            self.check_limits(&beat.member_id, false, &member)?;
        }
        self.is_stale |= changed == ProfileChange::Subscription;
        self.is_changed |= changed != ProfileChange::Nothing;
        member.last_seen_ms = now_ms;
        self.members.insert(beat.member_id.clone(), member);
        Ok(Stay::Member { must_tell })
    }

    fn leave(&mut self, now_ms: u64, beat: &Heartbeat) -> Result<Stay, MemberRefusal> {
        self.check_instance(beat)?;
        let known = self.members.get_mut(&beat.member_id);
        let member = known.ok_or(MemberRefusal::UnknownMember)?;
        if beat.member_epoch == STATIC_LEAVE_EPOCH {
            if member.client.instance_id.is_none() {
                return Err(MemberRefusal::Invalid);
            }
            member.epoch = STATIC_LEAVE_EPOCH;
            member.revoking.clear();
            member.last_seen_ms = now_ms;
        } else {
            self.members.remove(&beat.member_id);
            self.is_stale = true;
        }
        self.is_changed = true;
        Ok(Stay::Left(beat.member_epoch))
    }

    fn check_instance(&self, beat: &Heartbeat) -> Result<(), MemberRefusal> {
        let instance_id = beat.instance_id.as_deref();
        client::check_instance(&self.members, Some(&beat.member_id), instance_id)
    }

    /// Returns `GroupFull` if adding or updating this member would exceed the limit on the number of members or
    /// on the size of the group's metadata record.
    fn check_limits(
        &self,
        id: &MemberId,
        is_new: bool,
        member: &Member,
    ) -> Result<(), MemberRefusal> {
        let count = self.members.len() + usize::from(is_new);
        client::check_limits(&self.members, Some(id), count, member.size_bytes())
    }
}
