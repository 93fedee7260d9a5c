//! The membership of one classic group: events in, actions out.
//!
//! Joins are in `join`, what members do within a generation in `sync`, the phases in
//! `rebalance`, and what follows when a decision is replicated in `milestones`.
//!
//! Invariant: while a step is on its way the members are as it described them. What would
//! change them waits in `deferred`, in order.

use std::collections::{BTreeMap, VecDeque};

use floe_model::{Generation, GroupName, MemberId, MembershipKind, TopicName};

use super::member::Member;
use crate::client::Members;
use crate::{
    Action, CONSUMER, Description, Event, GroupState, MemberDescription, Membership, Question,
    Record, Refusal, Replication, Ticket,
};

/// Questions that wait behind one step; more are answered `Loading`.
const DEFERRED_MAX: usize = 10_000;

/// What a node allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How long an empty group waits for more members after the first joined.
    pub initial_rebalance_delay_ms: u32,
    /// The shortest session timeout.
    pub session_timeout_ms_min: u32,
    /// The longest session timeout.
    pub session_timeout_ms_max: u32,
}

impl Default for Limits {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
        }
    }
}

/// How far the generation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No members.
    Empty,
    /// Members join the next generation.
    Preparing,
    /// The leader computes the assignment.
    Completing,
    /// Everybody has an assignment.
    Stable,
}

/// Until when an empty group gathers members.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatheringWindow {
    /// The window ends.
    pub(super) until_ms: u64,
    /// No window ends later.
    pub(super) end_ms: u64,
    /// Somebody joined in the window.
    pub(super) is_grown: bool,
}

/// One classic group on its coordinator.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    pub(super) limits: Limits,
    pub(super) replication: Replication,
    /// Of its members, or of the last ones; empty if there never were any.
    pub(super) protocol_type: String,
    /// Of this generation.
    pub(super) protocol: String,
    /// Of this generation, as long as it is a member.
    pub(super) leader: Option<MemberId>,
    pub(super) members: Members<Member>,
    /// Ids given to new members that are to come back with them, and until when.
    pub(super) promised: BTreeMap<MemberId, u64>,
    pub(super) phase: Phase,
    /// Preparing: when those who did not join are out. Completing: those who did not sync.
    pub(super) deadline_ms: u64,
    pub(super) gathering: Option<GatheringWindow>,
    pub(super) deferred: VecDeque<(Ticket, Question)>,
    /// The pending join of a static member that is replacing its former id, and whether it may skip the assignment.
    pub(super) returning: Option<(Ticket, bool)>,
}

impl ClassicGroup {
    /// A group without members. `generation` is where its counter stands: 0 if it never was, or the
    /// last one of a deleted group.
    #[must_use]
    pub fn new(group: GroupName, generation: Generation, limits: Limits) -> Self {
        Self {
            limits,
            replication: Replication::new(group, MembershipKind::Classic, generation),
            protocol_type: String::new(),
            protocol: String::new(),
            leader: None,
            members: BTreeMap::new(),
            promised: BTreeMap::new(),
            phase: Phase::Empty,
            deadline_ms: 0,
            gathering: None,
            deferred: VecDeque::new(),
            returning: None,
        }
    }

    /// Defers joins, syncs and leaves while a step is being replicated. While the first fence is loading it
    /// defers every request, except that a commit is refused so that the client retries.
    fn arrive(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        question: Question,
        actions: &mut Vec<Action>,
    ) {
        let is_change = matches!(
            question,
            Question::Join(_) | Question::Sync(_) | Question::Leave(_)
        );
        let is_commit = matches!(question, Question::Commit(..));
        let is_loading = self.replication.is_loading();
        let waits = is_loading || (is_change && !self.replication.is_idle());
        match () {
            () if self.replication.is_closed() => refuse(actions, ticket, Refusal::NotCoordinator),
            () if !waits => self.ask(now_ms, ticket, question, actions),
            () if is_commit || self.deferred.len() >= DEFERRED_MAX => {
                refuse(actions, ticket, Refusal::Loading);
            }
            () => self.deferred.push_back((ticket, question)),
        }
    }

    fn ask(&mut self, now_ms: u64, ticket: Ticket, question: Question, actions: &mut Vec<Action>) {
        let answer = match question {
            Question::Join(join) => self.join(now_ms, ticket, join, actions),
            Question::Sync(sync) => self.sync(now_ms, ticket, sync, actions),
            Question::Heartbeat(claim) => self.heartbeat(now_ms, &claim).map(Some),
            Question::Leave(departures) => Ok(Some(self.leave(now_ms, &departures, actions))),
            Question::Commit(claim, _) => self.commit(now_ms, claim).map(Some),
            Question::ReadOffsets(_)
            | Question::ConsumerHeartbeat(_)
            | Question::NativeJoin(_)
            | Question::NativeHeartbeat(_)
            | Question::NativeLeave(_) => Err(Refusal::Invalid),
        };
        // Whoever has no answer yet waits for the generation or for its assignment.
        let answer = answer.transpose();
        actions.extend(answer.map(|answer| Action::Answer(ticket, answer)));
    }
}

