//! The methods of [`Broker`] that `features/health/` implements.

use floe_rpc::NodeFindings;

use crate::broker::Broker;
use crate::features::health::budgets::local::GatewayBudget;

impl Broker {
    /// Includes a gateway's budget in the metrics and findings.
    pub fn report_budget(
        &self,
        budget: GatewayBudget,
        read: impl Fn() -> (usize, usize) + Send + 'static,
    ) {
        self.features.health.report_budget(budget, read)
    }

    /// The problems that this node detects in itself and in the cluster, as `floe doctor` reports them.
    #[must_use]
    pub fn findings(&self) -> NodeFindings {
        self.features.health.findings()
    }
}
