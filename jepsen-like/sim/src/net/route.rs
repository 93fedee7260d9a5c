//! Packet loss, latency spikes and flipped bits on the route between two hosts.
//!
//! TCP retransmits a lost segment after a timeout that doubles, and later bytes of the stream wait for it. The
//! endpoints therefore see a loss as a delay, so losses and spikes are simulated by delaying a write.

use std::time::Duration;

use floe_env::Rng;

use super::Links;
use crate::cluster::is_node_name;

/// TCP's initial retransmission timeout. It doubles with each consecutive loss.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);
/// Losses in a row at most.
const LOSSES_MAX: u32 = 5;
/// The longest delay of a stalled write. It is too short for the host to be suspected.
const STALL_MAX: Duration = Duration::from_millis(100);

/// What messages of a host may meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// Segments get lost.
    Losses {
        /// How many of a hundred.
        percent: u32,
    },
    /// Messages take long now and then.
    Spikes {
        /// How many of a hundred.
        percent: u32,
        /// How long at most.
        latency: Duration,
    },
    /// Bits flip on the connections between nodes.
    Flips {
        /// The average distance between two of them.
        distance_bytes: u32,
    },
}

impl Impairment {
    /// How late the next message is.
    fn delay(self, rng: &Rng) -> Option<Duration> {
        match self {
            Self::Flips { .. } => None,
            Self::Losses { percent } => {
                let is_lost = |_: &u32| rng.chance(f64::from(percent) / 100.0);
                let losses = (0..LOSSES_MAX).take_while(is_lost).count();
                let losses = u32::try_from(losses).unwrap_or(0);
                (losses > 0).then(|| RETRANSMIT_AFTER * (2_u32.pow(losses) - 1))
            }
            Self::Spikes { percent, latency } => {
                let is_late = rng.chance(f64::from(percent) / 100.0);
                is_late.then(|| rng.jitter(latency / 2, latency / 2))
            }
        }
    }
}

impl Links {
    /// Delays every write that `host` begins during `period`, by a different time on each connection. Later messages
    /// on other connections can then overtake it.
    pub async fn stall_writes(&self, host: &str, period: Duration) {
        *self
            .broken
            .lock()
            .stalled
            .entry(host.to_owned())
            .or_default() += 1;
        let _stall = Stall { links: self, host };
        tokio::time::sleep(period).await;
    }

    fn is_stalled(&self, host: &str) -> bool {
        let broken = self.broken.lock();
        broken.stalled.get(host).is_some_and(|count| *count > 0)
    }
}

/// Ends a stall, even if a recovery stops the client that began it.
struct Stall<'a> {
    links: &'a Links,
    host: &'a str,
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        if let Some(count) = self.links.broken.lock().stalled.get_mut(self.host) {
            *count -= 1;
        }
    }
}

/// One direction between two hosts.
#[derive(Clone, Debug)]
pub struct Route {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) links: Links,
    pub(super) rng: Rng,
}

impl Route {
    pub(super) fn is_cut(&self) -> bool {
        self.links.cuts(&self.from, &self.to)
    }

    /// The bytes that arrive instead of `sent`, if a bit flips on the way.
    pub(super) fn corrupted(&self, sent: &[u8]) -> Option<Vec<u8>> {
        if !is_node_name(&self.from) || !is_node_name(&self.to) {
            return None;
        }

        let impairments = self.links.impairments_between(&self.from, &self.to);
        let distance_bytes = impairments.into_iter().find_map(|it| match it? {
            Impairment::Flips { distance_bytes } => Some(u64::from(distance_bytes)),
            Impairment::Losses { .. } | Impairment::Spikes { .. } => None,
        })?;
        let position = self.rng.below(distance_bytes.max(sent.len() as u64));
        let position = usize::try_from(position)
            .ok()
            .filter(|it| *it < sent.len())?;

        tracing::debug!(
            self.from,
            self.to,
            position,
            len_bytes = sent.len(),
            "a bit flips"
        );
        let mut arrived = sent.to_vec();
        arrived[position] ^= 1 << self.rng.below(8);
        Some(arrived)
    }

    /// The delay of the next message, given the faults at both ends.
    pub(super) fn delay(&self) -> Option<Duration> {
        let impairment = self.links.impairments_between(&self.from, &self.to);
        let delays = impairment.into_iter().flatten();
        let delays = delays.filter_map(|impairment| impairment.delay(&self.rng));
        let is_stalled = self.links.is_stalled(&self.from);
        let stall = is_stalled.then(|| self.rng.jitter(Duration::ZERO, STALL_MAX));
        delays.chain(stall).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_messages_are_delayed_only_while_the_route_is_impaired() {
        let links = Links::default();
        let route = Route {
            from: "a".to_owned(),
            to: "b".to_owned(),
            links: links.clone(),
            rng: Rng::from_seed(1),
        };
        let late = || (0..1_000).filter_map(|_| route.delay()).collect::<Vec<_>>();
        assert!(late().is_empty());
        links.set_impairment("b", Some(Impairment::Losses { percent: 10 }));
        let lost = late();
        assert!((50..200).contains(&lost.len()), "{}", lost.len());
        assert!(lost.iter().all(|late| *late >= RETRANSMIT_AFTER));
        assert!(lost.iter().any(|late| *late > RETRANSMIT_AFTER));
        links.set_impairment("b", None);
        assert!(late().is_empty());
    }
}
