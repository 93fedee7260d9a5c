//! The builder for producers.

use std::time::Duration;

use floe_model::{Acks, limits};
use floe_record::Compression;
use floe_rpc::ProducerIdentity;

use super::{Producer, Resources};
use crate::error::Cause;
use crate::{Client, Error};

/// Builds a [`Producer`]. Returned by [`Client::producer`]. With the default settings, no
/// acknowledged record is lost or duplicated.
#[derive(Clone, Debug)]
#[must_use = "a producer exists only after build()"]
pub struct ProducerBuilder {
    pub(super) client: Client,
    pub(super) topic: String,
    pub(super) linger: Duration,
    pub(super) batch_bytes: usize,
    pub(super) compression: Compression,
    pub(super) acks: Acks,
    pub(super) delivery_timeout: Duration,
    pub(super) buffer_bytes: usize,
    pub(super) stops_on_failure: bool,
    /// The transactional id, and the producer id and epoch of the first transaction.
    pub(super) transaction: Option<(String, ProducerIdentity)>,
}

impl ProducerBuilder {
    pub(crate) fn new(client: Client, topic: String) -> Self {
        Self {
            client,
            topic,
            linger: Duration::from_millis(5),
            batch_bytes: 256 << 10,
            compression: Compression::None,
            acks: Acks::Quorum,
            delivery_timeout: Duration::from_secs(120),
            buffer_bytes: 32 << 20,
            stops_on_failure: false,
            transaction: None,
        }
    }

    /// Makes all records part of the transactions of `transactional_id`.
    pub(crate) fn transactional(
        mut self,
        transactional_id: &str,
        identity: ProducerIdentity,
    ) -> Self {
        self.transaction = Some((transactional_id.to_owned(), identity));
        self
    }

    /// Sets how long a record may wait for its batch to fill while earlier requests to the leader are in flight. If
    /// no request is in flight, the record is sent immediately. The default is 5 ms.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Sets the size at which a batch is sent without lingering. A larger record is sent in a batch
    /// of its own. The default is 256 KiB.
    pub fn batch_bytes(mut self, batch_bytes: usize) -> Self {
        self.batch_bytes = batch_bytes;
        self
    }

    /// Sets the compression codec for batches. The default is no compression.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Sets when a record is acknowledged. Only the default, [`Acks::Quorum`], guarantees that no
    /// acknowledged record is lost or duplicated.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.acks = acks;
        self
    }

    /// Sets how long a record is retried before it fails. The time counts from the call to `send`
    /// or `enqueue`, so it includes waiting for buffer space. It also limits the duration of
    /// `build`. The default is 120 seconds.
    pub fn delivery_timeout(mut self, delivery_timeout: Duration) -> Self {
        self.delivery_timeout = delivery_timeout;
        self
    }

    /// Sets the memory limit for unacknowledged records. When it is reached, `enqueue` and `send`
    /// wait. The default is 32 MiB.
    pub fn buffer_bytes(mut self, buffer_bytes: usize) -> Self {
        self.buffer_bytes = buffer_bytes;
        self
    }

    /// Stops writing to a partition after its first failed delivery, so that the partition never has a gap.
    ///
    /// All later records for that partition fail with the same error. Other partitions are not affected. By
    /// default, the producer skips a failed batch and continues with the next one.
    pub fn stop_partition_on_failure(mut self) -> Self {
        self.stops_on_failure = true;
        self
    }

    /// Looks up the topic and starts the producer.
    ///
    /// If this future is dropped, the topic may still be created automatically.
    ///
    /// # Errors
    /// `InvalidInput` if a setting is out of range, `NotFound` if the topic does not exist and is
    /// not created automatically, `Unavailable` or `TimedOut` if no node responds in time.
    pub async fn build(self) -> Result<Producer, Error> {
        self.check()?;

        let resources = Resources::new(&self);
        Producer::start(self, resources).await
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let check = |is_valid: bool, option, range| match is_valid {
            true => Ok(()),
            false => Err(Error::from(Cause::Option { option, range })),
        };
        let bytes = 1..=limits::BATCH_BYTES_MAX;
        check(
            bytes.contains(&self.batch_bytes),
            "batch_bytes",
            "1 byte to 16 MiB",
        )?;
        check(self.buffer_bytes > 0, "buffer_bytes", "at least 1")?;
        check(
            !self.delivery_timeout.is_zero(),
            "delivery_timeout",
            "positive",
        )
    }
}
