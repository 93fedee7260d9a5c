//! Relays the heartbeats of Kafka's share consumers during a rolling upgrade from feature level 16.
//!
//! A node of that level may name any other node as a consumer's coordinator, and expects it to relay the heartbeats. This
//! build names only the real coordinator, and relays nothing at any other level.
//!
//! Invariant: a heartbeat is sent once. After a lost reply, the consumer learns of the failure and repeats its full state,
//! so that it misses no assignment.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_group::consumer::HeartbeatReply;
use floe_group::share::Heartbeat;
use floe_group::{Client, MemberRefusal};
use floe_model::limits::CONTROL_FRAME_BYTES_MAX;
use floe_model::{GroupName, Level, MemberId, NodeId, TopicIdPartition, TopicName, versioned};
use floe_rpc::{ClusterReply, ClusterRequest, Payload};
use serde::{Deserialize, Serialize};

use super::Queues;
use crate::error::Error;

const RELAY_TIMEOUT: Duration = Duration::from_secs(2);
/// The size limit of a relayed heartbeat and of its reply, which share a connection with the beats between nodes.
const RELAYED_BYTES_MAX: usize = CONTROL_FRAME_BYTES_MAX / 2;

#[derive(Serialize, Deserialize)]
struct Relayed {
    group: GroupName,
    member_id: MemberId,
    member_epoch: i32,
    client_id: String,
    client_host: String,
    rack: Option<String>,
    topics: Option<BTreeSet<TopicName>>,
}

#[derive(Serialize, Deserialize)]
struct RelayedReply {
    member_epoch: i32,
    assignment: Option<BTreeSet<TopicIdPartition>>,
    interval_ms: u32,
}

type Outcome = Result<RelayedReply, MemberRefusal>;

fn payload(value: &impl Serialize) -> Result<Payload, Error> {
    let bytes = versioned::encode(value);
    if bytes.len() > RELAYED_BYTES_MAX {
        return Err(Error::NotCoordinator(None));
    }
    Ok(Payload(bytes.into()))
}

impl Queues {
    /// Whether the cluster can have nodes that send consumers to a relay.
    pub(crate) fn relays_heartbeats(&self) -> bool {
        self.core.feature_level() == Level::SCHEMAS
    }

    /// Sends a heartbeat to the node `coordinator`. Every failure but a refusal by the group makes the consumer look for its
    /// coordinator again.
    pub(crate) async fn relay_heartbeat(
        &self,
        coordinator: NodeId,
        group: GroupName,
        heartbeat: Heartbeat,
    ) -> Result<(HeartbeatReply, u32), Error> {
        let request = ClusterRequest::ShareHeartbeat(payload(&Relayed {
            group,
            member_id: heartbeat.member_id,
            member_epoch: heartbeat.member_epoch,
            client_id: heartbeat.client.client_id,
            client_host: heartbeat.client.client_host,
            rack: heartbeat.rack,
            topics: heartbeat.topics,
        })?);

        let reply = self
            .core
            .raft
            .cluster_call(coordinator, request, RELAY_TIMEOUT)
            .await;
        let Ok(ClusterReply::ShareHeartbeat(Payload(bytes))) = reply else {
            return Err(Error::NotCoordinator(None));
        };

        let outcome =
            versioned::decode::<Outcome, RELAYED_BYTES_MAX>(&bytes).map_err(|_| Error::Internal)?;
        let relayed = outcome.map_err(Error::Group)?;
        let reply = HeartbeatReply {
            member_epoch: relayed.member_epoch,
            assignment: relayed.assignment,
        };
        Ok((reply, relayed.interval_ms))
    }

    /// Serves a relayed heartbeat, which its sender has authorized.
    pub(crate) async fn serve_relayed(&self, request: &Payload) -> Result<Payload, Error> {
        let relayed = versioned::decode::<Relayed, RELAYED_BYTES_MAX>(&request.0);
        let relayed = relayed.map_err(|_| Error::InvalidRequest(None))?;

        let heartbeat = Heartbeat {
            member_id: relayed.member_id,
            member_epoch: relayed.member_epoch,
            client: Client {
                client_id: relayed.client_id,
                client_host: relayed.client_host,
                ..Client::default()
            },
            rack: relayed.rack,
            topics: relayed.topics,
            is_assignable: true,
        };

        let outcome: Outcome = match self.heartbeat(relayed.group, heartbeat).await {
            Ok((reply, interval_ms)) => Ok(RelayedReply {
                member_epoch: reply.member_epoch,
                assignment: reply.assignment,
                interval_ms,
            }),
            Err(Error::Group(refusal)) => Err(refusal),
            Err(Error::OverBudget(_)) => Err(MemberRefusal::GroupFull),
            Err(error) => return Err(error),
        };
        payload(&outcome)
    }
}
