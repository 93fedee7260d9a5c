//! The state machine of one classic group, which turns events into actions for the coordinator.
//!
//! `join` handles JoinGroup. `sync` handles SyncGroup, Heartbeat, LeaveGroup and commit validation.
//! `rebalance` moves the group between phases, and `milestones` applies a change once it has been
//! replicated.
//!
//! Invariant: the member list does not change while a proposal is being replicated. Requests that
//! would change it wait in `deferred`, in arrival order.

use std::collections::{BTreeMap, VecDeque};

use floe_model::{Generation, GroupName, Level, MemberId, MembershipKind, TopicName};

use super::member::Member;
use crate::client::Members;
use crate::{
    Action, CONSUMER, Description, Event, GroupState, MemberDescription, MemberRefusal,
    MemberRequest, Membership, Record, Replication, Ticket,
};

/// The maximum number of requests that may wait while a change to the group is being replicated: one for each member of
/// the largest group. Further requests are refused with `Loading`.
const DEFERRED_MAX: usize = 10_000;

/// The node's settings for classic groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How long an empty group waits for more members after the first one joins.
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

/// The rebalance phase of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No members.
    Empty,
    /// Members join the next generation.
    Preparing,
    /// The leader computes the assignment.
    Completing,
    /// Every member has an assignment.
    Stable,
}

/// The initial rebalance delay, during which a previously empty group waits for more members.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatheringWindow {
    /// The end of the current window.
    pub(super) until_ms: u64,
    /// The latest time to which the initial rebalance delay can be extended as more members join.
    pub(super) end_ms: u64,
    /// Whether a member has joined since the initial rebalance delay was started or last extended.
    pub(super) is_grown: bool,
}

/// One classic group on its coordinator.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    pub(super) limits: Limits,
    pub(super) level: Level,
    pub(super) replication: Replication,
    /// The epoch of all members, from a downgrade until the next generation.
    pub(super) inherited_epoch: Option<Generation>,
    /// The protocol type of the current or most recent members. Empty if the group never had any.
    pub(super) protocol_type: String,
    /// The protocol selected for the current generation.
    pub(super) protocol: String,
    /// The leader of the current generation, or `None` if it has left.
    pub(super) leader: Option<MemberId>,
    pub(super) members: Members<Member>,
    /// The member ids that the coordinator has issued to new clients, each with its expiry time. An id stays
    /// here until its client sends a second `JoinGroup` request with that id.
    pub(super) promised: BTreeMap<MemberId, u64>,
    /// No session and no promised id expires before this time. Heartbeats leave it as it is, so that they need no scan.
    pub(super) expiry_ms: Option<u64>,
    /// The size of the latest assignments. It is kept during a rebalance, so that the next assignments have room.
    pub(super) assigned_bytes: usize,
    pub(super) phase: Phase,
    /// The time at which members are removed if they have not joined (in `Preparing`) or synced (in
    /// `Completing`).
    pub(super) deadline_ms: u64,
    pub(super) gathering: Option<GatheringWindow>,
    pub(super) deferred: VecDeque<(Ticket, MemberRequest)>,
    /// The unanswered `JoinGroup` request of a restarted static member whose old member id is being replaced.
    /// The flag is true if the client can be told to skip computing the assignment.
    pub(super) returning: Option<(Ticket, bool)>,
}

impl ClassicGroup {
    /// Creates an empty group. `generation` is 0 for a new group, or the last generation of a
    /// deleted group with the same name.
    #[must_use]
    pub fn new(group: GroupName, generation: Generation, limits: Limits) -> Self {
        Self {
            limits,
            level: Level::NEWEST,
            replication: Replication::new(group, MembershipKind::Classic, generation),
            inherited_epoch: None,
            protocol_type: String::new(),
            protocol: String::new(),
            leader: None,
            members: BTreeMap::new(),
            promised: BTreeMap::new(),
            expiry_ms: None,
            assigned_bytes: 0,
            phase: Phase::Empty,
            deadline_ms: 0,
            gathering: None,
            deferred: VecDeque::new(),
            returning: None,
        }
    }

    pub(super) fn find_expiry(&mut self) {
        let sessions = self.members.values().filter_map(Member::deadline_ms);
        self.expiry_ms = sessions.chain(self.promised.values().copied()).min();
    }

