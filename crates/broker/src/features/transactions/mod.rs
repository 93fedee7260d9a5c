//! Transactions: the coordinator, and the calls between it and the participants of a transaction.
//!
//! The coordinator of a transactional id is the leader of the offsets partition that the id hashes to. The crate
//! `floe-transaction` has its replicated state. A participant is a partition or an offsets partition. It verifies
//! a transaction's first write with the coordinator, and receives a marker when the outcome is decided.
//!
//! Invariants:
//! - A transaction commits with the log entry that decides its outcome. From then on, every coordinator sends its
//!   markers until all participants have confirmed them.
//! - Nothing is proposed or sent to another node below feature level 8, because older releases cannot decode it.

pub(crate) mod coordinator;
pub(crate) mod expiry;
pub(crate) mod findings;
pub(crate) mod handle;
pub(crate) mod held_back;
pub(crate) mod inspection;
pub(crate) mod lost_markers;
mod markers;
pub(crate) mod metrics;
pub(crate) mod peers;
mod pending_commits;
pub(crate) mod requests;
mod staged_offsets;
mod tracker;
mod verification;
mod waiting_requests;

use std::time::Duration;

use floe_model::{Level, TransactionError};

use crate::broker::Broker;
use crate::error::Error;

/// How long a request waits for a new cluster to raise its level. The native client must get the refusal before its
/// attempt times out, which takes two seconds.
const NEW_CLUSTER_WAIT: Duration = Duration::from_millis(1500);

impl Broker {
    /// The cluster's feature level, according to the local metadata.
    #[must_use]
    pub fn feature_level(&self) -> Level {
        self.core.metadata.state().level()
    }

    /// Whether the cluster's feature level allows transactions, according to the local metadata.
    #[must_use]
    pub fn supports_transactions(&self) -> bool {
        self.feature_level() >= Level::TRANSACTIONS
    }

    /// Checks that the node is serving and that the cluster supports transactions. Clients treat the refusal as fatal,
    /// so it is never based on stale metadata, and a cluster that has just been formed gets time to raise its level.
    ///
    /// # Errors
    /// The feature level is too low, the controller did not confirm the level, or the node is stopping.
    pub async fn require_transactions(&self) -> Result<(), Error> {
        self.check_serving()?;
        if self.supports_transactions() {
            return Ok(());
        }
        let config = &self.core.config;
        if config.level_newest >= Level::TRANSACTIONS && !config.is_upgrade_manual {
            // Only confirmed metadata shows reliably when the cluster was formed.
            self.confirmed_metadata().await?;
            let raised = self.await_level(Level::TRANSACTIONS);
            drop(tokio::time::timeout(NEW_CLUSTER_WAIT, raised).await);
        }
        match self.confirmed_metadata().await?.level() >= Level::TRANSACTIONS {
            true => Ok(()),
            false => Err(TransactionError::Unsupported.into()),
        }
    }
}
