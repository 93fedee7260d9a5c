//! The members of a share group (KIP-932).
//!
//! The assignment tells clients where to fetch, and fences nothing, because the partitions' leaders lock the records. A
//! partition therefore moves to another member without being revoked first (ADR 90).
//!
//! Invariants:
//! - Members learn of a change only after it has been replicated, so a new coordinator continues with the same assignment.
//! - The assignable members cover all partitions of their topics. Each of the others has all partitions of its topics.
//! - An assignable member's epoch is the generation of its assignment. Any other keeps the generation in which it joined,
//!   as coordinators below feature level 17 require.

mod assignor;
mod member;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_model::{Generation, GroupName, MemberId, MembershipKind, TopicName};

use self::assignor::{Assignment, Subscriber};
use self::member::{Member, Profile, record_bytes};
use crate::client::{self, Members};
use crate::consumer::{HeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH};
use crate::replication::Milestone;
use crate::{
    Action, Answer, Client, Description, Event, GroupState, MemberDescription, MemberRefusal,
    MemberRequest, Membership, Proposal, Record, Replication, Ticket, Topics, size,
};

/// The protocol type of share groups.
pub const SHARE: &str = "share";
/// Kafka's name for the assignor of share groups.
pub const ASSIGNOR: &str = "simple";
/// How many requests may wait for a change. Further ones are refused with `Loading`.
const DEFERRED_MAX: usize = 10_000;
/// The memory of one assigned partition, in all copies of the group.
const PARTITION_BYTES: usize = 32;

/// A request with which a member joins, stays or leaves. A field that is `None` is unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Chosen by the client.
    pub member_id: MemberId,
    /// The member's epoch, or the special epoch for joining or leaving.
    pub member_epoch: i32,
    /// The client, with the group's session timeout.
    pub client: Client,
    /// The client's rack.
    pub rack: Option<String>,
    /// The topics to read.
    pub topics: Option<BTreeSet<TopicName>>,
    /// Whether the assignor chooses the member's partitions, which requires feature level 17. Otherwise it has all of them.
    pub is_assignable: bool,
}

/// What an accepted request is answered with.
enum Response {
    Ready(Answer),
    /// The member's epoch and assignment at the time of the answer.
    State {
        member_id: MemberId,
        /// The epoch whose assignment the member has, unless it needs the assignment in any case.
        known_epoch: Option<i32>,
    },
}

/// One share group on its coordinator.
pub struct ShareGroup {
    topics: Arc<Topics>,
    replication: Replication,
    members: Members<Member>,
    /// The requests that would change the members while an earlier change is being replicated.
    deferred: Vec<(Ticket, MemberRequest)>,
    /// The responses that wait for the change that is being replicated.
    held: Vec<(Ticket, Response)>,
    /// The assignments in that change.
    proposed: BTreeMap<MemberId, Assignment>,
    is_changed: bool,
    /// Whether the assignments may have been computed for other partitions than the current ones.
    are_topics_changed: bool,
    /// No session ends before this time.
    expiry_ms: Option<u64>,
}

impl ShareGroup {
    /// Creates an empty group. `generation` is 0, or the last one of a deleted group with the same name.
    #[must_use]
    pub fn new(group: GroupName, generation: Generation, topics: Arc<Topics>) -> Self {
        Self {
            topics,
            replication: Replication::new(group, MembershipKind::Share, generation),
            members: BTreeMap::new(),
            deferred: Vec::new(),
            held: Vec::new(),
            proposed: BTreeMap::new(),
            is_changed: false,
            are_topics_changed: false,
            expiry_ms: None,
        }
    }

    /// Whether a coordinator can have sent this epoch to the member.
    fn is_valid_epoch(&self, member: &Member, epoch: i32) -> bool {
        (member.join_epoch..=self.replication.generation().0).contains(&epoch)
    }

    /// Whether a request only keeps a replicated member alive.
    fn is_plain(&self, request: &MemberRequest) -> bool {
        let MemberRequest::ShareHeartbeat(beat) = request else {
            return false;
        };
        self.members.get(&beat.member_id).is_some_and(|member| {
            self.is_valid_epoch(member, beat.member_epoch)
                && beat.is_assignable == member.is_assignable
                && beat
                    .topics
                    .as_ref()
                    .is_none_or(|it| *it == member.profile.topics)
        })
    }

