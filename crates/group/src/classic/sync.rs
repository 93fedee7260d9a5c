//! Handles SyncGroup, Heartbeat and LeaveGroup for a classic group, and validates offset commits.

use std::collections::BTreeMap;

use floe_model::MemberId;
use floe_model::ordering::CollectMap as _;

use super::group::{ClassicGroup, Phase, refuse};
use super::{Sync, SyncReply};
use crate::client;
use crate::offsets::Committer;
use crate::{Action, Answer, Claim, Departure, MemberRefusal, Proposal, Ticket};

impl ClassicGroup {
    /// Handles a SyncGroup request. Returns `None` if the response must wait for the leader's
    /// assignment.
    pub(super) fn sync(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        sync: Sync,
        actions: &mut Vec<Action>,
    ) -> Result<Option<Answer>, MemberRefusal> {
        self.check_generation(&sync.claim)?;
        let member_id = sync.claim.member_id;

        let differs = |given: Option<String>, own: &str| given.is_some_and(|given| given != own);
        if differs(sync.protocol_type, &self.protocol_type) {
            return Err(MemberRefusal::InconsistentProtocol);
        }
        match self.phase {
            Phase::Empty => return Err(MemberRefusal::UnknownMember),
            Phase::Preparing => return Err(MemberRefusal::RebalanceInProgress),
            Phase::Completing | Phase::Stable => {}
        }
        if differs(sync.protocol, &self.protocol) {
            return Err(MemberRefusal::InconsistentProtocol);
        }

        let is_stable = self.phase == Phase::Stable;
        let is_leader = self.leader.as_ref() == Some(&member_id);
        let assignments = if is_leader && !is_stable {
            Some(self.assignments(sync.assignments)?)
        } else {
            None
        };

        let member = self.members.get_mut(&member_id);
        let member = member.ok_or(MemberRefusal::UnknownMember)?;
        member.last_seen_ms = now_ms;
        if is_stable {
            return Ok(Some(Answer::Sync(self.sync_reply(&member_id))));
        }

        if let Some(former) = member.syncing.replace(ticket) {
            refuse(actions, former, MemberRefusal::RebalanceInProgress);
        }
        if let Some(assignments) = assignments {
            let generation = self.replication.generation();
            let proposal = Proposal::Assignments {
                generation,
                assignments,
            };
            self.replication.propose(proposal, actions);
        }
        Ok(None)
    }

    /// Builds an assignment for every member from those that the group leader sent. A member that the leader
    /// omitted gets an empty assignment.
    fn assignments(
        &self,
        given: Vec<(MemberId, Vec<u8>)>,
    ) -> Result<BTreeMap<MemberId, Vec<u8>>, MemberRefusal> {
        let mut given = given.into_iter().collect_map();
        let members = self.members.keys();
        let assignments = members
            .map(|id| (id.clone(), given.remove(id).unwrap_or_default()))
            .collect_map();
        let bytes: usize = assignments.values().map(Vec::len).sum();
        match bytes <= client::group_bytes_max(self.level) {
            true => Ok(assignments),
            false => Err(MemberRefusal::AssignmentsTooLarge),
        }
    }

    pub(super) fn sync_reply(&self, member_id: &MemberId) -> SyncReply {
        let member = self.members.get(member_id);
        SyncReply {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: member.map_or_else(Vec::new, |member| member.assignment.clone()),
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        now_ms: u64,
        claim: &Claim,
    ) -> Result<Answer, MemberRefusal> {
        match self.see(now_ms, claim)? {
            Phase::Preparing => Err(MemberRefusal::RebalanceInProgress),
            Phase::Empty | Phase::Completing | Phase::Stable => Ok(Answer::Done),
        }
    }

    /// Validates an offset commit. While the group is preparing a rebalance, members may still
    /// commit for the old generation. Once the new generation has started, commits are refused
    /// until the assignment is complete.
    pub(super) fn commit(&mut self, now_ms: u64, claim: Claim) -> Result<Answer, MemberRefusal> {
        if self.see(now_ms, &claim)? == Phase::Completing {
            return Err(MemberRefusal::RebalanceInProgress);
        }

        Ok(Answer::Commit(match self.inherited_epoch {
            Some(epoch) => Committer::Consumer {
                member_id: claim.member_id,
                member_epoch: epoch.0,
            },
            None => Committer::Classic {
                member_id: claim.member_id,
                generation: claim.generation,
            },
        }))
    }

    /// Validates the member and its generation, refreshes its session, and returns the group's
    /// phase.
    fn see(&mut self, now_ms: u64, claim: &Claim) -> Result<Phase, MemberRefusal> {
        self.check_generation(claim)?;
        if let Some(member) = self.members.get_mut(&claim.member_id) {
            member.last_seen_ms = now_ms;
        }
        Ok(self.phase)
    }

    /// Returns an error if the sender is not a member or does not have the current generation.
    fn check_generation(&self, claim: &Claim) -> Result<(), MemberRefusal> {
        let (id, instance_id) = (&claim.member_id, claim.instance_id.as_deref());
        client::check_instance(&self.members, Some(id), instance_id)?;
        let is_current = claim.generation == self.generation();
        match self.members.contains_key(id) {
            true if is_current => Ok(()),
            true => Err(MemberRefusal::IllegalGeneration),
            false => Err(MemberRefusal::UnknownMember),
        }
    }

    pub(super) fn leave(
        &mut self,
        now_ms: u64,
        departures: &[Departure],
        actions: &mut Vec<Action>,
    ) -> Answer {
        let count = self.members.len();
        let outcomes = departures.iter().map(|one| {
            let member_id = client::departing(&self.members, one)?;
            let was_promised = self.promised.remove(&member_id).is_some();
            match was_promised || self.remove(&member_id, actions) {
                true => Ok(()),
                false => Err(MemberRefusal::UnknownMember),
            }
        });
        let outcomes = outcomes.collect();
        if self.members.len() < count {
            self.prepare_without(now_ms, actions);
        }
        Answer::Leave(outcomes)
    }

    /// Removes a member. Returns whether it was in the group.
    pub(super) fn remove(&mut self, member_id: &MemberId, actions: &mut Vec<Action>) -> bool {
        let Some(member) = self.members.remove(member_id) else {
            return false;
        };
        for ticket in [member.joining, member.syncing].into_iter().flatten() {
            refuse(actions, ticket, MemberRefusal::UnknownMember);
        }
        if self.leader.as_ref() == Some(member_id) {
            self.leader = None;
        }
        true
    }
}
