//! Identities for idempotent producers, taken from metadata in blocks.
//!
//! The counter in the metadata makes the low 32 bits of an id unique. A restore from backup sets that counter back
//! without the cluster noticing, and a reused id would make new records look like duplicates. So each process
//! mixes a random prefix into the high bits.

use std::time::Duration;

use floe_metadata::{Command, MetadataEffect};
use floe_model::{ProducerEpoch, ProducerId};
use floe_rpc::ProducerIdentity;

use crate::Broker;
use crate::error::Error;

/// Ids taken at once. What a node does not hand out before it stops is never used.
const BLOCK: u32 = 1000;

/// How long a client is kept waiting for the controller: less than the 2 s that it gives one node, so
/// that it hears why there is no id.
const CONTROLLER_TIMEOUT: Duration = Duration::from_millis(1500);

impl Broker {
    /// A fresh identity for an idempotent producer.
    ///
    /// # Errors
    /// The controller did not answer, or no ids are left.
    pub async fn init_producer(&self) -> Result<ProducerIdentity, Error> {
        self.check_serving()?;
        let ids = &self.core.produce.producer_ids;
        let taken = ids.lock().next();
        let id = match taken {
            Some(id) => id,
            None => {
                let command = Command::AllocateProducerIds { count: BLOCK };
                let controller = &self.core.controller;
                let block = controller.propose(&command, CONTROLLER_TIMEOUT).await?;
                let MetadataEffect::ProducerIds { first, count } = block else {
                    return Err(Error::Internal);
                };
                // Two may fetch a block at once; the one that is replaced is never used.
                *ids.lock() = first.0 + 1..first.0 + i64::from(count);
                first.0
            }
        };
        Ok(ProducerIdentity {
            producer_id: ProducerId(id ^ (self.core.produce.producer_id_prefix << 32)),
            producer_epoch: ProducerEpoch(0),
        })
    }
}