    /// Handles a member's request now, or queues the request for later. `JoinGroup`, `SyncGroup` and
    /// `LeaveGroup` are queued while a change to the group is being replicated. While the coordinator is
    /// loading the group, offset commits are refused so that the client retries, and all other requests are
    /// queued.
    fn arrive(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        request: MemberRequest,
        actions: &mut Vec<Action>,
    ) {
        if self.replication.is_closed() {
            refuse(actions, ticket, MemberRefusal::NotCoordinator);
            return;
        }

        let is_change = matches!(
            request,
            MemberRequest::Join(_) | MemberRequest::Sync(_) | MemberRequest::Leave(_)
        );
        let is_loading = self.replication.is_loading();
        let must_wait = is_loading || (is_change && !self.replication.is_idle());
        if !must_wait {
            self.ask(now_ms, ticket, request, actions);
            return;
        }

        let is_commit = matches!(request, MemberRequest::Commit(..));
        if is_commit || self.deferred.len() >= DEFERRED_MAX {
            refuse(actions, ticket, MemberRefusal::Loading);
        } else {
            self.deferred.push_back((ticket, request));
        }
    }

    fn ask(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        request: MemberRequest,
        actions: &mut Vec<Action>,
    ) {
        let answer = match request {
            MemberRequest::Join(join) => self.join(now_ms, ticket, join, actions),
            MemberRequest::Sync(sync) => self.sync(now_ms, ticket, sync, actions),
            MemberRequest::Heartbeat(claim) => self.heartbeat(now_ms, &claim).map(Some),
            MemberRequest::Leave(departures) => Ok(Some(self.leave(now_ms, &departures, actions))),
            MemberRequest::Commit(claim, _) => self.commit(now_ms, claim).map(Some),
            MemberRequest::ReadOffsets(_)
            | MemberRequest::ConsumerHeartbeat(_)
            | MemberRequest::NativeJoin(_)
            | MemberRequest::NativeHeartbeat(_)
            | MemberRequest::ShareHeartbeat(_)
            | MemberRequest::NativeLeave(_) => Err(MemberRefusal::Invalid),
        };

        // If `answer` is `None`, the request is answered later, when the new generation or the assignment is
        // ready.
        if let Some(answer) = answer.transpose() {
            actions.push(Action::Answer(ticket, answer));
        }
    }
}

impl Membership for ClassicGroup {
    fn restore(&mut self, now_ms: u64, record: Record) -> Vec<Action> {
        // The group's record stores the protocol type only with each member, so a group that is restored
        // without members defaults to `consumer`.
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

        // A stored assignment has an entry for every member, so equal counts mean that the group leader has
        // already sent the assignment.
        let is_assigned = record.assignments.len() == record.members.len();
        self.phase = if self.members.is_empty() {
            Phase::Empty
        } else if is_assigned {
            Phase::Stable
        } else {
            Phase::Completing
        };
        self.assigned_bytes = record.assignments.values().map(Vec::len).sum();

        let fence = self.replication.load(&record);
        self.protocol = record.protocol;
        vec![fence]
    }

    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        let is_tick = matches!(event, Event::Tick);
        let is_routine = event.is_routine();
        if event == Event::Rejoin(self.replication.generation()) && self.replication.is_idle() {
            self.prepare_without(now_ms, &mut actions);
        }
        if let Event::Request(ticket, request) = event {
            self.arrive(now_ms, ticket, request, &mut actions);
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
            let Some((ticket, request)) = self.deferred.pop_front() else {
                break;
            };
            self.ask(now_ms, ticket, request, &mut actions);
        }

        if !is_routine {
            self.find_expiry();
        }
        actions
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        if !self.replication.is_idle() {
            return self.replication.retry_at_ms();
        }
        let phase = match (self.phase, self.gathering) {
            (Phase::Preparing, Some(gathering)) => Some(gathering.until_ms),
            (Phase::Preparing | Phase::Completing, _) => Some(self.deadline_ms),
            (Phase::Empty | Phase::Stable, _) => None,
        };
        self.expiry_ms.into_iter().chain(phase).min()
    }

    fn replication(&self) -> &Replication {
        &self.replication
    }

    fn kind(&self) -> MembershipKind {
        MembershipKind::Classic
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

    fn size_bytes(&self) -> usize {
        self.members_bytes()
    }

    fn growth_bytes(&self, request: &MemberRequest) -> usize {
        match request {
            MemberRequest::Join(join) => self.join_growth_bytes(join),
            MemberRequest::Sync(sync) => self.sync_growth_bytes(sync),
            _ => 0,
        }
    }

    fn set_level(&mut self, level: Level) {
        self.level = level;
    }

    fn state(&self) -> GroupState {
        match self.phase {
            // Report `Empty` even if the empty generation is still being replicated.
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
            let metadata = if is_chosen {
                member.metadata(&self.protocol)
            } else {
                preferred.map_or_else(Vec::new, |one| one.metadata.clone())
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
            protocol: if is_chosen {
                self.protocol.clone()
            } else {
                String::new()
            },
            assignor: None,
            members: self.members.iter().map(describe).collect(),
        }
    }
}

pub(super) fn refuse(actions: &mut Vec<Action>, ticket: Ticket, why: MemberRefusal) {
    actions.push(Action::Answer(ticket, Err(why)));
}

#[cfg(test)]
mod tests;
