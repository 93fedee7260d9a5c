//! Serves the requests of group members: join, sync, heartbeat and leave, for all kinds of groups.
//!
//! Each method sends the request to the task of the group's coordinator and waits for the response.

use std::collections::BTreeMap;

use floe_group::classic::{Join, JoinReply, Sync, SyncReply};
use floe_group::consumer::{
    Heartbeat, HeartbeatReply, NativeHeartbeat, NativeHeartbeatReply, NativeJoin, NativeJoinReply,
};
use floe_group::{Answer, Claim, Client, Departure, MemberRefusal, MemberRequest};
use floe_model::{FencingToken, GroupName, MemberId, MembershipKind, TopicIdPartition};
use floe_rpc::{
    AssignedPartition, Assignor, GroupHeartbeat, GroupHeartbeatReply, JoinGroup, JoinGroupReply,
    LeaveGroup,
};

use super::Groups;
use crate::error::Error;
use crate::features::groups::handle::Coordinator;
use crate::features::groups::request::CoordinatorRequest;

/// The result of a request to join a classic group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The member is part of the generation.
    Joined(JoinReply),
    /// The member must join again with this id.
    MemberIdRequired(MemberId),
}

/// Sends a member's request to its group and waits for the response.
pub(crate) async fn ask(
    coordinator: &Coordinator,
    group: GroupName,
    request: MemberRequest,
) -> Result<Answer, Error> {
    let request = Box::new(request);
    let asked = coordinator.ask(|reply| CoordinatorRequest::Member {
        group,
        request,
        reply,
    });
    asked.await
}

