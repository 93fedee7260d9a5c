//! A model of a consumer of either protocol. It has at most one request in flight.

use std::collections::BTreeSet;

use floe_model::{Generation, MemberId, PartitionIndex, TopicIdPartition};

use super::{member, topic};
use crate::classic::{
    Join, MemberMetadata, NamedPartitions, Protocol, Subscription, Sync, assigned_partitions,
    encode_assignment,
};
use crate::consumer::{Heartbeat, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::{
    Answer, CONSUMER, Claim, Client, Departure, MemberRefusal, MemberRequest, Ticket, TopicShape,
};

pub(super) const TOPIC: &str = "t";
pub(super) const REBALANCE_MS: u32 = 20_000;

pub(super) type Partitions = BTreeSet<TopicIdPartition>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// KIP-848.
    Consumer,
    /// Classic, and releases everything before it joins.
    Eager,
    /// Classic, and releases only what its last assignment lacks.
    Cooperative,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Join,
    /// The list of members is empty unless the client leads.
    Sync(Vec<MemberMetadata>),
    Heartbeat,
    Gone,
}

#[derive(Clone, Debug)]
pub(super) struct Consumer {
    pub(super) style: Style,
    pub(super) instance_id: Option<String>,
    pub(super) session_timeout_ms: u32,
    pub(super) id: Option<MemberId>,
    pub(super) epoch: i32,
    pub(super) step: Step,
    pub(super) holds: Partitions,
    /// Its last assignment.
    pub(super) told: Partitions,
    pub(super) asked: Option<Ticket>,
}

/// A subscription of version 2.
pub(super) fn subscription(owned: &Partitions, generation: i32) -> Vec<u8> {
    let assignment = encode_assignment(&named(owned));
    let owned = &assignment[2..assignment.len() - 4];
    let head = b"\0\x02\0\0\0\x01\0\x01t\xff\xff\xff\xff";
    [&head[..], owned, &generation.to_be_bytes()[..]].concat()
}

fn named(partitions: &Partitions) -> NamedPartitions {
    let indexes = partitions.iter().map(|id| id.partition.0).collect();
    [(TOPIC.to_owned(), indexes)].into()
}

fn at(shape: TopicShape, index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: shape.topic_id,
        partition: PartitionIndex(index),
    }
}

/// The work of a group leader, which withholds a partition while another member owns it.
fn lead(members: &[MemberMetadata], shape: TopicShape) -> Vec<(MemberId, Vec<u8>)> {
    let owns = |one: &MemberMetadata, index: u32| {
        let owned = Subscription::parse(&one.metadata).unwrap().owned;
        owned.get(TOPIC).is_some_and(|it| it.contains(&index))
    };

    let mut assignments = Vec::new();
    for (place, one) in members.iter().enumerate() {
        let others = || {
            members
                .iter()
                .filter(|other| other.member_id != one.member_id)
        };
        let share = (place as u32..shape.partitions).step_by(members.len());
        let free = share.filter(|&index| !others().any(|other| owns(other, index)));
        let partitions = free.map(|index| at(shape, index)).collect();
        assignments.push((
            one.member_id.clone(),
            encode_assignment(&named(&partitions)),
        ));
    }
    assignments
}

impl Consumer {
    pub(super) fn new(style: Style, instance_id: Option<&str>) -> Self {
        Self {
            style,
            instance_id: instance_id.map(str::to_owned),
            session_timeout_ms: 30_000,
            id: None,
            epoch: JOIN_EPOCH,
            step: Step::Join,
            holds: Partitions::new(),
            told: Partitions::new(),
            asked: None,
        }
    }

    pub(super) fn claim(&self) -> Claim {
        Claim {
            member_id: self.id.clone().unwrap(),
            instance_id: self.instance_id.clone(),
            generation: Generation(self.epoch),
        }
    }

    pub(super) fn release(&mut self) {
        self.holds = &self.holds & &self.told;
    }

    /// The client's next request. `unique` has not been used for a member id.
    pub(super) fn request(&mut self, unique: u64, shape: TopicShape) -> Option<MemberRequest> {
        let new_id = member(&format!("m{unique:04}"));
        Some(match (&self.step, self.style) {
            (Step::Gone, _) => return None,
            (_, Style::Consumer) => {
                self.id.get_or_insert(new_id);
                MemberRequest::ConsumerHeartbeat(self.heartbeat(self.epoch))
            }
            (Step::Join, _) => MemberRequest::Join(self.join(new_id)),
            (Step::Sync(members), _) => MemberRequest::Sync(Sync {
                claim: self.claim(),
                protocol_type: Some(CONSUMER.to_owned()),
                protocol: Some("range".to_owned()),
                assignments: lead(members, shape),
            }),
            (Step::Heartbeat, _) => MemberRequest::Heartbeat(self.claim()),
        })
    }

