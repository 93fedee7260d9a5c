//! Measures each client's usage of this node against its quotas, and computes how long to throttle it.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use floe_access::{QuotaKey, QuotaRate, QuotaShare};

use super::Security;

impl Security {
    /// Whether any quota is set.
    pub(crate) fn has_quotas(&self) -> bool {
        self.core.metadata.has_quotas()
    }

    /// Charges usage to a client's quota: bytes, or CPU percent multiplied by seconds. Returns how long to stop
    /// reading from the client. An amount of 0 only queries that delay.
    pub(crate) fn charge(
        &self,
        key: QuotaKey,
        user: &str,
        client_id: &str,
        amount: f64,
    ) -> Duration {
        match self.access().client_quota(key, user, client_id) {
            Some(quota) => self.count(key, quota.share, amount, quota.rate),
            None => Duration::ZERO,
        }
    }

    /// Limits the size of one fetch to one second of the client's quota. Throttling delays are capped, so a larger
    /// response would let the client exceed its quota.
    pub(crate) fn fetch_bytes_max(&self, user: &str, client_id: &str, bytes_max: u32) -> u32 {
        if !self.has_quotas() {
            return bytes_max;
        }
        let quota = self
            .access()
            .client_quota(QuotaKey::ConsumerByteRate, user, client_id);
        quota.map_or(bytes_max, |quota| {
            bytes_max.min(quota.rate.get().ceil() as u32)
        })
    }

    /// Runs a future and returns the time spent polling it, which approximates its CPU time.
    pub(crate) async fn timed<R>(&self, work: impl Future<Output = R>) -> (R, Duration) {
        let clock = &self.core.env.clock;
        let (mut work, mut busy) = (pin!(work), Duration::ZERO);
        let outcome = std::future::poll_fn(|task| {
            let began = clock.now();
            let polled = work.as_mut().poll(task);
            busy += clock.now().saturating_sub(began);
            polled
        })
        .await;
        (outcome, busy)
    }

    /// Counts a new connection against the connection rate quota of its IP address. Returns how long the connection
    /// must wait if the address exceeds the quota. A delayed connection is not counted, so that a client that keeps
    /// retrying is eventually accepted.
    pub(crate) fn charge_connection(&self, address: IpAddr) -> Duration {
        let share = QuotaShare {
            user: None,
            client_id: Some(address.to_canonical().to_string()),
        };
        let Some(rate) = self.access().connection_rate(address) else {
            return Duration::ZERO;
        };
        let count = |amount| {
            self.count(
                QuotaKey::ConnectionCreationRate,
                share.clone(),
                amount,
                rate,
            )
        };
        let wait = count(1.0);
        if !wait.is_zero() {
            count(-1.0);
        }
        wait
    }

    fn count(&self, key: QuotaKey, share: QuotaShare, amount: f64, rate: QuotaRate) -> Duration {
        let now = self.core.env.clock.now();
        self.quota_meters.count((key, share), amount, rate, now)
    }
}
