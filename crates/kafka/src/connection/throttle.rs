//! Throttles clients that exceed their quota.
//!
//! The response is sent immediately and tells the client how long to wait. The connection is not
//! read during that time, because some clients ignore the throttle time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_access::QuotaKey;
use floe_kafka_codec::Message;

use crate::context::RequestContext;

/// The time until which a connection is not read, in milliseconds of the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Pause(AtomicU64);

impl Pause {
    fn extend(&self, until: Duration) {
        let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        self.0.fetch_max(until_ms, Ordering::Relaxed);
    }

    /// How long it still lasts.
    pub(crate) fn left(&self, now: Duration) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed)).saturating_sub(now)
    }
}

impl RequestContext {
    /// Charges `amount` to the client's quota, and pauses the connection if the quota is exceeded.
    /// Returns the throttle time for the response, in milliseconds.
    pub(crate) fn charge(&self, key: QuotaKey, amount: f64) -> i32 {
        if !self.broker().has_quotas() {
            return 0;
        }
        let client_id = self.client_id.as_deref().unwrap_or_default();
        let wait = self
            .broker()
            .charge(key, self.principal.name(), client_id, amount);
        if !wait.is_zero() {
            self.connection.pause.extend(self.env().clock.now() + wait);
        }
        i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
    }

    /// Runs a handler, and charges its CPU time to the client's request quota.
    pub(crate) async fn timed<R: Message>(&self, handling: impl Future<Output = R>) -> R {
        if !self.broker().has_quotas() {
            return handling.await;
        }
        let (mut response, busy) = self.broker().timed(handling).await;
        response.throttle(self.charge_time(busy));
        response
    }

    /// Charges CPU time to the client's request quota.
    pub(crate) fn charge_time(&self, busy: Duration) -> i32 {
        let percent_seconds = busy.as_secs_f64() * 100.0;
        self.charge(QuotaKey::RequestPercentage, percent_seconds)
    }
}
