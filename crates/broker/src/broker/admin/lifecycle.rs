//! Creates the cluster, and claims a node's turn to stop.

use floe_rpc::{InitOutcome, StopVerdict};

use super::Admin;
use crate::error::Error;
use crate::features::lifecycle::formation::init;

impl Admin<'_> {
    pub(crate) async fn init_cluster(self) -> Result<InitOutcome, Error> {
        let change = self.audit("init_cluster", "the cluster");
        let outcome = Box::pin(init::init(&self.broker.features.lifecycle)).await;
        match &outcome {
            Ok(InitOutcome::Created { .. }) | Err(_) => change.record_ref(&outcome),
            Ok(InitOutcome::Exists { .. }) => change.failed("a node already belongs to a cluster"),
            Ok(_) => change.failed("a seed node did not respond"),
        }
        outcome
    }

    pub(crate) async fn claim_stop(self) -> Result<StopVerdict, Error> {
        let claim = self.audit("stop_node", format!("node {}", self.broker.node_id()));
        let verdict = self.broker.may_stop(true).await;
        match &verdict {
            Ok(refusal) if !refusal.is_yes() => claim.failed("the node may not stop now"),
            Ok(_) | Err(_) => claim.record_ref(&verdict),
        }
        verdict
    }
}
