//! Decides whether a node has room for another native connection.
//!
//! Invariant: clients on other machines cannot take the last connections, which the console and the command line on the
//! node's own machine need.

use std::net::IpAddr;
use std::sync::Arc;

use floe_env::{ClientDescriptors, ClientPriority, DescriptorPermit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::NodeConfig;

/// Local connections may exceed the limit by one in this many, up to [`LOCAL_EXTRA_MAX`].
const LOCAL_EXTRA_DIVISOR: usize = 128;
const LOCAL_EXTRA_MAX: usize = 32;

/// The limit on the native connections of all listeners.
pub(super) struct ConnectionLimit {
    ordinary: Arc<Semaphore>,
    local_extra: Arc<Semaphore>,
    descriptors: ClientDescriptors,
    /// A local connection to one of these addresses also comes from it.
    bound_addresses: Vec<IpAddr>,
}

impl ConnectionLimit {
    pub(super) fn new(config: &NodeConfig, bound_addresses: Vec<IpAddr>) -> Self {
        let extra = LOCAL_EXTRA_MAX.min(config.client_connections_max / LOCAL_EXTRA_DIVISOR);
        Self {
            ordinary: Arc::new(Semaphore::new(config.client_connections_max)),
            local_extra: Arc::new(Semaphore::new(extra)),
            descriptors: config.client_descriptors.clone(),
            bound_addresses,
        }
    }

    /// Returns the permits that a connection holds while it is open, or `None` if it must be closed.
    pub(super) fn admit(&self, from: IpAddr) -> Option<(OwnedSemaphorePermit, DescriptorPermit)> {
        let take = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        let ordinary = take(&self.ordinary);
        if from.to_canonical().is_loopback() || self.bound_addresses.contains(&from) {
            let permit = ordinary.or_else(|| take(&self.local_extra))?;
            return Some((permit, self.descriptors.take(ClientPriority::Local)?));
        }
        Some((ordinary?, self.descriptors.take(ClientPriority::Native)?))
    }
}

#[cfg(test)]
mod tests {
    use floe_model::NodeId;

    use super::*;

    #[test]
    fn remote_clients_leave_connections_for_local_ones_at_both_limits() {
        let [remote, own, loopback] =
            [[192, 0, 2, 1], [192, 0, 2, 2], [127, 0, 0, 1]].map(IpAddr::from);
        for (descriptors, remote_max) in [(10_000, 4096), (1000, 968)] {
            let mut config = NodeConfig::single(NodeId(1), "data".into());
            config.client_descriptors = ClientDescriptors::new(descriptors);
            let limit = ConnectionLimit::new(&config, vec![own]);
            let fill = |from| std::iter::from_fn(|| limit.admit(from)).collect::<Vec<_>>();
            let held = fill(remote);
            assert_eq!(held.len(), remote_max);
            assert_eq!(fill(own).len(), 32);
            assert_eq!(fill(loopback).len(), 32);
        }
    }
}
