//! Provides linearizable reads of the metadata, and shares each round trip to the controller among concurrent
//! callers.
//!
//! *Confirmed* metadata contains every change that the controller acknowledged before the call.
//!
//! Invariants:
//! - A caller is served only by a round that began after its call.
//! - No caller sees a new cluster before it has its initial feature level.
//! - Rounds run one at a time, only while a caller is waiting, and at most once per [`ROUND_INTERVAL`].

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_model::RaftGroupId;
use floe_raft::{RaftNode, patient_timeout};
use tokio::sync::{Notify, watch};

use super::controller_client::ControllerClient;
use super::view::MetadataWatch;
use crate::error::Error;

const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout of one round trip to the controller that confirms the local metadata is current. After a timeout, the
/// waiting callers get an error and can retry.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Rounds {
    /// Number of rounds begun.
    begun: u64,
    /// The sequence number of the last finished round trip to the controller. `state` holds the result of that round
    /// trip.
    ended: u64,
    state: Option<Arc<State>>,
}

/// Shares rounds among requests.
pub(crate) struct Confirmer {
    raft: RaftNode,
    wanted: Notify,
    rounds: watch::Sender<Rounds>,
}

impl Confirmer {
    pub(crate) fn new(raft: RaftNode) -> Self {
        Self {
            raft,
            wanted: Notify::new(),
            rounds: watch::Sender::new(Rounds::default()),
        }
    }

    /// Returns metadata that contains every change acknowledged before this call. Slow disks extend `timeout`.
    pub(crate) async fn confirm(&self, timeout: Duration) -> Result<Arc<State>, Error> {
        let mut rounds = self.rounds.subscribe();
        let next = rounds.borrow().begun + 1;
        self.wanted.notify_one();
        let served = std::pin::pin!(rounds.wait_for(|rounds| rounds.ended >= next));
        let patience = || self.raft.disk_patience(RaftGroupId::METADATA);
        match patient_timeout(timeout, patience, served).await {
            Ok(Ok(rounds)) => rounds.state.clone().ok_or(Error::NotController(None)),
            Ok(Err(_)) | Err(_) => Err(Error::NotController(None)),
        }
    }

    /// Makes a round trip to the controller whenever a caller is waiting for confirmation that the local metadata is
    /// current. Runs until the future is dropped.
    pub(crate) async fn run(&self, controller: &ControllerClient, metadata: &MetadataWatch) {
        loop {
            self.wanted.notified().await;
            self.rounds.send_modify(|rounds| rounds.begun += 1);

            let confirmed = match tokio::time::timeout(ROUND_TIMEOUT, metadata.founded()).await {
                Ok(()) => controller.confirm(ROUND_TIMEOUT).await.ok(),
                Err(_) => None,
            };

            self.rounds.send_modify(|rounds| {
                rounds.ended = rounds.begun;
                rounds.state = confirmed.map(|view| view.state);
            });
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }
}
