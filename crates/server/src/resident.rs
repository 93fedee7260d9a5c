//! Locks the program in memory once the disk is saturated (ADR 122).
//!
//! Heavy writes evict cached pages, including those of the executable. Reading one back from a saturated disk takes seconds,
//! during which the node sends no heartbeats. A node whose disk keeps up does not pay for the additional resident pages.

use std::time::Duration;

use floe_broker::Broker;
use floe_env::{Env, ProgramLock};

const LOG_TARGET: &str = "floe::server::resident";

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A single slow write counts as saturation for two seconds, and must not be enough.
const SATURATED_SAMPLES_MIN: u32 = 4;

/// Holds the lock until the future is dropped.
pub(super) async fn lock_when_saturated(broker: Broker, env: Env) {
    let mut saturated_samples = 0;
    while saturated_samples < SATURATED_SAMPLES_MIN {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        saturated_samples = match broker.is_disk_saturated() {
            true => saturated_samples + 1,
            false => 0,
        };
    }
    drop(broker);
    match env
        .spawn
        .blocking(ProgramLock::acquire)
        .await
        .and_then(|lock| lock)
    {
        Ok(_lock) => {
            tracing::info!(target: LOG_TARGET, "the disk is saturated, so the program is now locked in memory");
            std::future::pending::<()>().await;
        }
        Err(error) if error.kind() == std::io::ErrorKind::Unsupported => {}
        Err(error) => tracing::warn!(
            target: LOG_TARGET,
            %error,
            "the disk is saturated, and the program cannot be locked in memory, so the node may pause if its executable is \
             on a busy disk; allow 64 MiB of locked memory (ulimit -l, or LimitMEMLOCK with systemd)"
        ),
    }
}
