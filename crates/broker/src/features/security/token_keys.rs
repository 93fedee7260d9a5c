//! Prepares a starting node for tokens, and keeps it able to verify them while the identity provider is down.
//!
//! Each node stores its downloaded keys in the metadata, and falls back on the stored keys while its downloads fail.
//! Where that is not possible, the node holds back a rolling restart.
//!
//! Invariants:
//! - Stored keys are used only after the controller has confirmed the metadata, so neither a replayed log nor a restored
//!   volume brings back a withdrawn key.
//! - An outage of the provider makes a node unready only while another node can verify tokens, so a cluster can always
//!   start for its other clients.

mod tracker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_env::Clock as _;
use floe_metadata::Command;
use floe_model::{Level, NodeId};
use floe_rpc::TokenFacts;
use tokio::sync::{Notify, watch};

use self::tracker::{Step, Tracker};
use super::Security;
use crate::core::Core;
use crate::core::cluster::node_facts;
use crate::error::{Error, RetryCause};
use crate::metadata::METADATA_TIMEOUT;
use crate::report::status::NotReadyReason;

/// The interval at which the downloaded keys are compared with the stored ones.
const INTERVAL: Duration = Duration::from_millis(200);
/// How long a login that has caused a download waits until the keys are stored.
const STORE_WAIT: Duration = Duration::from_millis(300);
/// How long a starting node waits for missing clocks. A running peer reports its clock within this time.
const CLOCKS_WAIT: Duration = Duration::from_secs(10);

/// The state of single sign-on. Only the task in `security/token_keys.rs` changes it.
#[derive(Default)]
pub(crate) struct TokenState {
    /// Whether the node has compared its clock with the other nodes' clocks since it started.
    pub(crate) is_time_known: watch::Sender<bool>,
    /// Whether the node has had keys at any time since it started.
    pub(crate) had_keys: AtomicBool,
    /// When the node's latest download began, if the metadata has its keys or newer ones.
    pub(crate) stored_download: watch::Sender<Option<Duration>>,
    /// Wakes the task when a login has caused a download.
    pub(crate) has_downloaded: Notify,
}

/// Runs until the future is dropped. It returns early on a node that downloads no keys.
pub(crate) async fn run(security: Arc<Security>) {
    let core = &security.core;
    let Some(verifier) = &core.config.tokens else {
        return;
    };
    let (shared, began_at) = (&security.tokens, core.clock.now());
    while core.confirmer.confirm(METADATA_TIMEOUT).await.is_err() {
        // Partitions can be available without a controller, and one other clock is enough to reveal a slow one.
        if core.clock.now() >= began_at + CLOCKS_WAIT && core.clock.knows_others() {
            shared.is_time_known.send_replace(true);
        }
        tokio::time::sleep(INTERVAL).await;
    }
    // After the timeout, the clocks that are known are all that the node can get.
    let _has_all = tokio::time::timeout(CLOCKS_WAIT, learn_clocks(core)).await;
    shared.is_time_known.send_replace(true);
    let Some(downloader) = verifier.downloader() else {
        return;
    };
    let source = downloader.source_id();
    let mut tracker = Tracker::new(downloader.age_max());
    loop {
        let (own, state) = (downloader.latest(), core.metadata.state());
        let (stored, began_at) = (
            state.token_keys(source),
            own.as_ref().map(|own| own.began_at),
        );
        let step = tracker.advance(own.as_ref(), stored, core.clock.now(), core.clock.bounds());
        shared
            .stored_download
            .send_replace(began_at.filter(|_| tracker.is_stored()));
        match step {
            Step::Download => downloader.request_download(),
            Step::FallBack { keys, age } => downloader.fall_back_on(keys, age, began_at),
            Step::Store(keys) if state.level() >= Level::BUDGETS_AND_REPAIR => {
                let command = Command::StoreTokenKeys { source, keys };
                // The next round finds out from the metadata whether to try again.
                drop(core.propose_once(&command, METADATA_TIMEOUT).await);
                if core.metadata.state().token_keys(source) != stored {
                    continue;
                }
            }
            Step::Store(_) | Step::Nothing => {}
        }
        shared
            .had_keys
            .fetch_or(verifier.has_keys(), Ordering::Relaxed);
        let _is_woken = tokio::time::timeout(INTERVAL, shared.has_downloaded.notified()).await;
    }
}

/// Waits until the cluster clock includes a majority of the nodes, and every node that is reachable.
async fn learn_clocks(core: &Core) {
    loop {
        let state = core.metadata.state();
        let nodes: Vec<NodeId> = state
            .nodes()
            .map(|node| node.registration.node_id)
            .collect();
        let reachable = nodes.iter().filter(|&&node| core.is_alive(node)).count();
        if core.clock.compared_clocks() >= reachable.max(nodes.len() / 2 + 1) {
            return;
        }
        node_facts::broadcast(core).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Security {
    /// What this node reports to its peers about single sign-on.
    pub(crate) fn token_facts(&self) -> TokenFacts {
        let verifier = self.core.config.tokens.as_ref();
        verifier.map_or_else(TokenFacts::default, |verifier| TokenFacts {
            has_keys: verifier.has_keys(),
            settings: verifier.settings(),
        })
    }

    /// Why this node cannot verify tokens since it started, if a rolling restart should wait for that.
    pub(crate) fn token_readiness(&self) -> Option<NotReadyReason> {
        let (verifier, shared) = (self.core.config.tokens.as_ref()?, &self.tokens);
        if !*shared.is_time_known.borrow() {
            return Some(NotReadyReason::ComparingClocks);
        }
        if verifier.has_keys() || shared.had_keys.load(Ordering::Relaxed) {
            return None;
        }
        // An older release does not report whether it has keys.
        let may_have_keys = |peer: NodeId| {
            let heard = self.core.cluster.peer_facts.get(peer);
            let tokens = heard.and_then(|heard| heard.facts.tokens);
            self.core.is_alive(peer) && tokens.is_none_or(|tokens| tokens.has_keys)
        };
        let is_worse = self.core.peers().into_iter().any(may_have_keys);
        is_worse.then_some(NotReadyReason::WithoutTokenKeys)
    }

    /// When this node's latest download of keys began.
    pub(crate) fn latest_key_download(&self) -> Option<Duration> {
        let download = self.core.config.tokens.as_ref()?.downloader()?.latest()?;
        Some(download.began_at)
    }

    /// Waits briefly until the latest download is stored, so that a key that was refused stays refused after a crash.
    pub(crate) async fn await_stored_keys(&self) {
        if self.core.metadata.state().level() >= Level::BUDGETS_AND_REPAIR {
            let (shared, latest) = (&self.tokens, self.latest_key_download());
            shared.has_downloaded.notify_one();
            let mut stored = shared.stored_download.subscribe();
            let waiting = stored.wait_for(|&stored| stored >= latest);
            let _is_stored = tokio::time::timeout(STORE_WAIT, waiting).await.is_ok();
        }
    }

    /// Checks that this node would not lose its keys in a restart.
    pub(crate) async fn check_keys_survive_restart(&self) -> Result<(), Error> {
        let verifier = self
            .core
            .config
            .tokens
            .as_ref()
            .filter(|one| one.has_keys());
        let Some(downloader) = verifier.and_then(|verifier| verifier.downloader()) else {
            return Ok(());
        };
        let is_stored = || *self.tokens.stored_download.borrow() == self.latest_key_download();
        match is_stored() || downloader.is_provider_up().await || is_stored() {
            true => Ok(()),
            false => Err(Error::Retry(RetryCause::TokenKeysNotStored)),
        }
    }
}
