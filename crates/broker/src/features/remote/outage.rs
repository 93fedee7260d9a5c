//! Tracks whether uploads succeed, and lets only one of them probe a bucket that is not known to work.

use std::time::Duration;

use floe_model::Backoff;
use parking_lot::Mutex;
use tokio::sync::MutexGuard;

use super::uploads::UploadError;
use crate::core::Core;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Uploads that have been failing without a success in between.
#[derive(Clone)]
pub(super) struct Failing {
    pub(super) since: Duration,
    /// The free disk space at that time.
    pub(super) free_bytes: u64,
    /// The latest error.
    pub(super) cause: String,
    backoff: Backoff,
    retry_at: Duration,
}

#[derive(Clone, Default)]
enum Health {
    #[default]
    Untried,
    Working,
    Failing(Failing),
}

/// The health of this node's uploads.
#[derive(Default)]
pub(super) struct Outage {
    health: Mutex<Health>,
    probe: tokio::sync::Mutex<()>,
}

impl Outage {
    /// Waits until an upload may begin. The guard is returned to the one upload that probes the bucket.
    pub(super) async fn wait_for_turn(&self, core: &Core) -> Option<MutexGuard<'_, ()>> {
        let probe = self.probe.lock().await;
        let retry_at = match &*self.health.lock() {
            Health::Working => return None,
            Health::Untried => Duration::ZERO,
            Health::Failing(failing) => failing.retry_at,
        };

        tokio::time::sleep(retry_at.saturating_sub(core.env.clock.now())).await;
        Some(probe)
    }

    pub(super) fn note_failure(&self, core: &Core, error: &UploadError) {
        let now = core.env.clock.now();
        let mut failing = match self.failing() {
            Some(earlier) => Failing {
                cause: error.to_string(),
                ..earlier
            },
            None => {
                tracing::warn!(%error, "cannot upload to the bucket; the records stay on the disks meanwhile");
                Failing {
                    since: now,
                    free_bytes: core.disk_use().free_bytes,
                    cause: error.to_string(),
                    backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
                    retry_at: now,
                }
            }
        };

        failing.retry_at = now + failing.backoff.next_delay();
        *self.health.lock() = Health::Failing(failing);
    }

    pub(super) fn end(&self) {
        let previous = std::mem::replace(&mut *self.health.lock(), Health::Working);
        if matches!(previous, Health::Failing(_)) {
            tracing::info!("uploads to the bucket succeed again");
        }
    }

    pub(super) fn failing(&self) -> Option<Failing> {
        match &*self.health.lock() {
            Health::Failing(failing) => Some(failing.clone()),
            Health::Untried | Health::Working => None,
        }
    }
}