    fn ask(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        request: MemberRequest,
        actions: &mut Vec<Action>,
    ) {
        let is_plain = self.is_plain(&request);
        let response = match request {
            _ if self.replication.is_closed() => Err(MemberRefusal::NotCoordinator),
            _ if !is_plain && !self.replication.is_idle() => {
                match self.deferred.len() < DEFERRED_MAX {
                    true => return self.deferred.push((ticket, request)),
                    false => Err(MemberRefusal::Loading),
                }
            }
            MemberRequest::ShareHeartbeat(beat) => self.heartbeat(now_ms, beat),
            MemberRequest::NativeLeave(member_id) => {
                self.is_changed |= self.members.remove(&member_id).is_some();
                Ok(Response::Ready(Answer::Done))
            }
            _ => Err(MemberRefusal::UnknownMember),
        };

        match response {
            Ok(response) if !is_plain && self.is_changed => self.held.push((ticket, response)),
            Ok(response) => actions.push(Action::Answer(ticket, self.answer(response))),
            Err(refusal) => actions.push(Action::Answer(ticket, Err(refusal))),
        }
    }

    fn heartbeat(&mut self, now_ms: u64, beat: Heartbeat) -> Result<Response, MemberRefusal> {
        match (beat.member_epoch, self.members.get(&beat.member_id)) {
            (LEAVE_EPOCH, _) => {
                self.is_changed |= self.members.remove(&beat.member_id).is_some();
                let reply = HeartbeatReply {
                    member_epoch: LEAVE_EPOCH,
                    assignment: None,
                };
                return Ok(Response::Ready(Answer::ConsumerHeartbeat(reply)));
            }
            (JOIN_EPOCH, _) => {}
            (_, None) => return Err(MemberRefusal::UnknownMember),
            (given, Some(member)) if self.is_valid_epoch(member, given) => {}
            (_, Some(_)) => return Err(MemberRefusal::FencedMemberEpoch),
        }

        if let Some(topics) = &beat.topics {
            self.subscribe(&beat, topics)?;
        }
        let member = self
            .members
            .get_mut(&beat.member_id)
            .ok_or(MemberRefusal::Invalid)?;
        self.is_changed |= member.is_assignable != beat.is_assignable;
        member.is_assignable = beat.is_assignable;

        member.client.session_timeout_ms = beat.client.session_timeout_ms;
        member.expires_at_ms = now_ms + u64::from(beat.client.session_timeout_ms);
        self.expiry_ms = Some(member.expires_at_ms.min(self.expiry_ms.unwrap_or(u64::MAX)));

        // A client repeats its topics after it has lost a response.
        Ok(Response::State {
            known_epoch: beat.topics.is_none().then_some(beat.member_epoch),
            member_id: beat.member_id,
        })
    }

    /// Adds a member, or changes its topics.
    fn subscribe(
        &mut self,
        beat: &Heartbeat,
        topics: &BTreeSet<TopicName>,
    ) -> Result<(), MemberRefusal> {
        let known = self.members.get(&beat.member_id);
        if known.is_some_and(|it| it.profile.topics == *topics) {
            return Ok(());
        }

        let rack = beat.rack.clone().or_else(|| known?.profile.rack.clone());
        let count = self.members.len() + usize::from(known.is_none());
        let bytes =
            record_bytes(&beat.client, rack.as_deref(), topics) + beat.member_id.as_str().len();
        client::check_limits(&self.members, Some(&beat.member_id), count, bytes)?;

        let joining = Member {
            join_epoch: self.replication.generation().0.saturating_add(1),
            ..Member::default()
        };
        let member = self
            .members
            .entry(beat.member_id.clone())
            .or_insert(joining);
        member.client = beat.client.clone();
        member.profile = Profile {
            client_id: beat.client.client_id.clone(),
            client_host: beat.client.client_host.clone(),
            rack,
            topics: topics.clone(),
        };
        self.is_changed = true;
        Ok(())
    }

