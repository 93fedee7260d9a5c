//! The methods of [`Broker`] for budgets and findings, which `features/health/` reports.

use floe_rpc::{NodeFindings, RackTolerance};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::health::findings_of_node;
use crate::report::budget::GatewayBudget;

impl Broker {
    /// The number of native connections that clients have open to this node.
    #[must_use]
    pub fn native_connections(&self) -> usize {
        usize::try_from(self.core().metrics.connections.get()).unwrap_or(0)
    }

    /// Includes a gateway's budget in the metrics and findings. `read` returns the usage and the limit. The node keeps
    /// it, so it must not own a `Broker`.
    pub fn report_budget(
        &self,
        budget: GatewayBudget,
        read: impl Fn() -> (usize, usize) + Send + 'static,
    ) {
        let usage = match budget {
            GatewayBudget::FetchSessions => &self.features.fetching.sessions,
            GatewayBudget::FetchSessionPartitions => &self.features.fetching.session_partitions,
            GatewayBudget::HttpWatches => &self.features.health.http_watches,
        };
        usage.set(Box::new(read));
    }

    /// The problems that this node detects in itself and in the cluster, as `floe doctor` reports them.
    #[must_use]
    pub fn findings(&self) -> NodeFindings {
        findings_of_node(self.core())
    }

    /// Like [`Self::findings`], but off the runtime's threads. Callers that wait at the same time share the work.
    pub(crate) async fn scan_findings(&self) -> Result<NodeFindings, Error> {
        let features = &self.features;
        features.health.findings_scan.run(&features.core).await
    }

    /// Like [`Self::metrics_text`], but off the runtime's threads. Callers that wait at the same time share the work.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub async fn scrape(&self) -> Result<String, Error> {
        let features = &self.features;
        features.health.metrics_scan.run(&features.core).await
    }

    /// Whether each rack may fail now, ordered by name.
    ///
    /// # Errors
    /// The node is stopping.
    pub fn rack_tolerance(&self) -> impl Future<Output = Result<Vec<RackTolerance>, Error>> {
        self.features.health.rack_tolerance()
    }
}
