//! The options of a demo run.

use std::net::SocketAddr;
use std::time::Duration;

/// Options of one run.
#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// How long the couriers send positions, in real time. With `None`, they send until the demo is stopped.
    pub length: Option<Duration>,
    /// Number of couriers.
    pub couriers: u32,
    /// How many positions each courier sends per second of real time. Each position advances the simulation by one
    /// second.
    pub speed: f64,
    /// Seed of all movement.
    pub seed: u64,
    /// The map's address, as `HOST:PORT`. Another port is used if this one is in use.
    pub map: String,
    /// The address of the first node's console. The other nodes use the next ports. With `None`, all use free loopback ports.
    pub console: Option<SocketAddr>,
    /// When to kill the node that leads the most partitions, measured from the start of sending.
    pub kill_leader_at: Option<Duration>,
}

impl Default for DemoOptions {
    fn default() -> Self {
        Self {
            length: None,
            couriers: 500,
            speed: 1.0,
            seed: 42,
            map: "127.0.0.1:9390".to_owned(),
            console: None,
            kill_leader_at: None,
        }
    }
}
