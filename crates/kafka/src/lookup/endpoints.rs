//! The Kafka addresses of the nodes, in the form that several responses use.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_broker::api::KnownNode;
use floe_kafka_codec::messages::NodeEndpoint;
use floe_model::NodeId;

/// How long a node counts as recently failed. By default, Kafka lists a failed broker for this long.
const RECENT_FAILURE: Duration = Duration::from_secs(9);

/// The live nodes that serve Kafka clients, ascending by id.
pub(crate) struct Endpoints {
    nodes: Vec<NodeEndpoint>,
    recently_failed: Vec<NodeEndpoint>,
    /// All live nodes, including those without a Kafka listener.
    alive: BTreeSet<NodeId>,
}

impl Endpoints {
    /// Collects the endpoints of the `nodes` that are alive and have a Kafka listener.
    pub(crate) fn of(nodes: &[KnownNode]) -> Self {
        let live = nodes.iter().filter(|node| node.is_alive);
        let failed = nodes.iter().filter(|node| !node.is_alive);
        let recently_failed = failed.filter(|node| node.unreachable_for < RECENT_FAILURE);
        Self {
            nodes: live.clone().filter_map(endpoint).collect(),
            recently_failed: recently_failed.filter_map(endpoint).collect(),
            alive: live.map(|node| node.node_id).collect(),
        }
    }

    /// All of them.
    pub(crate) fn all(&self) -> &[NodeEndpoint] {
        &self.nodes
    }

    /// The nodes with a Kafka listener that have failed or stopped in the last few seconds.
    pub(crate) fn recently_failed(&self) -> &[NodeEndpoint] {
        &self.recently_failed
    }

    /// Whether a node is alive, regardless of whether it has a Kafka listener.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.alive.contains(&node)
    }

    /// Returns the endpoint of a node, if it is alive and has a Kafka listener.
    pub(crate) fn get(&self, node: NodeId) -> Option<&NodeEndpoint> {
        let id = kafka_id(node);
        self.nodes.iter().find(|endpoint| endpoint.node_id == id)
    }
}

/// Returns the endpoint of a node that has a Kafka listener, even if the node is down.
pub(crate) fn endpoint(node: &KnownNode) -> Option<NodeEndpoint> {
    let (host, port) = split(node.advertised.as_deref()?)?;
    Some(NodeEndpoint {
        node_id: kafka_id(node.node_id),
        host,
        port,
        rack: node.rack.clone(),
    })
}

/// A node id as Kafka's broker id. Node ids are configured in `1..=i32::MAX`.
pub(crate) fn kafka_id(node: NodeId) -> i32 {
    i32::try_from(node.0).unwrap_or(i32::MAX)
}

/// Splits `host:port`, and removes the brackets around an IPv6 address.
fn split(addr: &str) -> Option<(String, i32)> {
    let (host, port) = addr.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port: u16 = port.parse().ok()?;
    Some((host.to_owned(), i32::from(port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32, advertised: Option<&str>, alive: bool) -> KnownNode {
        KnownNode {
            node_id: NodeId(id),
            advertised: advertised.map(str::to_owned),
            rack: None,
            is_alive: alive,
            unreachable_for: Duration::ZERO,
        }
    }

    #[test]
    fn a_failure_stops_being_recent() {
        let failed = |id, unreachable_for| KnownNode {
            unreachable_for,
            ..node(id, Some("b:9092"), false)
        };
        let endpoints = Endpoints::of(&[failed(1, RECENT_FAILURE), failed(2, RECENT_FAILURE / 2)]);
        let recent = endpoints.recently_failed().iter();
        assert_eq!(recent.map(|one| one.node_id).collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn dead_nodes_and_those_without_a_kafka_listener_are_left_out() {
        let endpoints = Endpoints::of(&[
            node(1, Some("[::1]:9092"), true),
            node(2, Some("b:9092"), false),
            node(3, None, true),
        ]);
        let [only] = endpoints.all() else {
            panic!("one endpoint")
        };
        assert_eq!(
            (only.node_id, only.host.as_str(), only.port),
            (1, "::1", 9092)
        );
        assert!(endpoints.get(NodeId(2)).is_none());
        assert!(endpoints.is_alive(NodeId(3)) && !endpoints.is_alive(NodeId(2)));
    }
}