    pub(super) fn heartbeat(&self, member_epoch: i32) -> Heartbeat {
        Heartbeat {
            member_id: self.id.clone().unwrap_or_else(|| member("new")),
            member_epoch,
            instance_id: self.instance_id.clone(),
            rack: None,
            client_id: "client".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            rebalance_timeout_ms: Some(REBALANCE_MS),
            session_timeout_ms: None,
            topics: Some([topic(TOPIC)].into()),
            pattern: None,
            assignor: None,
            owned: Some(self.holds.clone()),
        }
    }

    pub(super) fn join(&mut self, new_member_id: MemberId) -> Join {
        if self.style == Style::Eager {
            self.told.clear();
        }
        self.release();

        Join {
            member_id: self.id.clone(),
            new_member_id,
            client: Client {
                instance_id: self.instance_id.clone(),
                client_id: "client".to_owned(),
                client_host: "/127.0.0.1".to_owned(),
                session_timeout_ms: self.session_timeout_ms,
                rebalance_timeout_ms: REBALANCE_MS,
            },
            protocol_type: CONSUMER.to_owned(),
            protocols: vec![Protocol {
                name: "range".to_owned(),
                metadata: subscription(&self.holds, self.epoch),
            }],
            is_id_required: true,
            may_skip_assignment: true,
        }
    }

    /// Stops the client, and returns the request with which it leaves. A static classic member sends none.
    pub(super) fn close(&mut self) -> Option<MemberRequest> {
        self.lose_partitions();
        self.step = Step::Gone;
        self.asked = None;

        let member_id = Some(self.id.clone()?);
        let leave = |epoch| MemberRequest::ConsumerHeartbeat(self.heartbeat(epoch));
        match (self.style, &self.instance_id) {
            (Style::Consumer, None) => Some(leave(LEAVE_EPOCH)),
            (Style::Consumer, Some(_)) => Some(leave(STATIC_LEAVE_EPOCH)),
            (_, Some(_)) => None,
            (_, None) => Some(MemberRequest::Leave(vec![Departure {
                member_id,
                instance_id: None,
            }])),
        }
    }

    /// Handles a response. A lost one counts as `NotCoordinator`.
    pub(super) fn hear(&mut self, response: Result<Answer, MemberRefusal>, shape: TopicShape) {
        self.asked = None;
        match response {
            Ok(Answer::MemberIdRequired(id)) => self.id = Some(id),
            Ok(Answer::Join(reply)) => {
                self.id = Some(reply.member_id);
                self.epoch = reply.generation.0;
                self.step = Step::Sync(reply.members);
            }
            Ok(Answer::Sync(reply)) => {
                let indexes = assigned_partitions(&reply.assignment).unwrap_or_default();
                let indexes = indexes.into_values().flatten();
                self.accept(&indexes.map(|index| at(shape, index)).collect());
                if self.holds != self.told {
                    self.step = Step::Join;
                }
            }
            Ok(Answer::ConsumerHeartbeat(reply)) => {
                self.epoch = reply.member_epoch;
                self.accept(&reply.assignment.unwrap_or_else(|| self.told.clone()));
            }
            Ok(_) => {}
            Err(refusal) => self.hear_refusal(refusal),
        }
    }

    fn accept(&mut self, assignment: &Partitions) {
        // A classic client knows partitions by name, so it keeps its position in a re-created topic.
        let is_classic = self.style != Style::Consumer;
        let namesake = |id: &TopicIdPartition| {
            let mut held = self.holds.iter().copied();
            held.find(|held| is_classic && held.partition == id.partition)
        };
        self.told = assignment
            .iter()
            .map(|id| namesake(id).unwrap_or(*id))
            .collect();
        self.holds.extend(&self.told);
        self.step = Step::Heartbeat;
    }

    fn hear_refusal(&mut self, refusal: MemberRefusal) {
        match refusal {
            MemberRefusal::Loading
            | MemberRefusal::NotCoordinator
            | MemberRefusal::UnreleasedInstance => {
                if matches!(self.step, Step::Sync(_)) {
                    self.step = Step::Join;
                }
            }
            MemberRefusal::RebalanceInProgress => self.step = Step::Join,
            MemberRefusal::IllegalGeneration | MemberRefusal::FencedMemberEpoch => {
                self.lose_partitions()
            }
            MemberRefusal::UnknownMember => {
                self.lose_partitions();
                self.id.take_if(|_| self.style != Style::Consumer);
            }
            MemberRefusal::FencedInstance => drop(self.close()),
            fatal => panic!("{fatal}: {self:?}"),
        }
    }

    fn lose_partitions(&mut self) {
        self.holds.clear();
        self.told.clear();
        self.epoch = JOIN_EPOCH;
        self.step = Step::Join;
    }
}
