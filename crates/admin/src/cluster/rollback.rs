//! Until when a rollback is possible, as `floe doctor` and `floe cluster upgrade --dry-run` show it.
//!
//! It is no finding, because every upgrade passes through this state, and no alert should fire for it.

use std::time::Duration;

use floe_client::{Admin, RollbackEnd, RollbackWindow};
use jiff::Timestamp;
use serde::Serialize;

/// The timeout of the request, which only adds to another report.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long the nodes can still return to their previous release.
#[derive(Clone, Debug, Serialize)]
pub struct RollbackDocument {
    /// What ends it: `scheduled`, `unscheduled`, `on_request`, or nothing, because it has `passed`.
    pub end: &'static str,
    /// The earliest time of a scheduled end, in milliseconds since the Unix epoch.
    pub ends_at_ms: Option<i64>,
    /// The same as a sentence, without a final period.
    pub what: String,
}

impl RollbackDocument {
    /// Asks any node. Returns `None` if none can tell, as in a cluster of an older release.
    pub async fn ask(admin: &Admin) -> Option<Self> {
        let admin = admin.clone().timeout(TIMEOUT);
        let window = Box::pin(admin.rollback_window()).await.ok()?;
        Self::new(&window)
    }

    /// Whether an upgrade has begun that can still be undone.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.end != "passed"
    }

    fn new(window: &RollbackWindow) -> Option<Self> {
        let described = |end: &'static str, limit: &str| Self {
            end,
            ends_at_ms: window.ends_at_ms,
            what: format!("a rollback is possible {limit}"),
        };

        Some(match window.end {
            RollbackEnd::Scheduled => {
                let time = Timestamp::from_millisecond(window.ends_at_ms?).ok()?;
                let limit =
                    format!("until {time:.0}, when the feature level can rise automatically");
                described("scheduled", &limit)
            }
            RollbackEnd::Unscheduled => {
                described("unscheduled", "until a day after the last node is upgraded")
            }
            RollbackEnd::OnRequest => described("on_request", "until you run floe cluster upgrade"),
            RollbackEnd::Passed => described(
                "passed",
                "only to a release that supports the nodes' feature level",
            ),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheduled_end_is_given_as_a_time_and_an_unknown_one_is_not_described() {
        let mut window = RollbackWindow::default();
        assert!(RollbackDocument::new(&window).is_none());

        window.end = RollbackEnd::Scheduled;
        window.ends_at_ms = Some(86_400_000);
        let document = RollbackDocument::new(&window).unwrap();
        assert!(document.what.contains("until 1970-01-02T00:00:00Z,"));
        assert!(document.is_pending());

        window.end = RollbackEnd::Passed;
        assert!(!RollbackDocument::new(&window).unwrap().is_pending());
    }
}
