//! Relates a consumer's rack (`client.rack`) to the racks of the nodes, for fetching from followers (KIP-392).
//!
//! Invariants:
//! - A consumer that names no rack reads only from leaders, and costs no lookup.
//! - A consumer is redirected only to a live node that has the listener through which the consumer connected.

use floe_broker::api::{PartitionKey, Source};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::FetchPartitionResponse;
use floe_model::{NodeId, Offset};

use crate::context::RequestContext;

/// Where a consumer is, relative to this node.
pub(super) enum Locality {
    /// The consumer names no rack, or one without nodes.
    Unknown,
    /// The consumer is in this node's rack, so this node's followers may serve it.
    SameRack,
    /// The consumer is in the rack of these other nodes.
    OtherRack(Vec<NodeId>),
}

impl Locality {
    pub(super) fn of(cx: &RequestContext, rack: &str) -> Self {
        if rack.is_empty() {
            return Self::Unknown;
        }
        if cx.broker().config().rack.as_deref() == Some(rack) {
            return Self::SameRack;
        }
        let endpoints = cx.endpoints();
        let nodes = endpoints.all().iter();
        let nearby: Vec<_> = nodes
            .filter(|node| node.rack.as_deref() == Some(rack))
            .filter_map(|node| u32::try_from(node.node_id).ok().map(NodeId))
            .collect();
        match nearby.is_empty() {
            true => Self::Unknown,
            false => Self::OtherRack(nearby),
        }
    }

    pub(super) fn is_same_rack(&self) -> bool {
        matches!(self, Self::SameRack)
    }

    pub(super) fn source(&self) -> Source {
        match self {
            Self::Unknown => Source::Leader,
            Self::SameRack => Source::LeaderOrFollower,
            Self::OtherRack(_) => Source::LeaderOrRedirect,
        }
    }

    /// The follower that should serve the consumer instead of this node.
    pub(super) fn preferred_replica(
        &self,
        cx: &RequestContext,
        key: PartitionKey,
        offset: Offset,
    ) -> Option<NodeId> {
        let Self::OtherRack(nearby) = self else {
            return None;
        };
        let select = || cx.broker().preferred_read_replica(key, offset, nearby);
        let now = cx.env().clock.now();
        cx.connection.redirects.decide(key, offset, now, select)
    }
}

/// Turns `NOT_LEADER_OR_FOLLOWER` into a redirect to the leader, unless `known_epoch`, the leader epoch in the request,
/// shows that the consumer's metadata is outdated.
///
/// After the error, franz-go, KafkaJS and older Java clients only refresh their metadata. If the leader is unchanged,
/// they keep asking their preferred replica for up to 30 minutes.
pub(super) fn redirect_to_leader(response: &mut FetchPartitionResponse, known_epoch: i32) {
    let leader = &response.current_leader;
    let is_current = known_epoch < 0 || known_epoch == leader.leader_epoch;
    let is_refused = response.error_code == KafkaError::NOT_LEADER_OR_FOLLOWER;
    if is_refused && is_current && leader.leader_id >= 0 {
        response.preferred_read_replica = std::mem::take(&mut response.current_leader).leader_id;
        response.error_code = KafkaError::NONE;
    }
}
