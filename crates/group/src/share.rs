//! The members of a share group (KIP-932).
//!
//! Every member is assigned all partitions of its topics, because the partitions' leaders hand out the records. Membership
//! therefore fences nothing. It tells clients where to fetch, and keeps a group with members from being reset.
//!
//! Invariants:
//! - A member's epoch is the generation in which it joined.
//! - A request that changes the members is answered only after the change has been replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::{
    Generation, GroupName, MemberId, MembershipKind, PartitionIndex, TopicIdPartition, TopicName,
};
use serde::{Deserialize, Serialize};

use crate::client::{self, Members};
use crate::consumer::{HeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH};
use crate::replication::Milestone;
use crate::{
    Action, Answer, Client, Description, Event, GroupState, MemberDescription, MemberRefusal,
    MemberRequest, Membership, Proposal, Record, Replication, Ticket, TopicShape, Topics, size,
    versioned,
};

/// The protocol type of share groups.
pub const SHARE: &str = "share";
/// Kafka's name for the assignor of share groups.
pub const ASSIGNOR: &str = "simple";
/// How many requests may wait for a change. Further ones are refused with `Loading`.
const DEFERRED_MAX: usize = 10_000;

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
}

/// What is stored in the `subscription` of a member's record. It may be extended only at its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Profile {
    client_id: String,
    client_host: String,
    rack: Option<String>,
    topics: BTreeSet<TopicName>,
}

struct Member {
    client: Client,
    profile: Profile,
    epoch: i32,
    expires_at_ms: u64,
    /// The topics in the last assignment that this coordinator has sent.
    sent: Option<Vec<TopicShape>>,
}

impl client::Member for Member {
    fn client(&self) -> &Client {
        &self.client
    }

    fn size_bytes(&self) -> usize {
        record_bytes(
            &self.client,
            self.profile.rack.as_deref(),
            &self.profile.topics,
        )
    }
}

fn record_bytes(client: &Client, rack: Option<&str>, topics: &BTreeSet<TopicName>) -> usize {
    let names = topics.iter().map(|it| it.as_str().len() + 1).sum::<usize>();
    // The constant covers a usual member id and the fixed fields.
    64 + client.size_bytes() + rack.map_or(0, str::len) + names
}

fn partitions_of(topics: &[TopicShape]) -> BTreeSet<TopicIdPartition> {
    let of_topic = |&TopicShape {
                        topic_id,
                        partitions,
                    }: &TopicShape| {
        (0..partitions).map(move |it| TopicIdPartition {
            topic_id,
            partition: PartitionIndex(it),
        })
    };
    topics.iter().flat_map(of_topic).collect()
}

