//! Decides when the next fetch may be sent, and how large it may be, under the mirror's rate and the source's quotas.
//!
//! Kafka refuses a response as a whole if it exceeds what is left of the quota's window, and demands a pause in proportion
//! to the excess. Fetches that are large for their quota therefore leave much of it unused, so a long pause shrinks them.
//!
//! Invariant: the quota of one broker delays no fetch from another one.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_kafka_client::Error;

pub(super) const FETCH_BYTES: usize = 4 << 20;
pub(super) const PARTITION_BYTES: usize = 1 << 20;
const REFUSED_BYTES_MIN: usize = 128 << 10;
const GROWTH_BYTES: usize = 64 << 10;
const LONG_THROTTLE: Duration = Duration::from_millis(200);
/// Kafka never returns a batch that exceeds the whole window, which is 10 s by default.
const REFUSED_MAX: Duration = Duration::from_secs(120);
/// A broker that has not throttled for this time is forgotten.
const MEMORY: Duration = Duration::from_secs(60);
/// How much of the rate that went unused may be made up for.
const BURST: Duration = Duration::from_millis(500);
const FETCHES_PER_SECOND: u64 = 8;

/// All times are those of the monotonic clock.
#[derive(Default)]
pub(super) struct RateLimiter {
    /// When the mirror's rate allows the next fetch.
    free_at: Duration,
    quotas: BTreeMap<String, Quota>,
}

struct Quota {
    free_at: Duration,
    fetch_bytes: usize,
    /// The sum of the pauses since the last fetch that was admitted.
    refused_for: Duration,
}

impl RateLimiter {
    pub(super) fn free_at(&self, addr: &str) -> Duration {
        let of_quota = self.quotas.get(addr).map(|quota| quota.free_at);
        self.free_at.max(of_quota.unwrap_or_default())
    }

    pub(super) fn fetch_bytes(&self, addr: &str, bytes_per_s: Option<u64>) -> usize {
        let of_quota = self
            .quotas
            .get(addr)
            .map_or(FETCH_BYTES, |quota| quota.fetch_bytes);
        let of_rate = bytes_per_s.and_then(|rate| usize::try_from(rate / FETCHES_PER_SECOND).ok());

        of_rate.unwrap_or(FETCH_BYTES).clamp(1, of_quota)
    }

    pub(super) fn charge(&mut self, bytes: usize, bytes_per_s: u64, now: Duration) {
        let cost = Duration::from_secs_f64(bytes as f64 / bytes_per_s.max(1) as f64);
        self.free_at = self.free_at.max(now.saturating_sub(BURST)) + cost;
    }

    /// Floe and Redpanda return the records that exceed a quota, together with a throttle.
    pub(super) fn note_response(&mut self, addr: &str, throttle: Duration, now: Duration) {
        self.quotas.retain(|_, quota| now < quota.free_at + MEMORY);
        if !throttle.is_zero() {
            self.throttle(addr, now + throttle);
        }

        if let Some(quota) = self.quotas.get_mut(addr) {
            // A response ends with a part of a batch, which would waste too much of a small one.
            quota.fetch_bytes =
                (quota.fetch_bytes + GROWTH_BYTES).clamp(PARTITION_BYTES, FETCH_BYTES);
            quota.refused_for = Duration::ZERO;
        }
    }

    /// Fails if the quota has admitted nothing for so long that the operator must learn of it.
    pub(super) fn note_refusal(
        &mut self,
        addr: &str,
        throttle: Duration,
        now: Duration,
    ) -> Result<(), Error> {
        let quota = self.throttle(addr, now + throttle);
        if throttle > LONG_THROTTLE {
            quota.fetch_bytes = REFUSED_BYTES_MIN.max(quota.fetch_bytes / 2);
        }

        if quota.refused_for > REFUSED_MAX {
            return Err(Error::Throttled(addr.to_owned()));
        }
        quota.refused_for += throttle;
        Ok(())
    }

    fn throttle(&mut self, addr: &str, until: Duration) -> &mut Quota {
        let quota = self.quotas.entry(addr.to_owned()).or_insert(Quota {
            free_at: until,
            fetch_bytes: FETCH_BYTES,
            refused_for: Duration::ZERO,
        });
        quota.free_at = quota.free_at.max(until);
        quota
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_refusal_delays_and_shrinks_only_the_fetches_of_its_broker_and_is_forgotten() {
        let mut limiter = RateLimiter::default();
        limiter.note_refusal("a", SECOND, SECOND).unwrap();

        assert_eq!(limiter.free_at("a"), 2 * SECOND);
        assert_eq!(limiter.fetch_bytes("a", None), FETCH_BYTES / 2);
        assert_eq!(limiter.free_at("b"), Duration::ZERO);
        assert_eq!(limiter.fetch_bytes("b", None), FETCH_BYTES);

        limiter.note_response("b", Duration::ZERO, 2 * MEMORY);
        assert!(limiter.quotas.is_empty());
    }

    #[test]
    fn a_quota_is_a_failure_only_while_it_admits_nothing() {
        let mut limiter = RateLimiter::default();
        let outcomes = [(); 3].map(|()| limiter.note_refusal("a", REFUSED_MAX, SECOND).is_ok());
        assert_eq!(outcomes, [true, true, false]);

        limiter.note_response("a", Duration::ZERO, SECOND);
        assert!(limiter.note_refusal("a", SECOND, SECOND).is_ok());
    }
}
