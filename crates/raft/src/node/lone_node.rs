//! Test support: a node without peers, on a simulated disk.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_env::{Rng, SimVfs};
use floe_model::{ErrorCode, NodeId, ReplicaId, Term};
use floe_rpc::{ClusterReply, ClusterRequest, Failure, Levels, PeerIdentity};
use futures::future::BoxFuture;

use crate::binding::sim_log::{self, GROUP, sim_env};
use crate::binding::traps::EmptyMachine;
use crate::replica::Replica;
use crate::{ClusterHandler, LogKind, RaftConfig, RaftGroupSpec, RaftNode, Voter};

struct NoCluster;

impl ClusterHandler for NoCluster {
    fn handle(
        &self,
        _: PeerIdentity,
        _: ClusterRequest,
    ) -> BoxFuture<'static, Result<ClusterReply, Failure>> {
        Box::pin(async { Err(Failure::from(ErrorCode::NotController)) })
    }
}

/// Starts a node that is the only voter of `GROUP`.
pub(crate) async fn lone_node() -> RaftNode {
    let env = sim_env(&SimVfs::new(Rng::from_seed(1), 1 << 30));
    let journal = sim_log::open(&env).await;
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();

    let voter = Voter {
        replica_id: ReplicaId(1),
        node_id: NodeId(1),
        node_uuid: journal.identity().node_uuid,
    };
    let identity = PeerIdentity {
        cluster_id: None,
        cluster_name: "test".to_owned(),
        node_id: voter.node_id,
        node_uuid: voter.node_uuid,
        incarnation: journal.identity().incarnation,
        levels: Levels::default(),
        peer_addr: String::new(),
    };
    let config = RaftConfig::new(voter.node_id);
    let cluster = Arc::new(NoCluster);
    let node = RaftNode::start(config, env, journal, identity, listener, cluster).unwrap();
    node.set_peers(BTreeMap::new());

    let spec = RaftGroupSpec {
        group: GROUP,
        kind: LogKind::Data,
        timers: false,
        replica_id: voter.replica_id,
        founders: vec![voter],
        base_term: Term(0),
    };
    node.open_group(spec, Box::new(EmptyMachine)).await.unwrap();
    node
}

/// The node's only replica.
pub(crate) fn lone_replica(node: &RaftNode) -> Arc<Replica> {
    node.core.replica(GROUP).unwrap()
}
