//! Serves the native protocol's counterparts of `/stopz` and `/readyz`, with the same permissions, and the node's
//! settings.
//!
//! A container's hooks use the probes, because the `floe` command can authenticate with the key in the data
//! directory.

use floe_access::{Operation, Resource};
use floe_rpc::{NodeSetting, StopVerdict};

use crate::error::Error;
use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn ask_to_stop(&self, takes_turn: bool) -> Result<StopVerdict, Error> {
        let (broker, principal) = self.for_edits();
        let core = broker.core();

        // A node without a cluster cannot confirm any ACLs, and its local administrator may even create the cluster.
        let has_cluster = core.journal.identity().cluster_id.is_some();
        if has_cluster || !principal.is_local_administrator {
            let operation = if takes_turn {
                Operation::Alter
            } else {
                Operation::Describe
            };
            self.with(operation, Resource::Cluster).await?;
        }

        // `floe node prestop` claims the turn only once it is available. Other clients may merely be monitoring.
        if principal.is_local_administrator {
            core.note_stop_request();
        }

        if !takes_turn {
            return broker.may_stop(false).await;
        }
        self.admin(broker).claim_stop().await
    }

    pub(super) async fn not_ready_reasons(&self) -> Result<Vec<String>, Error> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.readiness().iter().map(ToString::to_string).collect())
    }

    pub(super) async fn effective_settings(&self) -> Result<Vec<NodeSetting>, Error> {
        let broker = self.with(Operation::DescribeConfigs, Resource::Cluster);
        Ok(broker.await?.config().settings.clone())
    }
}
