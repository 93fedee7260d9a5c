//! Changes the log level of the process at run time, and reverts it.
//!
//! The logging library caches for each call site whether it is enabled, and renews that cache when the filter changes. A
//! disabled line therefore never reaches the filter or its lock.
//!
//! Invariants:
//! - There is at most one override, and the filter changes only together with it.
//! - The filter is built anew from the setting each time, so nothing of an override outlasts it.

use std::sync::Arc;
use std::time::Duration;

use floe_broker::api::{LogOverride, Logger, RecentLog};
use floe_env::timer_deadline;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing_subscriber::{EnvFilter, Registry, reload};

use super::filter;
use super::recent::RecentLines;

const LOG_TARGET: &str = "floe::server::logging";

/// The logger that the nodes of this process share.
#[derive(Debug)]
pub(crate) struct ProcessLogger {
    configured: String,
    filter: reload::Handle<EnvFilter, Registry>,
    active: watch::Sender<Option<ActiveOverride>>,
    recent: Arc<RecentLines>,
}

#[derive(Debug)]
struct ActiveOverride {
    requested: LogOverride,
    expires_at: Instant,
}

impl ProcessLogger {
    /// Creates the logger and the layer that it controls. The layer's subscriber must outlive the logger.
    pub(super) fn new(
        configured: &str,
        recent: Arc<RecentLines>,
    ) -> (Self, reload::Layer<EnvFilter, Registry>) {
        let (layer, handle) = reload::Layer::new(filter::build(configured, None));

        let logger = Self {
            configured: configured.to_owned(),
            filter: handle,
            active: watch::Sender::new(None),
            recent,
        };
        (logger, layer)
    }

    /// Ends each override when its time is up, until the future is dropped. Several nodes may run this at once.
    pub(crate) async fn expire_overrides(self: Arc<Self>) {
        let mut changes = self.active.subscribe();
        loop {
            let expires_at = changes.borrow_and_update().as_ref().map(|it| it.expires_at);

            // The wait cannot fail, because `self` has the sender.
            let Some(expires_at) = expires_at else {
                let _changed = changes.changed().await;
                continue;
            };

            let waited = tokio::time::timeout_at(expires_at, changes.changed()).await;
            if waited.is_err() {
                self.revert_if(|active| active.expires_at <= expires_at);
            }
        }
    }

    /// Returns to the configured filter, if there is an override and `is_over` accepts it.
    fn revert_if(&self, is_over: impl FnOnce(&ActiveOverride) -> bool) {
        self.active.send_if_modified(|active| {
            if active.take_if(|it| is_over(it)).is_none() {
                return false;
            }

            self.apply(None);
            tracing::info!(target: LOG_TARGET, filter = %self.configured, "the log level has reverted");
            true
        });
    }

    fn begin(&self, requested: LogOverride) {
        self.active.send_modify(|active| {
            // This line comes first, because the override may disable it.
            tracing::info!(
                target: LOG_TARGET,
                new_level = requested.level.name(),
                modules = ?requested.modules,
                duration_ms = requested.duration_ms,
                "changing the log level"
            );
            self.apply(Some(&requested));

            let expires_at = timer_deadline(Duration::from_millis(requested.duration_ms));
            *active = Some(ActiveOverride {
                requested,
                expires_at,
            });
        });
    }

    fn apply(&self, log_override: Option<&LogOverride>) {
        let replacement = filter::build(&self.configured, log_override);
        let reloaded = self.filter.reload(replacement);
        reloaded.expect("the subscriber outlives the logger");
    }
}

impl Logger for ProcessLogger {
    fn configured_filter(&self) -> &str {
        &self.configured
    }

    fn active_override(&self) -> Option<LogOverride> {
        let current = self.active.borrow();
        let active = current.as_ref()?;

        let remaining = active.expires_at.saturating_duration_since(Instant::now());
        let modules = active.requested.modules.clone();
        Some(LogOverride::new(active.requested.level, modules, remaining))
    }

    fn set_override(&self, log_override: Option<LogOverride>) {
        match log_override {
            Some(requested) => self.begin(requested),
            None => self.revert_if(|_| true),
        }
    }

    fn recent_log(&self) -> RecentLog {
        self.recent.snapshot()
    }
}

#[cfg(test)]
mod tests {
    use floe_broker::api::LogLevel;
    use tokio::time::sleep;
    use tracing::level_filters::LevelFilter;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn debug_for(duration: Duration) -> Option<LogOverride> {
        Some(LogOverride::new(LogLevel::Debug, Vec::new(), duration))
    }

    /// Lines beyond this level cost only one comparison.
    fn most_verbose(logger: &ProcessLogger) -> Option<LevelFilter> {
        let filter = &logger.filter;
        filter.with_current(EnvFilter::max_level_hint).unwrap()
    }

    /// Runs `test` in virtual time, beside the expiry tasks of two nodes.
    async fn with_logger(test: impl AsyncFnOnce(&ProcessLogger)) {
        let (logger, _layer) = ProcessLogger::new("info", Arc::default());
        let logger = Arc::new(logger);

        tokio::select! {
            () = Arc::clone(&logger).expire_overrides() => unreachable!(),
            () = Arc::clone(&logger).expire_overrides() => unreachable!(),
            () = test(&logger) => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_override_expires_and_leaves_no_cost_behind() {
        with_logger(async |logger: &ProcessLogger| {
            assert_eq!(most_verbose(logger), Some(LevelFilter::INFO));
            logger.set_override(debug_for(10 * MINUTE));

            sleep(9 * MINUTE).await;
            assert_eq!(logger.active_override(), debug_for(MINUTE));
            assert_eq!(most_verbose(logger), Some(LevelFilter::DEBUG));

            sleep(2 * MINUTE).await;
            assert_eq!(logger.active_override(), None);
            assert_eq!(most_verbose(logger), Some(LevelFilter::INFO));
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_override_replaces_the_deadline_of_the_old_one() {
        with_logger(async |logger: &ProcessLogger| {
            logger.set_override(debug_for(2 * MINUTE));
            sleep(MINUTE).await;

            logger.set_override(debug_for(60 * MINUTE));
            sleep(10 * MINUTE).await;
            assert_eq!(logger.active_override(), debug_for(50 * MINUTE));

            logger.set_override(debug_for(MINUTE));
            sleep(2 * MINUTE).await;
            assert_eq!(logger.active_override(), None);
        })
        .await;
    }
}
