//! Applies a proposed change to a classic group after the change has been replicated, and answers the requests
//! that were waiting for that change.
//!
//! Invariant: a new protocol, a new assignment, and the replacement of a static member within a
//! generation take effect only here.

use std::collections::BTreeMap;

use floe_model::{MemberId, MemberRecord};

use super::group::{ClassicGroup, Phase, refuse};
use super::member::Member;
use crate::replication::Milestone;
use crate::{Action, Answer, MemberRefusal, Proposal, Ticket};

impl ClassicGroup {
    pub(super) fn reach(&mut self, now_ms: u64, milestone: Milestone, actions: &mut Vec<Action>) {
        match milestone {
            Milestone::Loaded => {
                for member in self.members.values_mut() {
                    member.last_seen_ms = now_ms;
                }
                self.deadline_ms = now_ms.saturating_add(self.rebalance_timeout_ms());
            }
            Milestone::Done(Proposal::Rebalance { protocol, .. }) => {
                self.begin(now_ms, protocol, actions);
            }
            Milestone::Done(Proposal::Assignments { assignments, .. }) => {
                self.assign(now_ms, assignments, actions);
            }
            Milestone::Done(Proposal::Replacement {
                former,
                heir,
                record,
                ..
            }) => self.replace_former(now_ms, former, &heir, &record, actions),
            Milestone::Closed => self.close(actions),
        }
    }

    /// Starts the new generation and answers the pending JoinGroup requests.
    fn begin(&mut self, now_ms: u64, protocol: String, actions: &mut Vec<Action>) {
        self.protocol = protocol;
        self.inherited_epoch = None;
        if self.members.is_empty() {
            self.phase = Phase::Empty;
            (self.leader, self.assigned_bytes) = (None, 0);
            return;
        }
        self.phase = Phase::Completing;
        self.deadline_ms = now_ms.saturating_add(self.rebalance_timeout_ms());
        let mut waiting = Vec::new();
        for (member_id, member) in &mut self.members {
            member.assignment = Vec::new();
            member.last_seen_ms = now_ms;
            waiting.extend(member.joining.take().map(|one| (one, member_id.clone())));
        }
        for (ticket, member_id) in waiting {
            let answer = Answer::Join(self.join_reply(&member_id));
            actions.push(Action::Answer(ticket, Ok(answer)));
        }
    }

    /// Applies the leader's replicated assignment and answers the pending SyncGroup requests.
    fn assign(
        &mut self,
        now_ms: u64,
        assignments: BTreeMap<MemberId, Vec<u8>>,
        actions: &mut Vec<Action>,
    ) {
        self.phase = Phase::Stable;
        self.assigned_bytes = assignments.values().map(Vec::len).sum();
        for (member_id, assignment) in assignments {
            let Some(member) = self.members.get_mut(&member_id) else {
                continue;
            };
            member.assignment = assignment;
            if let Some(ticket) = member.syncing.take() {
                member.last_seen_ms = now_ms;
                let answer = Answer::Sync(self.sync_reply(&member_id));
                actions.push(Action::Answer(ticket, Ok(answer)));
            }
        }
    }

    /// Replaces a restarted static member's old id (`former`) with its new id (`heir`), without a rebalance.
    ///
    /// A restarted group leader must not compute a new assignment. If its client is too old to be told so, the
    /// `JoinGroup` response names the old id as the leader, so that the client acts as an ordinary member.
    fn replace_former(
        &mut self,
        now_ms: u64,
        former: MemberId,
        heir: &MemberId,
        record: &MemberRecord,
        actions: &mut Vec<Action>,
    ) {
        let Some(mut member) = self.members.remove(&former) else {
            return;
        };
        fence_former(&mut member, actions);
        if let Some((returned, ..)) = Member::restored(record, now_ms) {
            member.update(returned);
        }
        self.members.insert(heir.clone(), member);

        let was_leader = self.leader.as_ref() == Some(&former);
        if was_leader {
            self.leader = Some(heir.clone());
        }

        let Some((ticket, may_skip)) = self.returning.take() else {
            return;
        };
        let mut reply = self.join_reply(heir);
        reply.skips_assignment = was_leader && may_skip;
        if was_leader && !may_skip {
            reply.leader = Some(former);
            reply.members = Vec::new();
        }
        actions.push(Action::Answer(ticket, Ok(Answer::Join(reply))));
    }

    fn close(&mut self, actions: &mut Vec<Action>) {
        let members = self.members.values_mut();
        let mut waiting: Vec<Ticket> = members
            .flat_map(|member| [member.joining.take(), member.syncing.take()])
            .flatten()
            .collect();
        waiting.extend(self.returning.take().map(|(ticket, _)| ticket));
        waiting.extend(self.deferred.drain(..).map(|(ticket, _)| ticket));
        for ticket in waiting {
            refuse(actions, ticket, MemberRefusal::NotCoordinator);
        }
        actions.push(Action::Close);
    }
}

/// Refuses the pending `JoinGroup` and `SyncGroup` requests of a static member that has been replaced by a new
/// member with the same instance id.
pub(super) fn fence_former(member: &mut Member, actions: &mut Vec<Action>) {
    let waiting = [member.joining.take(), member.syncing.take()];
    for ticket in waiting.into_iter().flatten() {
        refuse(actions, ticket, MemberRefusal::FencedInstance);
    }
}