impl Membership for ClassicGroup {
    fn restore(&mut self, now_ms: u64, record: Record) -> Vec<Action> {
        // The record keeps the protocol type only in its members, so an empty group defaults to `consumer`.
        CONSUMER.clone_into(&mut self.protocol_type);
        for (member_id, recorded) in &record.members {
            let Some((mut member, protocol_type, is_leader)) = Member::restored(recorded, now_ms)
            else {
                continue;
            };
            if let Some(assignment) = record.assignments.get(member_id) {
                member.assignment.clone_from(assignment);
            }
            self.protocol_type = protocol_type;
            if is_leader {
                self.leader = Some(member_id.clone());
            }
            self.members.insert(member_id.clone(), member);
        }
        self.phase = match () {
            () if self.members.is_empty() => Phase::Empty,
            // The leader names every member, so that a stored assignment is recognised.
            () if record.assignments.len() == record.members.len() => Phase::Stable,
            () => Phase::Completing,
        };
        let fence = self.replication.load(&record);
        self.protocol = record.protocol;
        vec![fence]
    }

    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        let is_tick = matches!(event, Event::Tick);
        if let Event::Question(ticket, question) = event {
            self.arrive(now_ms, ticket, question, &mut actions);
        } else if let Some(milestone) = self.replication.on_event(now_ms, event, &mut actions) {
            self.reach(now_ms, milestone, &mut actions);
        }
        if is_tick {
            self.expire(now_ms, &mut actions);
        }
        loop {
            self.advance(now_ms, &mut actions);
            if !self.replication.is_idle() {
                break;
            }
            let Some((ticket, question)) = self.deferred.pop_front() else {
                break;
            };
            self.ask(now_ms, ticket, question, &mut actions);
        }
        actions
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        if !self.replication.is_idle() {
            return self.replication.retry_at_ms();
        }
        let sessions = self.members.values().filter_map(Member::deadline_ms).min();
        let promised = self.promised.values().copied().min();
        let phase = match (self.phase, self.gathering) {
            (Phase::Preparing, Some(gathering)) => Some(gathering.until_ms),
            (Phase::Preparing | Phase::Completing, _) => Some(self.deadline_ms),
            (Phase::Empty | Phase::Stable, _) => None,
        };
        [sessions, promised, phase].into_iter().flatten().min()
    }

    fn replication(&self) -> &Replication {
        &self.replication
    }

    fn is_vacant(&self) -> bool {
        self.phase == Phase::Empty
            && self.promised.is_empty()
            && self.deferred.is_empty()
            && self.replication.is_idle()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn state(&self) -> GroupState {
        match self.phase {
            // The generation without members may be on its way.
            _ if self.members.is_empty() => GroupState::Empty,
            Phase::Empty => GroupState::Empty,
            Phase::Preparing => GroupState::PreparingRebalance,
            Phase::Completing => GroupState::CompletingRebalance,
            Phase::Stable => GroupState::Stable,
        }
    }

    fn protocol_type(&self) -> &str {
        &self.protocol_type
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.members.values().any(|member| {
            let metadata = member.protocols.first().map(|one| one.metadata.as_slice());
            let topics = metadata.and_then(super::subscribed_topics);
            topics.is_none_or(|topics| topics.contains(topic))
        })
    }

    fn describe(&self) -> Description {
        let is_chosen = matches!(self.phase, Phase::Completing | Phase::Stable);
        let describe = |(member_id, member): (&MemberId, &Member)| {
            let preferred = member.protocols.first();
            let metadata = match is_chosen {
                true => member.metadata(&self.protocol),
                false => preferred.map_or_else(Vec::new, |one| one.metadata.clone()),
            };
            let topics = super::subscribed_topics(&metadata).unwrap_or_default();
            MemberDescription {
                topics: topics
                    .into_iter()
                    .filter_map(|topic| TopicName::new(topic).ok())
                    .collect(),
                metadata,
                assignment: match self.phase {
                    Phase::Stable => member.assignment.clone(),
                    Phase::Empty | Phase::Preparing | Phase::Completing => Vec::new(),
                },
                ..MemberDescription::new(member_id, &member.client)
            }
        };
        Description {
            kind: MembershipKind::Classic,
            state: self.state(),
            generation: self.replication.generation(),
            epoch: 0,
            protocol_type: self.protocol_type.clone(),
            protocol: match is_chosen {
                true => self.protocol.clone(),
                false => String::new(),
            },
            assignor: None,
            members: self.members.iter().map(describe).collect(),
        }
    }
}

pub(super) fn refuse(actions: &mut Vec<Action>, ticket: Ticket, why: Refusal) {
    actions.push(Action::Answer(ticket, Err(why)));
}

#[cfg(test)]
mod tests;
