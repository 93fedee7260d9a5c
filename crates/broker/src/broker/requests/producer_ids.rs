//! The methods of [`Broker`] that `features/transactions/producer_ids.rs` implements.

use floe_rpc::ProducerIdentity;

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// Issues a new producer id, with epoch 0.
    pub fn init_producer(&self) -> impl Future<Output = Result<ProducerIdentity, Error>> {
        self.features.producer_ids.init_producer()
    }
}
