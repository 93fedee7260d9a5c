//! The methods of [`Broker`] that `features/produce/` implements.

use std::sync::Arc;
use std::time::Duration;

use crate::broker::Broker;
use crate::error::Error;
use crate::features::produce::{Produce, ProduceAdmission, ProducePartReply, StartedProduce};
use crate::partition::ProducerAccount;

impl Broker {
    /// Waits until a produce request of `size_bytes` fits into the node's memory budget, or until the request times
    /// out.
    pub fn admit_produce(
        &self,
        account: &Arc<ProducerAccount>,
        size_bytes: usize,
        timeout_ms: u32,
        free_elsewhere_bytes: impl Fn() -> usize,
    ) -> impl Future<Output = ProduceAdmission> {
        self.features
            .producing
            .admit_produce(account, size_bytes, timeout_ms, free_elsewhere_bytes)
    }

    /// Counts the time that a produce request has waited for memory, in the node's budget or in the caller's own.
    pub fn note_produce_wait(&self, waited: Duration) {
        self.features.producing.note_produce_wait(waited)
    }

    /// Validates record batches and queues them at their partitions. Meanwhile, the caller must not start another
    /// request from the same connection.
    pub fn start_produce(
        &self,
        request: Produce,
        admission: ProduceAdmission,
    ) -> impl Future<Output = StartedProduce> {
        self.features.producing.start_produce(request, admission)
    }

    /// Appends record batches and waits for the results.
    pub fn produce(
        &self,
        request: Produce,
        admission: ProduceAdmission,
    ) -> impl Future<Output = Result<Vec<ProducePartReply>, Error>> {
        self.features.producing.produce(request, admission)
    }
}
