//! Authorizes the native requests for a node's log level, its recent log lines and its metrics.
//!
//! As in Kafka, the log level counts as a setting of the cluster. Log lines name users, addresses, topics and groups
//! regardless of ACLs, so reading them requires Alter on the cluster, whose holder could grant itself any ACL.
//!
//! Invariant: the local administrator never needs the controller for these requests.

use floe_access::{Operation, Resource};
use floe_rpc::{Failure, NodeDiagnostics, NodeLogLevel, RecentLog, SetLogLevel};

use crate::broker::Broker;
use crate::core::Core;
use crate::error::Error;
use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn current_log_level(&self) -> Result<NodeLogLevel, Failure> {
        let broker = self.for_debugging(Operation::DescribeConfigs).await?;
        Ok(broker.log_level()?)
    }

    pub(super) async fn change_log_level(
        &self,
        request: SetLogLevel,
    ) -> Result<NodeLogLevel, Failure> {
        let broker = self.for_debugging(Operation::AlterConfigs).await?;
        Ok(self.admin(broker).set_log_level(request)?)
    }

    pub(super) async fn newest_log_lines(&self) -> Result<RecentLog, Failure> {
        let broker = self.for_debugging(Operation::Alter).await?;
        Ok(broker.recent_log()?)
    }

    pub(super) async fn diagnostics_of_node(&self) -> Result<NodeDiagnostics, Failure> {
        let broker = self.for_debugging(Operation::Describe).await?;
        let metrics = Box::pin(broker.scrape()).await?;

        let service = self.clone();
        let check = move |core: &Core| service.hides_topics(core);
        let hides_topics = Box::pin(broker.features.core.scan(check)).await?;

        let mut diagnostics = NodeDiagnostics::default();
        diagnostics.version = env!("CARGO_PKG_VERSION").to_owned();
        diagnostics.commit = broker.config().commit.to_owned();
        diagnostics.metrics = metrics;
        diagnostics.hides_topics = hides_topics;
        Ok(diagnostics)
    }

    /// Returns the broker if the client may perform `operation` on the cluster.
    async fn for_debugging(&self, operation: Operation) -> Result<&Broker, Error> {
        // A node that has restarted without a controller distrusts its ACLs, but none applies to the local administrator.
        let (broker, principal) = self.for_edits();
        if principal.is_local_administrator {
            return Ok(broker);
        }

        self.with(operation, Resource::Cluster).await
    }

    /// Whether this client's list of topics lacks a topic or its settings.
    fn hides_topics(&self, core: &Core) -> bool {
        let state = core.metadata.state();

        state.topics().any(|topic| {
            let resource = Resource::Topic(topic.name.as_str());
            !self.sees_topic(&topic.name) || !self.sees(Operation::DescribeConfigs, resource)
        })
    }
}
