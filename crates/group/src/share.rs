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
/// How many requests may wait for a change: one for each member of the largest group. Further ones are refused with
/// `Loading`.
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
    fn is_keepalive(&self, request: &MemberRequest) -> bool {
        let MemberRequest::ShareHeartbeat(heartbeat) = request else {
            return false;
        };
        let Some(member) = self.members.get(&heartbeat.member_id) else {
            return false;
        };

        self.is_valid_epoch(member, heartbeat.member_epoch)
            && heartbeat.is_assignable == member.is_assignable
            && heartbeat
                .topics
                .as_ref()
                .is_none_or(|topics| *topics == member.profile.topics)
    }

    /// Answers a request, or keeps it until the change that it causes or has to follow is replicated.
    fn on_request(
        &mut self,
        now_ms: u64,
        ticket: Ticket,
        request: MemberRequest,
        actions: &mut Vec<Action>,
    ) {
        if self.replication.is_closed() {
            actions.push(Action::Answer(ticket, Err(MemberRefusal::NotCoordinator)));
            return;
        }

        let is_keepalive = self.is_keepalive(&request);
        if !is_keepalive && !self.replication.is_idle() {
            if self.deferred.len() < DEFERRED_MAX {
                self.deferred.push((ticket, request));
            } else {
                actions.push(Action::Answer(ticket, Err(MemberRefusal::Loading)));
            }
            return;
        }

        let response = match request {
            MemberRequest::ShareHeartbeat(heartbeat) => self.heartbeat(now_ms, heartbeat),
            MemberRequest::NativeLeave(member_id) => {
                self.is_changed |= self.members.remove(&member_id).is_some();
                Ok(Response::Ready(Answer::Done))
            }
            _ => Err(MemberRefusal::UnknownMember),
        };

        match response {
            Ok(response) if !is_keepalive && self.is_changed => self.held.push((ticket, response)),
            Ok(response) => actions.push(Action::Answer(ticket, self.answer(response))),
            Err(refusal) => actions.push(Action::Answer(ticket, Err(refusal))),
        }
    }

    fn heartbeat(&mut self, now_ms: u64, heartbeat: Heartbeat) -> Result<Response, MemberRefusal> {
        if heartbeat.member_epoch == LEAVE_EPOCH {
            self.is_changed |= self.members.remove(&heartbeat.member_id).is_some();
            let reply = HeartbeatReply {
                member_epoch: LEAVE_EPOCH,
                assignment: None,
            };
            return Ok(Response::Ready(Answer::ConsumerHeartbeat(reply)));
        }

        if heartbeat.member_epoch != JOIN_EPOCH {
            let member = self
                .members
                .get(&heartbeat.member_id)
                .ok_or(MemberRefusal::UnknownMember)?;
            if !self.is_valid_epoch(member, heartbeat.member_epoch) {
                return Err(MemberRefusal::FencedMemberEpoch);
            }
        }

        if let Some(topics) = &heartbeat.topics {
            self.subscribe(&heartbeat, topics)?;
        }
        let member = self
            .members
            .get_mut(&heartbeat.member_id)
            .ok_or(MemberRefusal::Invalid)?;
        self.is_changed |= member.is_assignable != heartbeat.is_assignable;
        member.is_assignable = heartbeat.is_assignable;

        member.client.session_timeout_ms = heartbeat.client.session_timeout_ms;
        member.expires_at_ms = now_ms + u64::from(heartbeat.client.session_timeout_ms);
        self.expiry_ms = Some(member.expires_at_ms.min(self.expiry_ms.unwrap_or(u64::MAX)));

        // A client repeats its topics after it has lost a response.
        let known_epoch = if heartbeat.topics.is_some() {
            None
        } else {
            Some(heartbeat.member_epoch)
        };
        Ok(Response::State {
            known_epoch,
            member_id: heartbeat.member_id,
        })
    }

    /// Adds a member, or changes its topics.
    fn subscribe(
        &mut self,
        heartbeat: &Heartbeat,
        topics: &BTreeSet<TopicName>,
    ) -> Result<(), MemberRefusal> {
        let known = self.members.get(&heartbeat.member_id);
        if known.is_some_and(|member| member.profile.topics == *topics) {
            return Ok(());
        }

        let rack = heartbeat
            .rack
            .clone()
            .or_else(|| known?.profile.rack.clone());
        let count = self.members.len() + usize::from(known.is_none());
        let bytes = record_bytes(&heartbeat.client, rack.as_deref(), topics)
            + heartbeat.member_id.as_str().len();
        client::check_limits(&self.members, Some(&heartbeat.member_id), count, bytes)?;

        let joining = Member {
            join_epoch: self.replication.generation().0.saturating_add(1),
            ..Member::default()
        };
        let member = self
            .members
            .entry(heartbeat.member_id.clone())
            .or_insert(joining);

        member.client = heartbeat.client.clone();
        member.profile = Profile {
            client_id: heartbeat.client.client_id.clone(),
            client_host: heartbeat.client.client_host.clone(),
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
                .heartbeat_reply(&member_id, known_epoch)
                .map(Answer::ConsumerHeartbeat),
        }
    }

    /// Returns a member's epoch, and its partitions if it may not know them.
    fn heartbeat_reply(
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
        let needs_assignment = known_epoch != Some(member_epoch) || member.sent_topics != topics;
        member.sent_epoch = Some(member_epoch);
        member.sent_topics = topics;

        let assignment = if needs_assignment {
            Some(member.partitions(&self.topics))
        } else {
            None
        };
        Ok(HeartbeatReply {
            member_epoch,
            assignment,
        })
    }

    fn set_topics(&mut self, topics: Arc<Topics>) {
        let mut subscribed = self
            .members
            .values()
            .flat_map(|member| &member.profile.topics);
        self.are_topics_changed |= subscribed.any(|name| topics.get(name) != self.topics.get(name));
        self.topics = topics;
    }

    /// Handles what has waited for the replication, and proposes the next change.
    fn advance(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        for (ticket, request) in std::mem::take(&mut self.deferred) {
            self.on_request(now_ms, ticket, request, actions);
        }
        self.expire_sessions(now_ms);

        let is_changed =
            std::mem::take(&mut self.is_changed) || self.replication.must_fence_empty();
        let are_topics_changed = std::mem::take(&mut self.are_topics_changed);
        if !is_changed && !are_topics_changed {
            return;
        }

        let next = self.next_assignments();
        if is_changed || !self.has_assignments(&next) {
            self.propose(next, actions);
        }
    }

    fn has_assignments(&self, assignments: &BTreeMap<MemberId, Assignment>) -> bool {
        self.members
            .iter()
            .all(|(id, member)| member.assignment.as_ref() == assignments.get(id))
    }

    fn expire_sessions(&mut self, now_ms: u64) {
        if self.expiry_ms.is_none_or(|at_ms| now_ms < at_ms) {
            return;
        }

        let count_before = self.members.len();
        self.members
            .retain(|_, member| member.expires_at_ms > now_ms);
        self.is_changed |= self.members.len() < count_before;
        self.expiry_ms = self.first_expiry_ms();
    }

    fn first_expiry_ms(&self) -> Option<u64> {
        self.members
            .values()
            .map(|member| member.expires_at_ms)
            .min()
    }

    fn next_assignments(&self) -> BTreeMap<MemberId, Assignment> {
        let assignable = || {
            self.members
                .iter()
                .filter(|(_, member)| member.is_assignable)
        };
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
        let record =
            |(id, member): (&MemberId, &Member)| (id.clone(), member.record(assignments.get(id)));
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

    /// Gives every restored member a whole session timeout to find this coordinator.
    fn on_loaded(&mut self, now_ms: u64) {
        for member in self.members.values_mut() {
            member.expires_at_ms = now_ms + u64::from(member.client.session_timeout_ms);
        }
        self.expiry_ms = self.first_expiry_ms();
    }

    /// Refuses all waiting requests, so that their members look for the coordinator again.
    fn on_closed(&mut self, actions: &mut Vec<Action>) {
        let held = self.held.drain(..).map(|(ticket, _)| ticket);
        let deferred = self.deferred.drain(..).map(|(ticket, _)| ticket);
        for ticket in held.chain(deferred) {
            actions.push(Action::Answer(ticket, Err(MemberRefusal::NotCoordinator)));
        }

        actions.push(Action::Close);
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
        let mut count = 0;
        for name in topics {
            let is_assigned = self
                .members
                .values()
                .any(|member| member.is_assignable && member.profile.topics.contains(name));
            if !is_assigned && let Some(shape) = self.topics.get(name) {
                count += shape.partitions as usize;
            }
        }
        count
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
            Event::Request(ticket, request) => {
                self.on_request(now_ms, ticket, request, &mut actions)
            }
            Event::TopicsChanged(topics) => self.set_topics(topics),
            event => match self.replication.on_event(now_ms, event, &mut actions) {
                Some(Milestone::Loaded) => self.on_loaded(now_ms),
                Some(Milestone::Done(_)) => self.on_replicated(&mut actions),
                Some(Milestone::Closed) => self.on_closed(&mut actions),
                None => {}
            },
        }

        if self.replication.is_idle() {
            self.advance(now_ms, &mut actions);
        }
        actions
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        if self.replication.is_idle() {
            self.expiry_ms
        } else {
            self.replication.retry_at_ms()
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
        if self.members.is_empty() {
            return 0;
        }

        let mut bytes = size::OCCUPIED_BYTES;
        for (id, member) in &self.members {
            bytes += size::of_member(id.as_str().len(), client::Member::size_bytes(member));
            if let Some(assignment) = &member.assignment {
                let partition_count: usize = assignment.values().map(Vec::len).sum();
                bytes += partition_count * PARTITION_BYTES;
            }
        }
        bytes
    }

    fn growth_bytes(&self, request: &MemberRequest) -> usize {
        let MemberRequest::ShareHeartbeat(heartbeat) = request else {
            return 0;
        };
        let Some(topics) = &heartbeat.topics else {
            return 0;
        };
        if heartbeat.member_epoch < JOIN_EPOCH {
            return 0;
        }

        let member_bytes = |bytes| size::of_member(heartbeat.member_id.as_str().len(), bytes);
        let known = self.members.get(&heartbeat.member_id);
        let before = known.map_or(0, |member| member_bytes(client::Member::size_bytes(member)));
        let after = member_bytes(record_bytes(
            &heartbeat.client,
            heartbeat.rack.as_deref(),
            topics,
        ));

        let mut growth = after.saturating_sub(before);
        if heartbeat.is_assignable {
            growth += self.unassigned_partitions(topics) * PARTITION_BYTES;
        }
        if self.members.is_empty() {
            growth += size::OCCUPIED_BYTES;
        }
        growth
    }

    fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else {
            GroupState::Stable
        }
    }

    fn protocol_type(&self) -> &str {
        SHARE
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        let mut topics = self
            .members
            .values()
            .flat_map(|member| &member.profile.topics);
        topics.any(|name| name.as_str() == topic)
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
