//! Checks that a data directory belongs to the configured cluster, by comparing the cluster name and the seeds'
//! cluster id. The same request finds the cluster of a seed that has lost its disk.
//!
//! The check runs before the directory is modified, so that a directory of another cluster can be returned there
//! intact. Unreachable seeds are ignored. Responses that arrive later are handled in `seeds.rs`.

use std::time::Duration;

use floe_env::{Env, Port};
use floe_journal::{stored_cluster_name, stored_identity};
use floe_model::ClusterId;
use floe_rpc::{ConnectError, Refusal, connect_client_at};
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::config::{NodeConfig, Seed};
use crate::error::StartError;

/// How long the start of a node waits for unreachable seeds.
const ANSWER_LIMIT: Duration = Duration::from_millis(300);
/// How long a node with an empty disk waits for possible members that neither respond nor refuse the connection.
const MEMBER_LIMIT: Duration = Duration::from_secs(5);

/// Fails if the directory has a different cluster name, or if a majority of the seeds belongs to a different
/// cluster.
pub(crate) async fn check(config: &NodeConfig, env: &Env) -> Result<(), StartError> {
    let (vfs, dir) = (env.vfs.clone(), config.data_dir.clone());
    let node_id = config.node_id;
    let stored = env.spawn.blocking(move || {
        // Ignore errors here. If the data directory is in use or belongs to another node, the error is reported later,
        // when the node opens its storage.
        let _lock = vfs.lock(&dir).ok()?;
        let identity = stored_identity(&*vfs, &dir).ok()??;
        if identity.node_id != node_id {
            return None;
        }
        Some((identity.cluster_id?, stored_cluster_name(&*vfs, &dir).ok()?))
    });
    // Ignore errors here. If the data directory cannot be read, the error is reported later, when the node opens its
    // storage.
    let Ok(Some((ours, name))) = stored.await else {
        return Ok(());
    };
    if let Some(stored) = name.filter(|name| *name != config.cluster_name) {
        let configured = config.cluster_name.clone();
        return Err(StartError::ClusterRenamed { configured, stored });
    }
    let found = tokio::time::timeout(ANSWER_LIMIT, cluster_of_most(config, env, ours)).await;
    match found {
        Ok(Some(theirs)) => Err(StartError::WrongCluster { ours, theirs }),
        Ok(None) | Err(_) => Ok(()),
    }
}

/// Asks the seed nodes which cluster they belong to. If more than half of them report a cluster other than `ours`,
/// returns that cluster's id.
async fn cluster_of_most(config: &NodeConfig, env: &Env, ours: ClusterId) -> Option<ClusterId> {
    let others = config.seeds.iter();
    let others = others.filter(|seed| seed.node_id != config.node_id);
    let mut asked: FuturesUnordered<_> = others
        .map(|seed| connect_client_at(env, Port::Peer, &seed.peer_addr, Some(ours)))
        .collect();
    let mut foreign = 0;
    // Only a `WrongCluster` refusal counts as evidence of a different cluster. Any other response is ignored, including
    // a seed's refusal to accept a client connection on its peer port. A client's handshake has no checksum, so the refusal
    // must also repeat the id that was sent.
    while 2 * (foreign + asked.len()) > config.seeds.len() {
        if let Err(ConnectError::Refused(Refusal::WrongCluster {
            ours: theirs,
            theirs: received,
        })) = asked.next().await?
            && received == ours
        {
            foreign += 1;
            if 2 * foreign > config.seeds.len() {
                return Some(theirs);
            }
        }
    }
    None
}

/// Returns those of the possible members that belong to a cluster other than `ours`.
pub(crate) async fn existing_members<'a>(
    config: &'a NodeConfig,
    env: &Env,
    ours: ClusterId,
) -> Vec<&'a Seed> {
    let asked = config.possible_members.iter().map(|member| async move {
        let connecting = connect_client_at(env, Port::Peer, &member.peer_addr, Some(ours));
        match tokio::time::timeout(MEMBER_LIMIT, connecting).await {
            Ok(Err(ConnectError::Refused(Refusal::WrongCluster { .. }))) => Some(member),
            Ok(_) | Err(_) => None,
        }
    });
    let answers = futures::future::join_all(asked).await;
    answers.into_iter().flatten().collect()
}
