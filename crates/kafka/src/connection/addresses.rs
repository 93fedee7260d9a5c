//! Enforces the limit on connections per client address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// The number of open connections per client address. Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct Addresses {
    /// The connection count of each address. The lock is held only to read or update one count.
    counts: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// Counts one connection towards the limit of the client's IP address, until this permit is dropped.
pub(crate) struct AddressPermit {
    addresses: Addresses,
    address: IpAddr,
}

impl Addresses {
    /// Counts a new connection. Returns `None` if its address already has `max` connections.
    pub(crate) fn enter(&self, address: IpAddr, max: usize) -> Option<AddressPermit> {
        let address = address.to_canonical();
        let mut counts = self.counts.lock();
        let count = counts.entry(address).or_default();
        if *count >= max {
            return None;
        }
        *count += 1;
        drop(counts);
        Some(AddressPermit {
            addresses: self.clone(),
            address,
        })
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut counts = self.addresses.counts.lock();
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_no_more_places_than_it_may_and_gets_them_back() {
        let addresses = Addresses::default();
        let enter = |last| addresses.enter([10, 0, 0, last].into(), 2);
        let (first, second) = (enter(1), enter(1));
        assert!(first.is_some() && second.is_some() && enter(1).is_none() && enter(2).is_some());
        drop(first);
        assert!(enter(1).is_some());
        drop(second);
        assert!(addresses.counts.lock().is_empty());
    }
}
