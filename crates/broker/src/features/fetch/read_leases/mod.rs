//! The state of read leases, under which followers serve consumers (KIP-392).
//!
//! A read lease is a leader's confirmation that a follower is in sync. A follower requests leases only for partitions
//! that have readers, and renews them every second.
//!
//! Invariants:
//! - A lease bounds how stale a follower's responses can be. Safety does not depend on it, because a follower serves
//!   only committed records.
//! - A partition has no state here until a consumer that names its rack fetches it.

mod granted;
mod held;

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::granted::GrantedLeases;
pub(crate) use self::granted::LeaderProgress;
use self::held::HeldLeases;
pub(crate) use self::held::HighWatermarks;

/// How long a read lease is valid. It outlasts a renewal that is delayed by another leader's timeout.
pub(crate) const READ_LEASE: Duration = Duration::from_secs(4);
/// How long a follower may take to request or renew its lease after a redirect.
pub(super) const REQUEST_WITHIN: Duration = Duration::from_secs(3);

/// The read leases of one node, as a follower and as a leader.
#[derive(Default)]
pub(crate) struct ReadLeases {
    pub(crate) held: Mutex<HeldLeases>,
    pub(crate) granted: Mutex<GrantedLeases>,
    /// Wakes the task that requests leases, because a fetch is waiting for a new one.
    pub(crate) wanted: Notify,
    /// Changes when this node gains or loses a lease, or a first request is refused.
    pub(crate) changed: watch::Sender<()>,
}
