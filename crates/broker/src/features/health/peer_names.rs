//! Finds peers whose host name does not resolve.
//!
//! A link reports only that it is down. Operators need to know whether to look at DNS or at the peer.

use std::sync::Arc;
use std::time::Duration;

use floe_model::ordering::CollectMap as _;
use futures::future::join_all;

use crate::core::{Core, UnresolvedName};

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(core: Arc<Core>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let mut addresses = core.raft.peer_addresses();
        addresses.retain(|&peer, _| core.raft.process_at(peer).is_none());
        let net = &core.env.net;
        // These lookups are shared with the reconnection attempts, and the resolver applies its own timeout.
        let lookups = addresses.into_iter().map(|(peer, address)| async move {
            let cause = net.resolve(&address).await.err()?.to_string();
            Some((peer, UnresolvedName { address, cause }))
        });
        let unresolved = join_all(lookups).await.into_iter().flatten().collect_map();
        *core.health.unresolved_peers.lock() = unresolved;
    }
}
