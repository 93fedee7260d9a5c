//! Operations that an administrator requests: decommission, reassignment, upgrade and safe stop.

mod balance;
mod drain;
pub(crate) mod reassignment;
mod rollback;
mod safe_stop;
mod stop_turn;
pub(crate) mod upgrade;

use std::sync::Arc;

use self::stop_turn::StopTurn;
use crate::core::{Core, Feature};
use crate::features::cluster::Cluster;
use crate::features::replicas::Replicas;
use crate::features::security::Security;

/// Serves an administrator's requests about nodes.
pub(crate) struct Operations {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    security: Arc<Security>,
    replicas: Arc<Replicas>,
    stop_turn: StopTurn,
}

impl Operations {
    pub(crate) fn new(
        core: &Arc<Core>,
        cluster: &Arc<Cluster>,
        security: &Arc<Security>,
        replicas: &Arc<Replicas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            cluster: Arc::clone(cluster),
            security: Arc::clone(security),
            replicas: Arc::clone(replicas),
            stop_turn: StopTurn::default(),
        })
    }
}

impl Feature for Operations {
    fn start(self: Arc<Self>) {
        self.core
            .spawn_until_stop(upgrade::follow(Arc::clone(&self.core)));
    }
}
