//! Gives an app server the cluster's schemas, and a child process that encodes and decodes with them.

use std::sync::Arc;
use std::time::Duration;

use floe_apps::{EncodedValues, Schemas, ValueEncoder};
use floe_broker::MemoryBound;
use floe_broker::api::SchemaParsers;
use floe_client::schema::{RegistryErrorKind, Subject};
use floe_client::{Client, Message};
use floe_env::Env;
use floe_model::schema::JobError;
use floe_registry::{Decoder, Effort, Encoder, Registry, RegistryFault};
use floe_server::schemas::supervision::ParserProcess;
use futures::future::BoxFuture;
use tokio::sync::Mutex;

/// How long the lookup of a schema is retried. This outlasts an election.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct ClusterSchemas {
    registry: Registry,
    parsers: Arc<dyn SchemaParsers>,
    decoder: Mutex<Decoder>,
}

impl ClusterSchemas {
    pub(super) fn start(client: &Client, memory_bytes: usize, env: &Env) -> Self {
        let registry = Registry::Cluster(client.admin().timeout(LOOKUP_TIMEOUT));
        let parsers = ParserProcess::start(env, MemoryBound::of(memory_bytes as u64));
        let decoder = Decoder::new(
            registry.clone(),
            Arc::clone(&parsers),
            Arc::clone(&env.clock),
            Effort::Bounded,
        );

        Self {
            registry,
            parsers,
            decoder: Mutex::new(decoder),
        }
    }
}

impl Schemas for ClusterSchemas {
    fn encoder<'a>(
        &'a self,
        subject: &'a Subject,
        message: Option<String>,
    ) -> BoxFuture<'a, Result<Arc<dyn ValueEncoder>, JobError>> {
        Box::pin(async move {
            let found = Encoder::find(&self.registry, subject, None).await;
            let encoder: Arc<dyn ValueEncoder> = Arc::new(SubjectEncoder {
                encoder: found
                    .map_err(|fault| job_error(&fault))?
                    .with_message(message),
                parsers: Arc::clone(&self.parsers),
            });
            Ok(encoder)
        })
    }

    fn decode<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Vec<Option<String>>> {
        Box::pin(async move {
            // Clients choose the keys, which must not cause lookups by looking like a schema's prefix.
            let values: Vec<_> = messages
                .iter()
                .map(|message| Message {
                    key: None,
                    ..message.clone()
                })
                .collect();

            let decoded = self
                .decoder
                .lock()
                .await
                .decode(&values)
                .await
                .unwrap_or_default();
            decoded
                .into_iter()
                .map(|record| record.value?.json.ok())
                .collect()
        })
    }
}

fn job_error(fault: &RegistryFault) -> JobError {
    let is_temporary = match fault {
        RegistryFault::Cluster(error) => error.is_retriable(),
        RegistryFault::Refused(error) => matches!(error.kind, RegistryErrorKind::Outdated),
        RegistryFault::External(_) => true,
    };

    if is_temporary {
        JobError::Unavailable(fault.to_string())
    } else {
        JobError::Invalid(fault.to_string())
    }
}

struct SubjectEncoder {
    encoder: Encoder,
    parsers: Arc<dyn SchemaParsers>,
}

impl ValueEncoder for SubjectEncoder {
    fn encode(&self, documents: Vec<String>) -> BoxFuture<'_, Result<EncodedValues, JobError>> {
        Box::pin(self.encoder.encode(&*self.parsers, documents))
    }
}
