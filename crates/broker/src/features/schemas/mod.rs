//! The schema registry, as a node serves it to the REST API and to native clients.
//!
//! The state is a part of the metadata. The node that receives a schema has it parsed and compared outside its own
//! process, and proposes the result.
//!
//! Invariants:
//! - A known id or GUID is served from the local metadata, also without a controller, because its meaning never changes.
//!   A node that enforces ACLs must have reached a controller since its start.
//! - Every other reply, especially "not found", is based on metadata that the controller has confirmed.

mod access;
mod changes;
mod checks;
mod identity;
mod queries;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use floe_metadata::{MetadataRefusal, Schemas, State};
use floe_model::schema::{REGISTRY_BYTES_MAX, RegistryError, RegistryErrorKind, VERSIONS_MAX};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::queries::DescriptorCache;
use crate::core::{Core, Feature};
use crate::error::Error;
use crate::features::security::Security;
use crate::features::security::authorization::Denial;
use crate::report::budget::{Budget, BudgetUsage};
use crate::report::findings::{Findings, Subject};
use crate::report::message::Message;

/// How long a request waits for a controller. It outlasts an election, since some serializers never retry, and it is
/// shorter than their timeouts.
const CONTROLLER_WAIT: Duration = Duration::from_secs(4);

const VERSIONS: Budget = Budget {
    kind: "schema_versions",
    what: "versions in the schema registry",
    is_cluster_wide: true,
    at_limit: "new versions are refused",
    advice: "delete unused subjects permanently with floe schema delete",
};
const BYTES: Budget = Budget {
    kind: "schemas_bytes",
    what: "the schemas in the registry",
    ..VERSIONS
};

/// Why a request to the schema registry failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RegistryFailure {
    /// The registry refused the request.
    #[error(transparent)]
    Refused(#[from] RegistryError),
    /// An ACL denied the request, or the controller did not respond.
    #[error(transparent)]
    Node(Error),
}

impl From<Error> for RegistryFailure {
    fn from(error: Error) -> Self {
        let Error::Metadata(refusal) = &error else {
            return Self::Node(error);
        };

        match &**refusal {
            MetadataRefusal::Schemas(refusal) => refusal.clone().into(),
            MetadataRefusal::BelowLevel { .. } => RegistryErrorKind::Forbidden
                .because(refusal.to_string())
                .into(),
            _ => Self::Node(error),
        }
    }
}

impl From<Denial> for RegistryFailure {
    fn from(denial: Denial) -> Self {
        Self::Node(denial.into())
    }
}

/// The schema registry of one node.
pub(crate) struct Registry {
    core: Arc<Core>,
    security: Arc<Security>,
    descriptors: Mutex<DescriptorCache>,
    /// Lets one request at a time go through all subjects.
    listing: Arc<Semaphore>,
    /// Whether this process has reserved a random number of ids, so that failing registrations cannot use them all up.
    has_spread_ids: AtomicBool,
}

impl Registry {
    pub(crate) fn new(core: &Arc<Core>, security: &Arc<Security>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            security: Arc::clone(security),
            descriptors: Mutex::default(),
            listing: Arc::new(Semaphore::new(1)),
            has_spread_ids: AtomicBool::new(false),
        })
    }

    /// The registry in the local metadata, which may lag.
    fn local(&self) -> Arc<Schemas> {
        Arc::clone(self.core.metadata.state().schemas())
    }

    /// The registry with every change that was acknowledged before this call.
    async fn confirmed(&self) -> Result<Arc<Schemas>, RegistryFailure> {
        let clock = &self.core.env.clock;
        let deadline = clock.now() + CONTROLLER_WAIT;

        loop {
            let remaining = deadline.saturating_sub(clock.now());
            match self.core.confirmer.confirm(remaining).await {
                Ok(state) => return Ok(Arc::clone(state.schemas())),
                Err(_) if clock.now() < deadline && !self.core.stop.is_cancelled() => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl Feature for Registry {
    fn budgets(&self, state: &State) -> Vec<BudgetUsage> {
        let schemas = state.schemas();
        vec![
            VERSIONS.usage(schemas.version_count() as u64, VERSIONS_MAX as u64),
            BYTES.usage(schemas.size_bytes() as u64, REGISTRY_BYTES_MAX as u64),
        ]
    }

    fn findings(&self, _state: &State, found: &mut Findings) {
        let config = &self.core.config;
        let fault = config
            .schema_parsers
            .as_ref()
            .and_then(|parsers| parsers.fault());

        let finding = fault.map(|why| {
            let what =
                format!("new schemas cannot be registered, and records cannot be decoded: {why}");
            let advice = "allow the node to start one child process of its own program";
            Message::new(what, advice).error("schema_parser_unavailable", Some(config.node_id))
        });
        found.add(Subject::Machine, finding);
    }
}
