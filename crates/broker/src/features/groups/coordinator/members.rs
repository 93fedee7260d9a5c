//! Routes the request of a member to its group, and loads the group with the right protocol.
//!
//! Invariants:
//! - Only a join creates a group.
//! - A group with members can change only between Kafka's two protocols, which the group itself decides. An empty group
//!   takes the kind of the member that joins it, but never changes from or to a share group.

use floe_group::consumer::ConsumerGroup;
use floe_group::share::ShareGroup;
use floe_group::{Answer, Event, KafkaGroup, MemberRefusal, MemberRequest, Membership, Ticket};
use floe_metadata::State;
use floe_model::{GroupName, Level, MembershipKind};

use super::{ActiveCoordinator, now_ms};
use crate::features::groups::coordinator::proposal;
use crate::features::groups::request::MemberReply;

/// Why a consumer group cannot be loaded with the requested membership protocol.
pub(super) enum Occupancy {
    /// It has members of another kind.
    Members,
    /// The group has no members, but cannot switch to another membership protocol yet. Either the departure of the last
    /// member has not been stored, or a member that uses a different protocol is about to join.
    Settling,
}

impl ActiveCoordinator {
    /// Passes a member's request to its group. The request fails if this coordinator stops being active before
    /// the group responds.
    pub(super) fn handle_member_request(
        &mut self,
        name: &GroupName,
        request: MemberRequest,
        reply: MemberReply,
    ) {
        if matches!(request, MemberRequest::ReadOffsets(_)) && !self.is_consumer(name) {
            return drop(reply.send(Ok(Answer::Done)));
        }
        // An upgrade resolves the topic names in the stored assignment, which may be newer than the group's topics.
        let state = self.core.metadata.state();
        if request.is_join() && !self.layout.is_at(&state) {
            self.follow_topics(&state);
        }

        self.note_expelled(name, &request);
        if self.must_wait(&state, name, &request) {
            return drop(reply.send(Err(self.refusal_of_waiting(name, &request).into())));
        }

        if let Err(refusal) = self.find_for(name, &request) {
            if request.is_join()
                && matches!(
                    refusal,
                    MemberRefusal::UnknownGroup | MemberRefusal::InconsistentProtocol
                )
            {
                self.warn(name, "refused a member: native groups, share groups and Kafka's consumer groups cannot be mixed");
            }
            return drop(reply.send(Err(refusal.into())));
        }
        match self.admit(name, &request) {
            Ok(bytes) => self.groups.add_pending(name, bytes),
            Err(refusal) => {
                self.unload_if_unused(name);
                return drop(reply.send(Err(refusal)));
            }
        }
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        if !self.silence.hear(name, request.sender(), ticket) {
            return drop(reply.send(Err(MemberRefusal::Loading.into())));
        }
        self.waiting.insert(ticket, reply);
        self.dispatch(name, Event::Request(ticket, request));
        self.unload_if_unused(name);
    }

    /// Ensures that the consumer group is in memory and uses the same membership protocol as `request`.
    fn find_for(&mut self, name: &GroupName, request: &MemberRequest) -> Result<(), MemberRefusal> {
        if matches!(request, MemberRequest::Commit(..)) && !self.is_known(name) {
            return Err(MemberRefusal::IllegalGeneration);
        }
        let kind = request
            .kind()
            .unwrap_or_else(|| match self.is_consumer(name) {
                true => MembershipKind::Consumer,
                false => MembershipKind::Classic,
            });
        let held = self.groups.get(name).filter(|held| held.member_count() > 0);
        if is_kafka(kind) && held.is_some_and(|held| is_kafka(held.kind())) {
            return Ok(());
        }

        let stored = self
            .coordinator
            .stored_kind(&self.core.metadata.state(), name);
        if stored.is_some_and(|it| (it == MembershipKind::Share) != (kind == MembershipKind::Share))
        {
            return Err(request.wrong_kind_refusal(kind, true));
        }
        if !request.is_join() {
            self.check_members(name, kind)?;
        }
        self.find(name, kind).map_err(|occupancy| {
            request.wrong_kind_refusal(kind, matches!(occupancy, Occupancy::Members))
        })
    }