    fn answer(&mut self, response: Response) -> Result<Answer, MemberRefusal> {
        match response {
            Response::Ready(answer) => Ok(answer),
            Response::State {
                member_id,
                known_epoch,
            } => self
                .report(&member_id, known_epoch)
                .map(Answer::ConsumerHeartbeat),
        }
    }

    /// Returns a member's epoch, and its partitions if it may not know them.
    fn report(
        &mut self,
        member_id: &MemberId,
        known_epoch: Option<i32>,
    ) -> Result<HeartbeatReply, MemberRefusal> {
        let member = self
            .members
            .get_mut(member_id)
            .ok_or(MemberRefusal::UnknownMember)?;
        let member_epoch = match member.assignment {
            Some(_) => self.replication.generation().0,
            None => member.join_epoch,
        };

        let topics = Some(member.shapes(&self.topics));
        let is_news = known_epoch != Some(member_epoch) || member.sent_topics != topics;
        member.sent_epoch = Some(member_epoch);
        member.sent_topics = topics;

        Ok(HeartbeatReply {
            member_epoch,
            assignment: is_news.then(|| member.partitions(&self.topics)),
        })
    }

    fn set_topics(&mut self, topics: Arc<Topics>) {
        let mut subscribed = self.members.values().flat_map(|it| &it.profile.topics);
        self.are_topics_changed |= subscribed.any(|it| topics.get(it) != self.topics.get(it));
        self.topics = topics;
    }

    /// Handles what has waited for the replication, and proposes the next change.
    fn advance(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        for (ticket, request) in std::mem::take(&mut self.deferred) {
            self.ask(now_ms, ticket, request, actions);
        }

        if self.expiry_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            let before = self.members.len();
            self.members.retain(|_, it| it.expires_at_ms > now_ms);
            self.is_changed |= self.members.len() < before;
            self.expiry_ms = self.members.values().map(|it| it.expires_at_ms).min();
        }

        let is_changed =
            std::mem::take(&mut self.is_changed) || self.replication.must_fence_empty();
        if std::mem::take(&mut self.are_topics_changed) || is_changed {
            let next = self.next_assignments();
            let mut members = self.members.iter();
            if is_changed || members.any(|(id, it)| it.assignment.as_ref() != next.get(id)) {
                self.propose(next, actions);
            }
        }
    }

    fn next_assignments(&self) -> BTreeMap<MemberId, Assignment> {
        let assignable = || self.members.iter().filter(|(_, it)| it.is_assignable);
        let subscribers = assignable().map(|(_, member)| Subscriber {
            topics: &member.profile.topics,
            current: member.assignment.as_ref(),
        });

        let assignments = assignor::assign(&Vec::from_iter(subscribers), &self.topics);
        assignable()
            .map(|(id, _)| id.clone())
            .zip(assignments)
            .collect()
    }

    fn propose(&mut self, assignments: BTreeMap<MemberId, Assignment>, actions: &mut Vec<Action>) {
        let record = |(id, it): (&MemberId, &Member)| (id.clone(), it.record(assignments.get(id)));
        let proposal = Proposal::Rebalance {
            expected: self.replication.generation(),
            kind: MembershipKind::Share,
            protocol: ASSIGNOR.to_owned(),
            members: self.members.iter().map(record).collect(),
            owners: BTreeMap::new(),
        };

        self.proposed = assignments;
        self.replication.propose(proposal, actions);
    }

    fn on_replicated(&mut self, actions: &mut Vec<Action>) {
        for (id, member) in &mut self.members {
            member.assignment = self.proposed.remove(id);
        }
        debug_assert!(self.proposed.is_empty(), "no member leaves during a change");

        for (ticket, response) in std::mem::take(&mut self.held) {
            actions.push(Action::Answer(ticket, self.answer(response)));
        }
    }

    /// The number of partitions in those of the topics that no assignable member reads.
    fn unassigned_partitions(&self, topics: &BTreeSet<TopicName>) -> usize {
        let assignable = || self.members.values().filter(|it| it.is_assignable);
        let is_new = |name: &&TopicName| !assignable().any(|it| it.profile.topics.contains(*name));
        let shapes = topics
            .iter()
            .filter(is_new)
            .filter_map(|it| self.topics.get(it));
        shapes.map(|it| it.partitions as usize).sum()
    }
}