impl Groups {
    /// Joins a classic group, and waits until the rebalance has produced the next generation.
    ///
    /// # Errors
    /// The group refuses the member, or this node is not its coordinator.
    pub(crate) async fn join_classic_group(
        &self,
        group: GroupName,
        join: Join,
    ) -> Result<JoinOutcome, Error> {
        match self.ask_group(group, MemberRequest::Join(join)).await? {
            Answer::Join(reply) => Ok(JoinOutcome::Joined(reply)),
            Answer::MemberIdRequired(id) => Ok(JoinOutcome::MemberIdRequired(id)),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Serves `SyncGroup`: waits until the group leader has sent the assignments, and returns the assignment of the
    /// calling member.
    ///
    /// # Errors
    /// The group refuses the member, or this node is not its coordinator.
    pub(crate) async fn sync_classic_group(
        &self,
        group: GroupName,
        sync: Sync,
    ) -> Result<SyncReply, Error> {
        match self.ask_group(group, MemberRequest::Sync(sync)).await? {
            Answer::Sync(reply) => Ok(reply),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Keeps the session of a classic group's member alive.
    ///
    /// # Errors
    /// The generation is outdated or the group is rebalancing, or this node is not its coordinator.
    pub(crate) async fn classic_heartbeat(
        &self,
        group: GroupName,
        claim: Claim,
    ) -> Result<(), Error> {
        self.ask_group(group, MemberRequest::Heartbeat(claim))
            .await?;
        Ok(())
    }

    /// Removes members from a classic or KIP-848 group, and returns a result for each member.
    ///
    /// # Errors
    /// The group does not exist, or this node is not its coordinator.
    pub(crate) async fn leave_kafka_group(
        &self,
        group: GroupName,
        departures: Vec<Departure>,
    ) -> Result<Vec<Result<(), MemberRefusal>>, Error> {
        let request = MemberRequest::Leave(departures);
        match self.ask_group(group, request).await? {
            Answer::Leave(outcomes) => Ok(outcomes),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Serves a KIP-848 heartbeat, with which a member joins, stays in or leaves a group. The response is sent only
    /// after the result has been stored, so that any later coordinator sees the same result.
    ///
    /// # Errors
    /// The group refuses the member, or this node is not its coordinator.
    pub(crate) async fn consumer_heartbeat(
        &self,
        group: GroupName,
        beat: Heartbeat,
    ) -> Result<HeartbeatReply, Error> {
        let request = MemberRequest::ConsumerHeartbeat(beat);
        match self.ask_group(group, request).await? {
            Answer::ConsumerHeartbeat(reply) => Ok(reply),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Serves a heartbeat of a share group's member.
    ///
    /// # Errors
    /// The group refuses the member or is of another kind, or this node is not its coordinator.
    pub(crate) async fn share_heartbeat(
        &self,
        group: GroupName,
        beat: floe_group::share::Heartbeat,
    ) -> Result<HeartbeatReply, Error> {
        let request = MemberRequest::ShareHeartbeat(beat);
        match self.ask_group(group, request).await? {
            Answer::ConsumerHeartbeat(reply) => Ok(reply),
            answer => Err(unexpected(&answer)),
        }
    }

    /// Checks that no other kind of group has this name.
    ///
    /// # Errors
    /// One has, or this node is not its coordinator.
    pub(crate) fn check_share_name(&self, group: &GroupName) -> Result<(), Error> {
        let (coordinator, _) = self.coordinator_for(group)?;
        match coordinator.stored_kind(&self.core.metadata.state(), group) {
            Some(MembershipKind::Share) | None => Ok(()),
            Some(_) => Err(Error::UnknownGroup),
        }
    }

    /// Joins or rejoins a consumer group that uses Floe's own protocol. The call returns at once, and the member
    /// receives its assignments later in heartbeat responses.
    ///
    /// # Errors
    /// This node is not the group's coordinator, or the request is invalid.
    pub(crate) async fn join_group(&self, request: JoinGroup) -> Result<JoinGroupReply, Error> {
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

        if self.core.metadata.state().is_share_group(&request.group) {
            return Err(Error::invalid_request(
                "the name belongs to a queue; use a queue consumer, or another name for the consumer group",
            ));
        }

        let native = MemberRequest::NativeJoin(join);
        let answer = self.ask_group(request.group, native).await;
        match answer.map_err(explain_refused_join)? {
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

    /// Serves a heartbeat in a consumer group that uses Floe's own protocol. Keeps the member's session alive, and
    /// returns the member's current assignment.
    ///
    /// # Errors
    /// This node is not the group's coordinator, or the group has no such member.
    pub(crate) async fn group_heartbeat(
        &self,
        request: GroupHeartbeat,
    ) -> Result<GroupHeartbeatReply, Error> {
        let native = MemberRequest::NativeHeartbeat(NativeHeartbeat {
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

    /// Removes a member from a consumer group that uses Floe's own protocol.
    ///
    /// # Errors
    /// This node is not the group's coordinator, or the group has no such member.
    pub(crate) async fn leave_group(&self, request: LeaveGroup) -> Result<(), Error> {
        let native = MemberRequest::NativeLeave(member_id(request.member_id)?);
        self.ask_group(request.group, native).await?;
        Ok(())
    }

    async fn ask_group(&self, group: GroupName, request: MemberRequest) -> Result<Answer, Error> {
        self.core.check_serving()?;
        let (coordinator, _) = self.coordinator_for(&group)?;
        ask(&coordinator, group, request).await
    }

    fn name_partitions(
        &self,
        partitions: BTreeMap<TopicIdPartition, FencingToken>,
    ) -> Vec<AssignedPartition> {
        let state = self.core.metadata.state();

        let mut assigned = Vec::new();
        for (key, token) in partitions {
            // Skip a topic that has just been deleted. The coordinator is about to remove it from the assignment.
            if let Some(topic) = state.topic(&key.topic_id) {
                assigned.push(AssignedPartition {
                    key,
                    topic: topic.name.clone(),
                    token,
                });
            }
        }
        assigned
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

/// Adds a reason to the refusals that native clients would otherwise see only as an invalid request.
fn explain_refused_join(error: Error) -> Error {
    match error {
        Error::Group(MemberRefusal::InconsistentProtocol) => Error::invalid_request(
            "the group has members that use a Kafka client; stop them first, or use another group",
        ),
        Error::Group(MemberRefusal::Invalid) => Error::invalid_request(
            "a member needs the same assignor as the others, a session timeout above zero, and room in the group \
             for itself and its topics",
        ),
        Error::Group(full @ MemberRefusal::GroupFull) => Error::invalid_request(full.to_string()),
        other => other,
    }
}
