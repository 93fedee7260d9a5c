//! Limits the rate of replica recovery, as an operator would with Kafka's tools.
//!
//! The limit is lifted when all faults are healed, because the replicas must then become equal in bounded time.

use std::convert::Infallible;
use std::time::Duration;

use floe_broker::Broker;

use crate::signals::{Phase, Signals};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Maintains the cluster's rate limit through this node for as long as the node runs.
pub async fn throttle(broker: &Broker, signals: &Signals, bytes_per_s: Option<u64>) -> Infallible {
    loop {
        let wanted = bytes_per_s.filter(|_| signals.phase() < Phase::Converge);
        if broker.copy_rate(None).sent_bytes != wanted {
            let edit = broker.edit_copy_rate(None, |rate| rate.sent_bytes = wanted);
            if let Err(error) = edit.await {
                tracing::debug!(%error, "the throttle was not changed");
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
