//! Keeps a table without a catalog small: it drops old days, sweeps unreferenced files away, and merges small files.
//!
//! Invariants:
//! - Each step is a commit of its own, so maintenance may be interrupted, and several exporters may run it.
//! - Only retention changes the rows of a table.

mod merge;
mod sweep;

use std::time::Duration;

use super::catalog::Table;
use super::destination::{Destination, Removal};
use crate::LakeError;
use crate::rows::fixed::DAY_MS;

/// The limits of maintenance.
pub(crate) struct Maintenance<'a> {
    pub(crate) destination: &'a Destination,
    /// The age from which a day's rows are dropped.
    pub(crate) retention: Option<Duration>,
    /// The memory of a file that is being written.
    pub(crate) buffer_bytes: usize,
}

impl Maintenance<'_> {
    /// Does what is due.
    pub(crate) async fn run(&self, table: Table) -> Result<(), LakeError> {
        if !self.destination.is_maintained() {
            return Ok(());
        }

        let now_ms = self.destination.env.clock.wall_ms();
        let is_sweep_due = now_ms.abs_diff(table.position.swept_at_ms) >= DAY_MS.unsigned_abs();
        let mut manifests = self.destination.current_manifests(&table).await?;
        let oldest_day = self.oldest_day(now_ms);
        let has_expired_days = manifests.iter().any(|it| it.is_before(oldest_day));

        // Only the days of the last commit have grown. The daily visit finds those whose merge was interrupted.
        let current = table.metadata.current_snapshot();
        manifests.retain(|it| is_sweep_due || current.is_some_and(|current| it.is_from(current)));
        let days = Vec::from_iter(manifests.iter().filter_map(merge::crowded_day));

        let mut table = table;
        if has_expired_days {
            table = self.drop_days_before(table, oldest_day).await?;
        }
        if is_sweep_due {
            table = sweep::run(self.destination, table).await?;
        }
        for day in days {
            table = merge::run(self.destination, table, day, self.buffer_bytes).await?;
        }
        Ok(())
    }

    /// The first day that has a moment within the retention.
    fn oldest_day(&self, now_ms: i64) -> i32 {
        let Some(retention) = self.retention else {
            return i32::MIN;
        };

        let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
        let day = now_ms.saturating_sub(retention_ms).div_euclid(DAY_MS);
        day.try_into().unwrap_or(i32::MIN)
    }

    async fn drop_days_before(&self, table: Table, day: i32) -> Result<Table, LakeError> {
        let mut edit = self.destination.begin(&table);
        edit.removal = Removal::DaysBefore(day);

        let committed = self.destination.commit(table, &edit).await?;
        if committed.is_applied {
            tracing::info!(
                table = committed.table.name,
                "dropped the days beyond the retention"
            );
        }
        Ok(committed.table)
    }
}