/// One share group on its coordinator.
pub struct ShareGroup {
    topics: Arc<Topics>,
    replication: Replication,
    members: Members<Member>,
    /// The requests that would change the members while an earlier change is being replicated.
    deferred: Vec<(Ticket, MemberRequest)>,
    /// The responses that wait for the change that is being replicated.
    held: Vec<(Ticket, Answer)>,
    is_changed: bool,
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
            is_changed: false,
            expiry_ms: None,
        }
    }

    fn shapes(&self, profile: &Profile) -> Vec<TopicShape> {
        profile
            .topics
            .iter()
            .filter_map(|it| self.topics.get(it).copied())
            .collect()
    }

    /// Whether a request only keeps a replicated member alive.
    fn is_plain(&self, request: &MemberRequest) -> bool {
        let MemberRequest::ShareHeartbeat(beat) = request else {
            return false;
        };
        self.members.get(&beat.member_id).is_some_and(|member| {
            beat.member_epoch == member.epoch
                && self.replication.epoch_of(&beat.member_id) == Some(member.epoch)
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
        let answer = match request {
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
                Ok(Answer::Done)
            }
            _ => Err(MemberRefusal::UnknownMember),
        };
        match answer {
            Ok(answer) if !is_plain && self.is_changed => self.held.push((ticket, answer)),
            answer => actions.push(Action::Answer(ticket, answer)),
        }
    }

    fn heartbeat(&mut self, now_ms: u64, beat: Heartbeat) -> Result<Answer, MemberRefusal> {
        let (known, is_full) = (self.members.get(&beat.member_id), beat.topics.is_some());
        let epoch = match (beat.member_epoch, known) {
            (LEAVE_EPOCH, _) => {
                self.is_changed |= self.members.remove(&beat.member_id).is_some();
                let reply = HeartbeatReply {
                    member_epoch: LEAVE_EPOCH,
                    assignment: None,
                };
                return Ok(Answer::ConsumerHeartbeat(reply));
            }
            (JOIN_EPOCH, None) => self.replication.generation().0.saturating_add(1),
            (_, None) => return Err(MemberRefusal::UnknownMember),
            (given, Some(member)) if given == JOIN_EPOCH || given == member.epoch => member.epoch,
            (_, Some(_)) => return Err(MemberRefusal::FencedMemberEpoch),
        };
        let topics = beat
            .topics
            .filter(|it| known.is_none_or(|known| *it != known.profile.topics));
        if let Some(topics) = topics {
            let rack = beat.rack.or_else(|| known?.profile.rack.clone());
            let count = self.members.len() + usize::from(known.is_none());
            let bytes = record_bytes(&beat.client, rack.as_deref(), &topics)
                + beat.member_id.as_str().len();
            client::check_limits(&self.members, Some(&beat.member_id), count, bytes)?;
            let (client_id, client_host) = (
                beat.client.client_id.clone(),
                beat.client.client_host.clone(),
            );
            let profile = Profile {
                client_id,
                client_host,
                rack,
                topics,
            };
            let member = Member {
                client: beat.client.clone(),
                profile,
                epoch,
                expires_at_ms: 0,
                sent: None,
            };
            self.members.insert(beat.member_id.clone(), member);
            self.is_changed = true;
        }
        let shapes = self
            .members
            .get(&beat.member_id)
            .map(|it| self.shapes(&it.profile));
        let member = self
            .members
            .get_mut(&beat.member_id)
            .ok_or(MemberRefusal::Invalid)?;
        member.client.session_timeout_ms = beat.client.session_timeout_ms;
        member.expires_at_ms = now_ms + u64::from(beat.client.session_timeout_ms);
        self.expiry_ms = self
            .expiry_ms
            .into_iter()
            .chain([member.expires_at_ms])
            .min();
        // A client repeats its topics after it has lost a response.
        let is_news = std::mem::replace(&mut member.sent, shapes) != member.sent || is_full;
        let assignment = member
            .sent
            .as_deref()
            .filter(|_| is_news)
            .map(partitions_of);
        Ok(Answer::ConsumerHeartbeat(HeartbeatReply {
            member_epoch: epoch,
            assignment,
        }))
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
        if std::mem::take(&mut self.is_changed) || self.replication.must_fence_empty() {
            let record = |(id, it): (&MemberId, &Member)| {
                (
                    id.clone(),
                    it.client.record(versioned::encode(&it.profile), it.epoch),
                )
            };
            let proposal = Proposal::Rebalance {
                expected: self.replication.generation(),
                kind: MembershipKind::Share,
                protocol: ASSIGNOR.to_owned(),
                members: self.members.iter().map(record).collect(),
                owners: BTreeMap::new(),
            };
            self.replication.propose(proposal, actions);
        }
    }
}

impl Membership for ShareGroup {
    fn restore(&mut self, _now_ms: u64, record: Record) -> Vec<Action> {
        for (id, stored) in &record.members {
            let profile = versioned::decode::<Profile, ENTRY_BYTES_MAX>(&stored.subscription)
                .unwrap_or_default();
            let client = Client::restored(
                stored,
                profile.client_id.clone(),
                profile.client_host.clone(),
            );
            let member = Member {
                client,
                profile,
                epoch: stored.member_epoch,
                expires_at_ms: u64::MAX,
                sent: None,
            };
            self.members.insert(id.clone(), member);
        }
        vec![self.replication.load(&record)]
    }

    fn on_event(&mut self, now_ms: u64, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Request(ticket, request) => self.ask(now_ms, ticket, request, &mut actions),
            Event::TopicsChanged(topics) => self.topics = topics,
            event => match self.replication.on_event(now_ms, event, &mut actions) {
                Some(Milestone::Loaded) => {
                    for member in self.members.values_mut() {
                        member.expires_at_ms = now_ms + u64::from(member.client.session_timeout_ms);
                    }
                    self.expiry_ms = self.members.values().map(|it| it.expires_at_ms).min();
                }
                Some(Milestone::Done(_)) => {
                    actions.extend(
                        self.held
                            .drain(..)
                            .map(|(ticket, it)| Action::Answer(ticket, Ok(it))),
                    );
                }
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
        members.sum::<usize>() + usize::from(!self.members.is_empty()) * size::OCCUPIED_BYTES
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
        after.saturating_sub(before.map_or(0, of_member))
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
            epoch: member.epoch,
            topics: member.profile.topics.clone(),
            assigned: partitions_of(&self.shapes(&member.profile)),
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
