//! Checks that a data directory belongs to the configured cluster, by cluster name and by the seeds' cluster id.
//!
//! The check runs before anything in the directory changes, so that a directory of another cluster can go
//! back there intact. Silent seeds decide nothing; `objections` handles the answers that come later.

use std::time::Duration;

use floe_env::{Env, Port};
use floe_journal::{stored_cluster_name, stored_identity};
use floe_model::ClusterId;
use floe_rpc::{ConnectError, Refusal, connect_client_at};
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::{NodeConfig, StartError};

/// How long a start waits for silent seeds.
const ANSWER_LIMIT: Duration = Duration::from_millis(300);

/// Refuses a directory of a cluster with another name, and when most seeds are of another cluster.
pub(crate) async fn check(config: &NodeConfig, env: &Env) -> Result<(), StartError> {
    let (vfs, dir) = (env.vfs.clone(), config.data_dir.clone());
    let node_id = config.node_id;
    let stored = env.spawn.blocking(move || {
        // If the directory is in use or belongs to another node, opening it later reports that.
        let _lock = vfs.lock(&dir).ok()?;
        let identity = stored_identity(&*vfs, &dir).ok()??;
        if identity.node_id != node_id {
            return None;
        }
        Some((identity.cluster_id?, stored_cluster_name(&*vfs, &dir).ok()?))
    });
    // If the directory cannot be read, opening it later reports the reason.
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

/// Another cluster than `ours`, if more than half of the seeds are of another.
async fn cluster_of_most(config: &NodeConfig, env: &Env, ours: ClusterId) -> Option<ClusterId> {
    let others = config.seeds.iter();
    let others = others.filter(|seed| seed.node_id != config.node_id);
    let mut asked: FuturesUnordered<_> = others
        .map(|seed| connect_client_at(env, Port::Peer, &seed.peer_addr, Some(ours)))
        .collect();
    let mut strangers = 0;
    // Any other answer, even that the port is not for clients, counts in favour of the directory.
    while 2 * (strangers + asked.len()) > config.seeds.len() {
        if let Err(ConnectError::Refused(Refusal::WrongCluster { ours: theirs, .. })) =
            asked.next().await?
        {
            strangers += 1;
            if 2 * strangers > config.seeds.len() {
                return Some(theirs);
            }
        }
    }
    None
}