    /// Refuses a request if its sender cannot be a member of the consumer group, for example because the group does not
    /// exist.
    fn check_members(&self, name: &GroupName, kind: MembershipKind) -> Result<(), MemberRefusal> {
        let state = self.core.metadata.state();
        let record = state.group(name);

        // The group may have been deleted while the member was away. Respond with "unknown member" so that
        // it rejoins, because clients treat an unknown group as fatal.
        let is_deleted = record.is_none() && state.generation_of(name).0 > 0;
        if kind == MembershipKind::Share && !is_deleted && !self.is_known(name) {
            return Err(MemberRefusal::UnknownGroup);
        }
        if kind == MembershipKind::Consumer {
            let may_be_downgraded = state.level() >= Level::LARGE_GROUPS
                && record.is_some_and(|record| record.kind == MembershipKind::Classic);
            return match self.is_consumer(name) {
                true => Ok(()),
                false if is_deleted || may_be_downgraded => Err(MemberRefusal::UnknownMember),
                false => Err(MemberRefusal::UnknownGroup),
            };
        }

        let held = self.groups.get(name);
        let is_local = held.is_some_and(|held| held.kind() == kind);
        let has_members = record.is_some_and(|record| !record.members.is_empty());
        match is_local || has_members {
            true => Ok(()),
            false => Err(MemberRefusal::UnknownMember),
        }
    }

    /// Whether the group uses the KIP-848 protocol, or used it last.
    fn is_consumer(&self, name: &GroupName) -> bool {
        let held = self.groups.get(name);
        let kind = held.map(|held| held.kind());
        let state = self.core.metadata.state();
        let recorded = || state.group(name).map(|record| record.kind);
        kind.or_else(recorded) == Some(MembershipKind::Consumer)
    }

    /// Ensures that the consumer group is in memory and uses the membership protocol `kind`. An empty group that uses
    /// another protocol is replaced.
    pub(super) fn find(&mut self, name: &GroupName, kind: MembershipKind) -> Result<(), Occupancy> {
        let held = self.groups.get(name);
        match held {
            Some(held) if held.kind() == kind => return Ok(()),
            Some(held) if held.member_count() > 0 => return Err(Occupancy::Members),
            Some(held) if !held.is_vacant() => return Err(Occupancy::Settling),
            Some(_) | None => {}
        }
        let state = self.core.metadata.state();
        let record = state.group(name).filter(|one| !one.members.is_empty());
        match record.map(|record| record.kind) {
            // The metadata lists members, but the group in memory is empty, so this node's metadata is probably stale.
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
        let topics = self.groups.topics().clone();
        let limits = self.feature.consumer_timeouts(state, name);
        let mut group: Box<dyn Membership> = match kind {
            MembershipKind::Classic | MembershipKind::Consumer => {
                let classic_limits = self.core.config.classic_groups;
                Box::new(KafkaGroup::new(
                    name.clone(),
                    kind,
                    generation,
                    topics,
                    classic_limits,
                    limits,
                ))
            }
            MembershipKind::Share => Box::new(ShareGroup::new(name.clone(), generation, topics)),
            MembershipKind::Native => Box::new(ConsumerGroup::new(
                name.clone(),
                kind,
                generation,
                topics,
                limits,
            )),
        };
        let actions = match state.group(name) {
            Some(_) => group.restore(now_ms(&self.core), proposal::record(state, name)),
            None => Vec::new(),
        };
        self.groups.insert(name, group, !self.is_recorded(name));
        self.execute(name, actions);
    }
}

pub(super) fn is_kafka(kind: MembershipKind) -> bool {
    matches!(kind, MembershipKind::Classic | MembershipKind::Consumer)
}
