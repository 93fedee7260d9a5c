//! Serves InitProducerId: issues ids to idempotent producers from blocks that are reserved in the metadata.
//!
//! The counter in the metadata makes the low 32 bits of an id unique. A restore from backup sets that counter
//! back unnoticed, and a reused id would make new records look like duplicates. Each process therefore mixes a
//! random prefix into the high bits.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, MetadataEffect};
use floe_model::{ProducerEpoch, ProducerId, timeouts};
use floe_rpc::ProducerIdentity;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use crate::core::Core;
use crate::error::Error;

/// How many ids are reserved at a time. Ids that are left when the node stops are never used.
const BLOCK: u32 = 1000;

/// How long to wait for the controller to reserve a block of producer ids. Floe's own client waits 2 s per node, and
/// this timeout is shorter so that the client receives the reason for a failure.
const CONTROLLER_TIMEOUT: Duration = Duration::from_millis(1500);
const _: () = assert!(CONTROLLER_TIMEOUT.as_millis() < timeouts::CLIENT_ATTEMPT.as_millis());

/// The producer ids that this node can hand out.
pub(crate) struct ProducerIds {
    core: Arc<Core>,
    /// The unused ids in the block of producer ids that this node reserved in the metadata.
    producer_ids: Arc<Mutex<Range<i64>>>,
    /// One reservation at a time may outlive its request.
    detached: Arc<Semaphore>,
    /// The high bits of the producer ids that this process issues: random, positive and below 2^31.
    producer_id_prefix: i64,
}

impl ProducerIds {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            producer_ids: Arc::default(),
            detached: Arc::new(Semaphore::new(1)),
            producer_id_prefix: 1 + core.env.rng.below((1 << 31) - 1).cast_signed(),
        })
    }

    /// Issues a new producer id, with epoch 0.
    ///
    /// # Errors
    /// The controller did not answer, or no ids are left.
    pub(crate) async fn init_producer(&self) -> Result<ProducerIdentity, Error> {
        self.core.check_serving_metadata()?;

        let taken = self.producer_ids.lock().next();
        let id = match taken {
            Some(id) => id,
            None => self.reserve().await?,
        };

        Ok(ProducerIdentity {
            producer_id: ProducerId(id ^ (self.producer_id_prefix << 32)),
            producer_epoch: ProducerEpoch(0),
        })
    }

    /// Reserves a block of ids and returns the first, if possible in a task that outlives the request. On slow disks, the
    /// client may give up before the block is reserved. Its next attempt then finds it.
    async fn reserve(&self) -> Result<i64, Error> {
        let core = Arc::clone(&self.core);
        let ids = Arc::clone(&self.producer_ids);
        let Ok(permit) = Arc::clone(&self.detached).try_acquire_owned() else {
            return reserve_block(&core, &ids).await;
        };

        let (done, reserved) = oneshot::channel();
        self.core.spawn_until_stop(async move {
            let _permit = permit;
            drop(done.send(reserve_block(&core, &ids).await));
        });
        reserved.await.map_err(|_| Error::ShuttingDown)?
    }
}

/// Reserves a block of ids, returns the first one, and stores the others in `ids`.
async fn reserve_block(core: &Core, ids: &Mutex<Range<i64>>) -> Result<i64, Error> {
    let command = Command::AllocateProducerIds { count: BLOCK };
    let effect = core
        .controller
        .propose(&command, CONTROLLER_TIMEOUT)
        .await?;
    let MetadataEffect::ProducerIds { first, count } = effect else {
        return Err(Error::Internal);
    };

    // Two requests may each reserve a block of ids at the same time. The second block then replaces the first, and the
    // remaining ids of the first block are never used.
    let ProducerId(first) = first;
    *ids.lock() = first + 1..first + i64::from(count);
    Ok(first)
}
