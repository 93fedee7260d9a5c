//! [`Broker`], the handle through which the protocols and the console use a running node.
//!
//! The files in `requests/` only forward each call to the feature that implements and documents it.

pub(crate) mod admin;
mod chaos;
pub(crate) mod hosted;
pub(crate) mod inspection;
mod logging;
pub(crate) mod lookup;
mod readiness;
mod requests;

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use crate::config::NodeConfig;
use crate::config::listeners::ListenerId;
use crate::core::{Core, GatewayMetrics};
use crate::error::Error;
use crate::features::Features;
use crate::features::responses::ResponseKind;

/// A handle to a running node. Clones are cheap and refer to the same node. Once the node is stopping,
/// requests fail with `ShuttingDown`.
#[derive(Clone)]
pub struct Broker {
    pub(crate) features: Arc<Features>,
    /// The listener whose addresses this handle reports to native clients.
    pub(crate) listener: ListenerId,
}

impl Broker {
    /// A handle for the native clients of one listener.
    pub(crate) fn new(features: Arc<Features>, listener: ListenerId) -> Self {
        Self { features, listener }
    }

    pub(crate) fn core(&self) -> &Core {
        &self.features.core
    }

    /// The configuration of this node.
    #[must_use]
    pub fn config(&self) -> &NodeConfig {
        &self.core().config
    }

    /// Reserves memory from the fetch budget for encoded records of the view, if it is free now.
    #[must_use]
    pub fn try_reserve_fetch(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.core().fetch_budget.take(None, bytes)
    }

    /// The counters that the Kafka gateway of this node updates.
    #[must_use]
    pub fn gateway_metrics(&self) -> &GatewayMetrics {
        &self.core().metrics.gateway
    }

    /// Counts the cause of a retriable refusal that a Kafka client receives. Produce and fetch requests count their own.
    pub fn count_refusal(&self, error: &Error) {
        if let Some(cause) = error.retry_cause() {
            self.core().metrics.refused(cause);
        }
    }

    /// Resolves when fetches stay blocked because unsent responses have used up the fetch memory budget.
    pub async fn fetch_budget_exhausted(&self) {
        self.core().fetch_budget.exhausted().await;
    }

    /// Resolves when large responses of this kind stay blocked because unsent ones have used up their budget.
    pub async fn response_budget_exhausted(&self, kind: ResponseKind) {
        self.features.responses.of(kind).exhausted().await;
    }

    /// Reserves memory for a large response, if it is free now.
    #[must_use]
    pub fn try_reserve_response(
        &self,
        kind: ResponseKind,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        self.features.responses.of(kind).take(None, bytes)
    }

    /// Waits until there is memory for a large response, and reserves it.
    pub async fn reserve_response(&self, kind: ResponseKind, bytes: usize) -> OwnedSemaphorePermit {
        self.features.responses.of(kind).wait(bytes).await
    }

    /// The bytes of entries that this process has written only to their segment, and not to the journal.
    #[must_use]
    pub fn bytes_written_once(&self) -> u64 {
        self.core().journal.metrics().bytes_written_once
    }

    /// Whether large journal writes keep the disk busy.
    #[must_use]
    pub fn is_disk_saturated(&self) -> bool {
        self.core().journal.is_saturated()
    }

    /// How often a replica in this process has switched between writing entries only to their segment and journaling them.
    #[must_use]
    pub fn write_switches(&self) -> u64 {
        self.core().journal.metrics().write_switches
    }

    /// All metrics of the node, in the OpenMetrics text format.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        crate::features::health::metrics::render(self.core())
    }
}