impl Membership for ShareGroup {
    fn restore(&mut self, _now_ms: u64, record: Record) -> Vec<Action> {
        for (id, stored) in &record.members {
            self.members.insert(id.clone(), Member::restored(stored));
        }
        self.are_topics_changed = true;

        vec![self.replication.load(&record)]
    }

    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Request(ticket, request) => self.ask(now_ms, ticket, request, &mut actions),
            Event::TopicsChanged(topics) => self.set_topics(topics),
            event => match self.replication.on_event(now_ms, event, &mut actions) {
                Some(Milestone::Loaded) => {
                    for member in self.members.values_mut() {
                        member.expires_at_ms = now_ms + u64::from(member.client.session_timeout_ms);
                    }
                    self.expiry_ms = self.members.values().map(|it| it.expires_at_ms).min();
                }
                Some(Milestone::Done(_)) => self.on_replicated(&mut actions),
                Some(Milestone::Closed) => {
                    let tickets = self
                        .held
                        .drain(..)
                        .map(|it| it.0)
                        .chain(self.deferred.drain(..).map(|it| it.0));
                    actions.extend(
                        tickets.map(|it| Action::Answer(it, Err(MemberRefusal::NotCoordinator))),
                    );
                    actions.push(Action::Close);
                }
                None => {}
            },
        }
        if self.replication.is_idle() {
            self.advance(now_ms, &mut actions);
        }
        actions
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        match self.replication.is_idle() {
            true => self.expiry_ms,
            false => self.replication.retry_at_ms(),
        }
    }

    fn replication(&self) -> &Replication {
        &self.replication
    }

    fn is_vacant(&self) -> bool {
        self.members.is_empty() && self.replication.is_idle()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn size_bytes(&self) -> usize {
        let members = self.members.iter();
        let members = members
            .map(|(id, it)| size::of_member(id.as_str().len(), client::Member::size_bytes(it)));

        let assignments = self
            .members
            .values()
            .filter_map(|it| it.assignment.as_ref());
        let partitions: usize = assignments.flat_map(BTreeMap::values).map(Vec::len).sum();

        members.sum::<usize>()
            + partitions * PARTITION_BYTES
            + usize::from(!self.members.is_empty()) * size::OCCUPIED_BYTES
    }

    fn growth_bytes(&self, request: &MemberRequest) -> usize {
        let MemberRequest::ShareHeartbeat(
            beat @ Heartbeat {
                topics: Some(topics),
                member_epoch: JOIN_EPOCH..,
                ..
            },
        ) = request
        else {
            return 0;
        };
        let of_member = |bytes| size::of_member(beat.member_id.as_str().len(), bytes);
        let before = self
            .members
            .get(&beat.member_id)
            .map(client::Member::size_bytes);
        let after = of_member(record_bytes(&beat.client, beat.rack.as_deref(), topics));
        let partitions = if beat.is_assignable {
            self.unassigned_partitions(topics)
        } else {
            0
        };

        after.saturating_sub(before.map_or(0, of_member))
            + partitions * PARTITION_BYTES
            + usize::from(self.members.is_empty()) * size::OCCUPIED_BYTES
    }

    fn state(&self) -> GroupState {
        match self.members.is_empty() {
            true => GroupState::Empty,
            false => GroupState::Stable,
        }
    }

    fn protocol_type(&self) -> &str {
        SHARE
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        let mut topics = self.members.values().flat_map(|it| &it.profile.topics);
        topics.any(|it| it.as_str() == topic)
    }

    fn describe(&self) -> Description {
        let describe = |(id, member): (&MemberId, &Member)| MemberDescription {
            rack: member.profile.rack.clone(),
            epoch: member.sent_epoch.unwrap_or(member.join_epoch),
            topics: member.profile.topics.clone(),
            assigned: member.partitions(&self.topics),
            ..MemberDescription::new(id, &member.client)
        };
        Description {
            kind: MembershipKind::Share,
            state: self.state(),
            generation: self.replication.generation(),
            epoch: self.replication.generation().0,
            protocol_type: SHARE.to_owned(),
            protocol: ASSIGNOR.to_owned(),
            assignor: None,
            members: self.members.iter().map(describe).collect(),
        }
    }
}

#[cfg(test)]
mod tests;
