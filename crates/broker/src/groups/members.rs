//! Members of consumer groups: what they ask in each protocol, carried to their group's coordinator.

use std::collections::BTreeMap;

use floe_group::classic::{Join, JoinReply, Sync, SyncReply};
use floe_group::consumer::{
    Heartbeat, HeartbeatReply, NativeHeartbeat, NativeHeartbeatReply, NativeJoin, NativeJoinReply,
};
use floe_group::{Answer, Claim, Client, Departure, Question, Refusal};
use floe_model::{FencingToken, GroupName, MemberId, TopicIdPartition};
use floe_rpc::{
    AssignedPartition, Assignor, GroupHeartbeat, GroupHeartbeatReply, JoinGroup, JoinGroupReply,
    LeaveGroup,
};

use crate::Broker;
use crate::core::{Coordinator, CoordinatorRequest};
use crate::error::Error;

/// What became of a join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The member is part of the generation.
    Joined(JoinReply),
    /// The member must join again with this id.
    MemberIdRequired(MemberId),
}

/// Puts a member's question to its group and waits for the answer.
pub(crate) async fn ask(
    coordinator: &Coordinator,
    group: GroupName,
    request: Question,
) -> Result<Answer, Error> {
    let request = Box::new(request);
    let asked = coordinator.ask(|reply| CoordinatorRequest::Member {
        group,
        request,
        reply,
    });
    asked.await
}

impl Broker {
    /// Joins a classic group; waits for the generation.
    ///
    /// # Errors
    /// The group refuses the member, or another node coordinates.
    pub async fn join_classic_group(
        &self,
        group: GroupName,
        join: Join,
    ) -> Result<JoinOutcome, Error> {
        match self.ask_group(group, Question::Join(join)).await? {
            Answer::Join(reply) => Ok(JoinOutcome::Joined(reply)),
            Answer::MemberIdRequired(id) => Ok(JoinOutcome::MemberIdRequired(id)),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Brings or asks for assignments; waits until the leader brought them.
    ///
    /// # Errors
    /// The group refuses the member, or another node coordinates.
    pub async fn sync_classic_group(
        &self,
        group: GroupName,
        sync: Sync,
    ) -> Result<SyncReply, Error> {
        match self.ask_group(group, Question::Sync(sync)).await? {
            Answer::Sync(reply) => Ok(reply),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Keeps a membership in a classic group alive.
    ///
    /// # Errors
    /// The generation does not stand, or another node coordinates.
    pub async fn classic_heartbeat(&self, group: GroupName, claim: Claim) -> Result<(), Error> {
        self.ask_group(group, Question::Heartbeat(claim)).await?;
        Ok(())
    }

    /// Takes members out of a group of either of Kafka's kinds, each with its own outcome.
    ///
    /// # Errors
    /// There is no such group, or another node coordinates.
    pub async fn leave_kafka_group(
        &self,
        group: GroupName,
        departures: Vec<Departure>,
    ) -> Result<Vec<Result<(), Refusal>>, Error> {
        match self.ask_group(group, Question::Leave(departures)).await? {
            Answer::Leave(outcomes) => Ok(outcomes),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Joins a consumer group of KIP-848, stays in it or leaves it; waits until what is answered is true
    /// for every coordinator to come.
    ///
    /// # Errors
    /// The group refuses the member, or another node coordinates.
    pub async fn consumer_heartbeat(
        &self,
        group: GroupName,
        beat: Heartbeat,
    ) -> Result<HeartbeatReply, Error> {
        let request = Question::ConsumerHeartbeat(beat);
        match self.ask_group(group, request).await? {
            Answer::ConsumerHeartbeat(reply) => Ok(reply),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Joins or rejoins a native group; answers at once, assignments come with heartbeats.
    ///
    /// # Errors
    /// Another node coordinates, or the request makes no sense.
    pub async fn join_group(&self, request: JoinGroup) -> Result<JoinGroupReply, Error> {
        let join = NativeJoin {
            member_id: member_id(request.member_id)?,
            client: Client {
                instance_id: request.instance_id,
                session_timeout_ms: request.session_timeout_ms,
                rebalance_timeout_ms: request.rebalance_timeout_ms,
                ..Client::default()
            },
            topics: request.topics.into_iter().collect(),
            assignor: match request.assignor {
                Assignor::Range => floe_group::Assignor::Range,
                Assignor::StickyCooperative => floe_group::Assignor::StickyCooperative,
                Assignor::Members => return Err(Error::InvalidRequest(None)),
            },
        };
        let native = Question::NativeJoin(join);
        match self.ask_group(request.group, native).await? {
            Answer::NativeJoin(NativeJoinReply {
                generation,
                heartbeat_interval_ms,
            }) => Ok(JoinGroupReply {
                heartbeat_interval_ms,
                generation,
            }),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Keeps a membership in a native group alive and learns what to own or give up.
    ///
    /// # Errors
    /// Another node coordinates, or the group has no such member.
    pub async fn group_heartbeat(
        &self,
        request: GroupHeartbeat,
    ) -> Result<GroupHeartbeatReply, Error> {
        let native = Question::NativeHeartbeat(NativeHeartbeat {
            member_id: member_id(request.member_id)?,
            generation: request.generation,
            held: request.held.into_iter().collect(),
        });
        match self.ask_group(request.group, native).await? {
            Answer::NativeHeartbeat(NativeHeartbeatReply {
                generation,
                partitions,
                rebalancing,
            }) => Ok(GroupHeartbeatReply {
                generation,
                assigned: self.name_partitions(partitions),
                rebalancing,
            }),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Leaves a native group.
    ///
    /// # Errors
    /// Another node coordinates, or the group has no such member.
    pub async fn leave_group(&self, request: LeaveGroup) -> Result<(), Error> {
        let native = Question::NativeLeave(member_id(request.member_id)?);
        self.ask_group(request.group, native).await?;
        Ok(())
    }

    async fn ask_group(&self, group: GroupName, request: Question) -> Result<Answer, Error> {
        self.check_serving()?;
        let (coordinator, _) = self.core.coordinators.of(&group)?;
        ask(&coordinator, group, request).await
    }

    fn name_partitions(
        &self,
        partitions: BTreeMap<TopicIdPartition, FencingToken>,
    ) -> Vec<AssignedPartition> {
        let state = self.core.metadata.state();
        let named = partitions.into_iter().filter_map(|(id, token)| {
            // A topic that was deleted meanwhile is taken out of the group by its coordinator.
            let topic = state.topic(&id.topic_id)?.name.clone();
            Some(AssignedPartition {
                key: id,
                topic,
                token,
            })
        });
        named.collect()
    }
}

pub(crate) fn unexpected(answer: &Answer) -> Error {
    tracing::error!(
        ?answer,
        "a consumer group returned the wrong type of response"
    );
    Error::Internal
}

fn member_id(id: String) -> Result<MemberId, Error> {
    MemberId::new(id).map_err(|_| Error::InvalidRequest(None))
}
