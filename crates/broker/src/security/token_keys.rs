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
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::Clock as _;
use floe_metadata::Command;
use floe_model::{Level, NodeId};
use floe_rpc::TokenFacts;

use self::tracker::{Step, Tracker};
use crate::cluster::node_facts;
use crate::core::{Core, METADATA_TIMEOUT};
use crate::error::Error;
use crate::{Broker, NotReadyReason};

/// The interval at which the downloaded keys are compared with the stored ones.
const INTERVAL: Duration = Duration::from_millis(200);
/// How long a node with current metadata waits for missing clocks. A running peer reports its clock within this time.
const CLOCKS_WAIT: Duration = Duration::from_secs(10);

/// Runs until the future is dropped. It returns early on a node that downloads no keys.
pub(crate) async fn run(core: Arc<Core>) {
    let Some(verifier) = &core.config.tokens else {
        return;
    };
    while core.confirmer.confirm(METADATA_TIMEOUT).await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    // After the timeout, the clocks that are known are all that the node can get.
    let _has_all = tokio::time::timeout(CLOCKS_WAIT, learn_clocks(&core)).await;
    let shared = &core.security.tokens;
    shared.is_time_known.send_replace(true);
    let Some(downloader) = verifier.downloader() else {
        return;
    };
    let (broker, source) = (Broker::new(Arc::clone(&core)), downloader.source_id());
    let mut tracker = Tracker::new(downloader.age_max());
    loop {
        let (own, state) = (downloader.latest(), core.metadata.state());
        let stored = state.token_keys(source);
        match tracker.advance(own.as_ref(), stored, core.clock.now(), core.clock.bounds()) {
            Step::Download => downloader.request_download(),
            Step::FallBack { keys, age } => {
                downloader.fall_back_on(keys, age, own.map(|own| own.began_at));
            }
            Step::Store(keys) if state.level() >= Level::SAFETY => {
                shared.are_keys_stored.store(false, Ordering::Relaxed);
                let command = Command::StoreTokenKeys { source, keys };
                // The next round finds out from the metadata whether to try again.
                drop(broker.propose_once(&command, METADATA_TIMEOUT).await);
            }
            Step::Store(_) | Step::Nothing => {}
        }
        shared
            .are_keys_stored
            .store(tracker.is_stored(), Ordering::Relaxed);
        shared
            .had_keys
            .fetch_or(verifier.has_keys(), Ordering::Relaxed);
        tokio::time::sleep(INTERVAL).await;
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

impl Core {
    /// What this node reports to its peers about single sign-on.
    pub(crate) fn token_facts(&self) -> TokenFacts {
        let verifier = self.config.tokens.as_ref();
        verifier.map_or_else(TokenFacts::default, |verifier| TokenFacts {
            has_keys: verifier.has_keys(),
            settings: verifier.settings(),
        })
    }

    /// Why this node cannot verify tokens since it started, if a rolling restart should wait for that.
    pub(crate) fn token_readiness(&self) -> Option<NotReadyReason> {
        let (verifier, shared) = (self.config.tokens.as_ref()?, &self.security.tokens);
        if !*shared.is_time_known.borrow() {
            return Some(NotReadyReason::ComparingClocks);
        }
        if verifier.has_keys() || shared.had_keys.load(Ordering::Relaxed) {
            return None;
        }
        // An older release does not report whether it has keys.
        let may_have_keys = |peer: NodeId| {
            let heard = self.cluster.peer_facts.get(peer);
            let tokens = heard.and_then(|heard| heard.facts.tokens);
            self.is_alive(peer) && tokens.is_none_or(|tokens| tokens.has_keys)
        };
        let is_worse = self.peers().into_iter().any(may_have_keys);
        is_worse.then_some(NotReadyReason::WithoutTokenKeys)
    }

    /// Checks that this node would not lose its keys in a restart.
    pub(crate) async fn check_keys_survive_restart(&self) -> Result<(), Error> {
        let verifier = self.config.tokens.as_ref().filter(|one| one.has_keys());
        let Some(downloader) = verifier.and_then(|verifier| verifier.downloader()) else {
            return Ok(());
        };
        let is_stored = || self.security.tokens.are_keys_stored.load(Ordering::Relaxed);
        match is_stored() || downloader.is_provider_up().await || is_stored() {
            true => Ok(()),
            false => Err(Error::TokenKeysNotStored),
        }
    }
}
