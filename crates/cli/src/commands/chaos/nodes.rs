//! Sends fault requests to the individual nodes of the cluster under test.
//!
//! Invariant: no fault is injected until every node has confirmed that it allows fault injection.

use std::time::Duration;

use floe_client::{Admin, ChaosFault, ChaosRequest, ChaosState, Error, NodeId};
use floe_process::failure::{CommandError, ExitStatus};
use tokio::time::timeout;

use crate::connect::connection::Connection;

/// The request timeout for a healthy node.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// How often a recovering node is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A node.
#[derive(Clone, Debug)]
pub(super) struct TestedNode {
    pub(super) id: NodeId,
    addr: String,
    /// Whether it can be killed and paused.
    pub(super) supervised: bool,
}

impl TestedNode {
    pub(super) fn new(id: NodeId, addr: String, supervised: bool) -> Self {
        Self {
            id,
            addr,
            supervised,
        }
    }
}

/// All nodes, ascending.
#[derive(Clone)]
pub(super) struct TestedNodes {
    admin: Admin,
    pub(super) all: Vec<TestedNode>,
}

impl TestedNodes {
    /// Finds the nodes, and fails if any of them does not allow fault injection.
    pub(super) async fn find(connection: &Connection) -> Result<Self, CommandError> {
        let admin = connection.admin();
        let cluster = admin.cluster().await;
        let cluster = cluster.map_err(|error| connection.explain(&error))?;
        let admin = connection.client.admin().timeout(ANSWER_LIMIT);
        let mut all = Vec::new();
        for node in cluster.nodes {
            let id = node.node;
            let asked = admin.chaos(&node.client_addr, ChaosRequest::Describe).await;
            let state = asked
                .map_err(|error| does_not_answer(id, &node.client_addr, &error, connection))?;
            if !state.allowed {
                return Err(refusal(id, &node.client_addr));
            }
            all.push(TestedNode::new(id, node.client_addr, state.supervised));
        }
        Ok(Self { admin, all })
    }

    /// The state of a node, or `None` if it does not answer within `limit`.
    pub(super) async fn look(&self, node: &TestedNode, limit: Duration) -> Option<ChaosState> {
        let admin = self.admin.clone().timeout(limit);
        admin.chaos(&node.addr, ChaosRequest::Describe).await.ok()
    }

    /// Injects a fault into a node. Returns `false` if the node refused or did not answer.
    pub(super) async fn inject(
        &self,
        node: &TestedNode,
        fault: ChaosFault,
        length: Duration,
    ) -> bool {
        let length_ms = u32::try_from(length.as_millis()).unwrap_or(u32::MAX);
        let request = ChaosRequest::Inject { fault, length_ms };
        let injected = self.admin.chaos(&node.addr, request).await;
        if let Err(error) = &injected {
            tracing::debug!(%error, node = node.id.0, "no fault injected");
        }
        injected.is_ok()
    }

    /// Ends the faults on all reachable nodes. Faults on other nodes end at their deadlines.
    pub(super) async fn heal(&self) {
        let healing = self.all.iter().map(|node| async {
            let healed = self.admin.chaos(&node.addr, ChaosRequest::Heal).await;
            if let Err(error) = healed {
                tracing::debug!(%error, node = node.id.0, "not healed");
            }
        });
        futures::future::join_all(healing).await;
    }

    /// Waits until `node` has restarted since the state `former` was read, and answers again.
    pub(super) async fn is_back(
        &self,
        node: &TestedNode,
        former: &ChaosState,
        limit: Duration,
    ) -> bool {
        let back = async {
            loop {
                match self.look(node, POLL_INTERVAL * 10).await {
                    Some(state) if state.incarnation != former.incarnation => return,
                    Some(_) | None => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        };
        timeout(limit, back).await.is_ok()
    }

    /// Waits until all nodes are ready and free of faults. If `limit` expires first, the error lists the nodes that
    /// have not recovered.
    pub(super) async fn settled(&self, limit: Duration) -> Result<(), Vec<NodeId>> {
        let mut unwell: Vec<NodeId> = self.all.iter().map(|node| node.id).collect();
        let settling = async {
            loop {
                let looks = self.all.iter().map(|node| async {
                    let state = self.look(node, POLL_INTERVAL * 10).await;
                    let is_well = state.is_some_and(|state| state.ready && !state.broken);
                    (!is_well).then_some(node.id)
                });
                let looks = futures::future::join_all(looks).await;
                unwell = looks.into_iter().flatten().collect();
                if unwell.is_empty() {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let settled = timeout(limit, settling).await;
        settled.map_err(|_| unwell)
    }
}

fn refusal(id: NodeId, addr: &str) -> CommandError {
    CommandError::usage(format!(
        "refused: node {} does not allow faults (chaos = false)",
        id.0
    ))
    .at(format!("asked {addr}; every node must allow fault injection"))
    .next("add this line above the first section of its configuration file, and restart it:  chaos = true")
}

fn does_not_answer(id: NodeId, addr: &str, error: &Error, connection: &Connection) -> CommandError {
    let here = connection.here();
    let what = format!("node {} does not answer: {error}", id.0);
    CommandError::new(ExitStatus::Unavailable, what)
        .at(format!(
            "asked {addr}; all nodes must be reachable before faults are injected"
        ))
        .next(format!("check the nodes:  floe cluster nodes{here}"))
}
