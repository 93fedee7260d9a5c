//! Warns about timestamps in the input of `floe produce` that make retention delete a record at once.
//!
//! Invariant: the check never refuses a record, because restoring old records is legitimate.

use std::ops::Range;
use std::time::Duration;

use floe_client::Admin;
use floe_env::Env;

/// The years 2001 to 2286 in seconds. As milliseconds, these values are all in 1970.
const SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;
/// A warning is not worth a long delay.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(3);

/// Judges the timestamps of records for one topic.
pub(super) struct TimestampCheck {
    /// Empty if timestamps cannot expire records, or if the topic's settings are unknown.
    expired: Range<i64>,
}

impl TimestampCheck {
    /// Reads the topic's retention settings, if the user may describe them.
    pub(super) async fn ask(admin: Admin, topic: &str, env: &Env) -> Self {
        let retention_ms = Box::pin(retention_ms(&admin.timeout(SETTINGS_TIMEOUT), topic)).await;
        let oldest_ms = retention_ms.map_or(0, |ms| env.clock.wall_ms().saturating_sub(ms));
        Self {
            expired: 0..oldest_ms,
        }
    }

    /// Describes the problem with a timestamp, if it has one.
    pub(super) fn warning(&self, timestamp_ms: i64) -> Option<String> {
        let problems = [
            (&SECONDS, "looks like seconds instead of milliseconds"),
            (
                &self.expired,
                "is older than the topic's retention.ms, so the record can be deleted at once",
            ),
        ];
        let found = problems
            .into_iter()
            .filter(|(range, _)| range.contains(&timestamp_ms));
        let found: Vec<_> = found.map(|(_, problem)| problem).collect();
        (!found.is_empty()).then(|| format!("timestamp_ms {timestamp_ms} {}", found.join(", and ")))
    }
}

/// The topic's retention time, if it applies to the producer's timestamps.
async fn retention_ms(admin: &Admin, topic: &str) -> Option<i64> {
    let info = admin.describe_topic(topic).await.ok()?;
    let settings = admin.topic_settings(&info).await.ok()??;
    let value = |name: &str| Some(settings.iter().find(|one| one.name == name)?.value.as_str());
    let applies = value("cleanup.policy")?.contains("delete")
        && value("message.timestamp.type")? == "CreateTime";
    let retention_ms: i64 = value("retention.ms")?.parse().ok()?;
    (applies && retention_ms >= 0).then_some(retention_ms)
}
