//! Keeps the consumer groups of a coordinator within its share of the budget.
//!
//! The coordinator decides before a request reaches its group, because a group holds its members in memory for a while
//! before it proposes them, and cannot take a proposal back. It also logs what the groups refuse or leave out.

use std::sync::atomic::Ordering;

use floe_group::{Action, MemberRequest, size};
use floe_model::GroupName;

use super::{ActiveCoordinator, now_ms};
use crate::error::{Error, RetryCause};
use crate::metadata::Grower;

/// A coordinator logs at most one warning about its groups in this time.
const WARNING_INTERVAL_MS: u64 = 10_000;

impl ActiveCoordinator {
    /// Logs a refusal that the client cannot explain, or a change that leaves partitions without an owner.
    pub(super) fn warn_about(&mut self, group: &GroupName, action: &Action) {
        let omitted = || {
            self.groups
                .get(group)
                .map_or(0, |it| it.omitted_partitions())
        };
        let warning = match action {
            Action::Answer(_, Err(refusal)) if refusal.is_logged() => {
                format!("refused a member: {refusal}")
            }
            Action::Propose(_) if omitted() > 0 => format!(
                "left {} partitions unassigned, because limits.groups_memory or the group's record of 8 MiB is full",
                omitted()
            ),
            _ => return,
        };
        self.warn(group, &warning);
    }

    pub(super) fn warn(&mut self, group: &GroupName, warning: &str) {
        let now_ms = now_ms(&self.core);
        if now_ms >= self.next_warning_ms {
            self.next_warning_ms = now_ms + WARNING_INTERVAL_MS;
            tracing::warn!(%group, "{warning}");
        }
    }

    fn used_bytes(&self) -> u64 {
        (self.coordinator.state.lock().groups_bytes() + self.groups.size_bytes()) as u64
    }

    /// Makes the estimated memory of the groups available to the metrics.
    pub(super) fn publish_usage(&self) {
        let published = &self.coordinator.groups_bytes;
        published.store(self.used_bytes(), Ordering::Relaxed);
    }

    /// The memory that is left for partitions that the groups have not assigned yet.
    pub(super) fn room_bytes(&self) -> usize {
        let used = self.used_bytes();
        let room = self.budget.ceiling(used).saturating_sub(used);
        usize::try_from(room).unwrap_or(usize::MAX)
    }

    /// Admits a member's request to a group that is loaded. Returns the memory that the request takes until the group
    /// has stored its effect.
    pub(super) fn admit(&self, name: &GroupName, request: &MemberRequest) -> Result<usize, Error> {
        let group = self.groups.get(name).ok_or(Error::Internal)?;
        let growth = group.growth_bytes(request);
        let is_idle = group.replication().is_idle();
        let held = if is_idle {
            0
        } else {
            size::of_request(request)
        };
        let pending = self.groups.pending_bytes() as u64;
        if growth > 0 {
            let grower = match self.is_recorded(name) {
                true => Grower::Existing,
                false => Grower::New,
            };
            let used = self.used_bytes();
            self.budget.check(used, pending, growth as u64, grower)?;
        }
        // Requests pile up in a group while the controller is unreachable, even if they add nothing in the end.
        if held > 0 && pending > self.budget.limit() {
            return Err(Error::Retry(RetryCause::GroupChangesPending));
        }
        Ok(growth.max(held))
    }

    /// Admits a group that a client creates by committing offsets without joining.
    pub(super) fn admit_standalone(&self, name: &GroupName) -> Result<(), Error> {
        if self.is_known(name) {
            return Ok(());
        }
        let (growth, pending) = (size::of_group(name), self.groups.pending_bytes());
        let used = self.used_bytes();
        self.budget
            .check(used, pending as u64, growth as u64, Grower::New)
    }
}
