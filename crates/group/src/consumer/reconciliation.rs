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
//! - Nothing is revoked from a member that is still taking partitions. Its report would omit them, which looks like their
//!   release.

use std::collections::BTreeSet;

use floe_model::{MemberId, TopicIdPartition};

use super::admission::Stay;
use super::census::Census;
use super::group::ConsumerGroup;
use super::member::Member;
use super::{Heartbeat, HeartbeatReply};
use crate::{MemberRefusal, Topics};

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

        // Another request in the same batch may have removed the member.
        let member = self.members.get_mut(&beat.member_id);
        let member = member.ok_or(MemberRefusal::UnknownMember)?;
        let owned = beat.owned.as_ref();
        let is_joining = member.epoch == 0;
        member.note_report(now_ms, owned);

        let mut is_reassigned = false;
        if is_joining || !member.must_report_first(now_ms, &self.topics) {
            is_reassigned = self.reconcile(now_ms, &beat.member_id, owned, is_resubscribed);
        }

        let member = self.members.get_mut(&beat.member_id);
        let member = member.ok_or(MemberRefusal::UnknownMember)?;
        member.unreported.retain(|id| member.assigned.contains(id));

        // After a timeout, librdkafka sends an ordinary heartbeat, which need not reveal that a response was lost.
        let is_unconfirmed = !member.unreported.is_empty() || !member.revoking.is_empty();
        let must_tell = must_tell || is_reassigned || is_unconfirmed;
        Ok(HeartbeatReply {
            member_epoch: member.epoch,
            assignment: must_tell.then(|| member.assigned.clone()),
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
        if member.classic.is_none() {
            member.unreported.extend(&gained);
        }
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
    /// Records the partitions that a heartbeat lists as owned. `None` means that they have not changed.
    fn note_report(&mut self, now_ms: u64, owned: Option<&BTreeSet<TopicIdPartition>>) {
        let was_reported = self.unreported.is_empty();
        if let Some(owned) = owned {
            self.unreported = &self.assigned - owned;
        }
        if was_reported || self.unreported.is_empty() {
            self.reported_at_ms = now_ms;
        }
    }

    /// Whether a revocation has to wait, because the member may be about to consume partitions that it has not reported.
    /// A client does that within its rebalance timeout, unless their topic was deleted or is no longer subscribed.
    fn must_report_first(&self, now_ms: u64, topics: &Topics) -> bool {
        let waited_ms = now_ms.saturating_sub(self.reported_at_ms);
        let is_overdue = waited_ms >= u64::from(self.client.rebalance_timeout_ms);
        if self.unreported.is_empty() || is_overdue || self.assigned.is_subset(&self.target) {
            return false;
        }

        let names = self.reads(topics);
        let shapes = names.iter().filter_map(|name| topics.get(name));
        let topic_ids: BTreeSet<_> = shapes.map(|shape| shape.topic_id).collect();
        let mut unreported = self.unreported.iter();
        unreported.any(|id| topic_ids.contains(&id.topic_id))
    }

    /// The partitions that the member is due to receive, and that no member holds.
    pub(super) fn free_targets(&self, census: &Census) -> impl Iterator<Item = TopicIdPartition> {
        let missing = self.target.difference(&self.assigned).copied();
        missing.filter(|id| !census.held.contains(id))
    }
}
