//! Decodes the records of one request or stream, if it has the parameter `decode` or a filter with conditions.
//!
//! Invariant: records are shown even if decoding fails, and a user gets only the schemas that the ACLs allow.

use std::sync::Arc;
use std::time::Duration;

use floe_client::{Error, Message};
use floe_registry::{DecodedRecord, Decoder, Effort, Registry};
use floe_web::Request;
use tokio::sync::Mutex;

use crate::api::Api;
use crate::error::ApiError;
use crate::query::flag;
use crate::snapshot::Poller;

/// How long the lookup of a schema is retried.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The registry whose ids the cluster's records carry.
pub(crate) async fn registry_of(poller: &Poller) -> Result<Registry, Error> {
    Ok(match &poller.external_registry {
        Some(external) => Registry::External(Arc::clone(external)),
        None => Registry::Cluster(poller.admin().await?.timeout(LOOKUP_TIMEOUT)),
    })
}

/// Decodes records, or does nothing.
#[derive(Clone, Default)]
pub(crate) struct Decoding(Option<Arc<Mutex<Decoder>>>);

impl Decoding {
    pub(crate) async fn start(poller: &Poller) -> Result<Self, Error> {
        let registry = registry_of(poller).await?;
        let (parsers, clock) = (
            poller.broker.config().schema_parsers.clone(),
            Arc::clone(&poller.env.clock),
        );
        let decoder =
            parsers.map(|parsers| Decoder::new(registry, parsers, clock, Effort::Bounded));
        Ok(Self(decoder.map(|decoder| Arc::new(Mutex::new(decoder)))))
    }

    /// One entry for each record.
    pub(crate) async fn all(&self, messages: &[Message]) -> Vec<DecodedRecord> {
        let decoded = match &self.0 {
            Some(decoder) => Box::pin(decoder.lock().await.decode(messages)).await.ok(),
            None => None,
        };
        decoded.unwrap_or_else(|| vec![DecodedRecord::default(); messages.len()])
    }

    pub(crate) async fn one(&self, message: &Message) -> DecodedRecord {
        self.all(std::slice::from_ref(message))
            .await
            .pop()
            .unwrap_or_default()
    }
}

impl Api {
    pub(crate) async fn decoding(&self, request: &Request) -> Result<Decoding, ApiError> {
        let has_conditions = ["where", "field"]
            .iter()
            .any(|name| request.parameter(name).is_some());

        match flag(request, "decode")? || has_conditions {
            true => Ok(Decoding::start(&self.poller).await?),
            false => Ok(Decoding::default()),
        }
    }
}
