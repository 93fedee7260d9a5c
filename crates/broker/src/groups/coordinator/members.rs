//! Members of a tenure's groups: their questions in, answers out when the group has them.
//!
//! Only a join creates a group. This file decides a group's kind: one with members keeps its kind,
//! and an empty one takes the kind of the member that joins it.

use floe_group::classic::ClassicGroup;
use floe_group::consumer::ConsumerGroup;
use floe_group::{Answer, Event, Membership, Question, Refusal, Ticket};
use floe_metadata::State;
use floe_model::{GroupName, MembershipKind};

use super::{ActiveCoordinator, now_ms};
use crate::core::MemberReply;
use crate::groups::coordinator::proposal;

/// Why a group cannot be taken up as one of the wanted kind.
pub(super) enum Occupancy {
    /// It has members of another kind.
    Members,
    /// The group has no members but is not free yet: the last member's leaving is not recorded, or a member
    /// of another kind is about to join.
    Settling,
}

impl ActiveCoordinator {
    /// A member's question. It is answered when the group does, or refused when this tenure ends.
    pub(super) fn handle_member_request(
        &mut self,
        name: &GroupName,
        request: Question,
        reply: MemberReply,
    ) {
        if matches!(request, Question::ReadOffsets(_)) && !self.is_consumer(name) {
            return drop(reply.send(Ok(Answer::Done)));
        }
        if let Err(refusal) = self.find_for(name, &request) {
            return drop(reply.send(Err(refusal.into())));
        }
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        self.waiting.insert(ticket, reply);
        self.dispatch(name, Event::Question(ticket, request));
        self.unload_if_unused(name);
    }

    /// Makes sure that the group is taken up as one of the kind that the question is for.
    fn find_for(&mut self, name: &GroupName, request: &Question) -> Result<(), Refusal> {
        if matches!(request, Question::Commit(..)) && !self.is_known(name) {
            return Err(Refusal::IllegalGeneration);
        }
        let kind = request
            .kind()
            .unwrap_or_else(|| match self.is_consumer(name) {
                true => MembershipKind::Consumer,
                false => MembershipKind::Classic,
            });
        if !request.is_join() {
            self.check_members(name, kind)?;
        }
        self.find(name, kind).map_err(|occupancy| {
            request.wrong_kind_refusal(kind, matches!(occupancy, Occupancy::Members))
        })
    }

    /// Refuses a member's request if the group cannot have that member.
    fn check_members(&self, name: &GroupName, kind: MembershipKind) -> Result<(), Refusal> {
        let state = self.core.metadata.state();
        let record = state.group(name);
        if kind == MembershipKind::Consumer {
            // A member that was away may find its group deleted. It gets "unknown member" so that it joins
            // again, because clients treat an unknown group as fatal.
            let is_deleted = record.is_none() && state.generation_of(name).0 > 0;
            return match self.is_consumer(name) {
                true => Ok(()),
                false if is_deleted => Err(Refusal::UnknownMember),
                false => Err(Refusal::UnknownGroup),
            };
        }
        let held = self.groups.get(name);
        let is_here = held.is_some_and(|held| held.replication().kind() == kind);
        let has_members = record.is_some_and(|record| !record.members.is_empty());
        match is_here || has_members {
            true => Ok(()),
            false => Err(Refusal::UnknownMember),
        }
    }

    /// Whether the group is a consumer group, or was one last.
    fn is_consumer(&self, name: &GroupName) -> bool {
        let held = self.groups.get(name);
        let kind = held.map(|held| held.replication().kind());
        let state = self.core.metadata.state();
        let recorded = || state.group(name).map(|record| record.kind);
        kind.or_else(recorded) == Some(MembershipKind::Consumer)
    }

    /// Makes sure that the group is taken up as one of `kind`. An empty group of another kind
    /// gives way.
    pub(super) fn find(&mut self, name: &GroupName, kind: MembershipKind) -> Result<(), Occupancy> {
        let held = self.groups.get(name);
        match held {
            Some(held) if held.replication().kind() == kind => return Ok(()),
            Some(held) if held.member_count() > 0 => return Err(Occupancy::Members),
            Some(held) if !held.is_vacant() => return Err(Occupancy::Settling),
            Some(_) | None => {}
        }
        let state = self.core.metadata.state();
        let record = state.group(name).filter(|one| !one.members.is_empty());
        match record.map(|record| record.kind) {
            // This node's metadata may be behind what the controller recorded.
            Some(other) if other != kind && held.is_some() => Err(Occupancy::Settling),
            Some(other) if other != kind => Err(Occupancy::Members),
            Some(_) | None => {
                self.load(name, kind, &state);
                Ok(())
            }
        }
    }

    pub(super) fn load(&mut self, name: &GroupName, kind: MembershipKind, state: &State) {
        let generation = state.generation_of(name);
        let config = &self.core.config;
        let mut group: Box<dyn Membership> = match kind {
            MembershipKind::Classic => {
                let limits = config.classic_groups;
                Box::new(ClassicGroup::new(name.clone(), generation, limits))
            }
            MembershipKind::Consumer | MembershipKind::Native => {
                let (topics, limits) = (self.groups.topics().clone(), config.consumer_groups);
                let name = name.clone();
                Box::new(ConsumerGroup::new(name, kind, generation, topics, limits))
            }
        };
        let actions = match state.group(name) {
            Some(_) => group.restore(now_ms(&self.core), proposal::record(state, name)),
            None => Vec::new(),
        };
        self.groups.insert(name, group);
        self.act(name, actions);
    }
}
