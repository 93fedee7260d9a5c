//! Provides the data from which tools compute consumer lag: committed offsets of many groups, and record
//! timestamps.
//!
//! Tools poll every few seconds, so these reads use the local state without confirming leadership. They can be
//! slightly stale.

use floe_model::GroupName;
use floe_rpc::{Failure, GroupPositions, PositionsPage, PositionsRequest, RecordTime, RecordTimes};

use super::Groups;
use crate::error::Error;
use crate::features::groups::listing::wire_phase;
use crate::features::groups::offsets::committed;
use crate::features::list_offsets::search::time_of;

/// The number of committed offsets at which a page of results is full. The page ends after the consumer group that
/// reaches this number, so that the response fits into one network frame.
const POSITIONS_MAX: usize = 50_000;

impl Groups {
    /// Returns one page of the committed offsets of the consumer groups that this node coordinates. Only groups for
    /// which `is_shown` returns true are included. The filter is applied before paging, so hidden groups never cause an
    /// empty page.
    ///
    /// # Errors
    /// The node is stopping, or one of its coordinators is not ready yet.
    pub(crate) async fn group_positions(
        &self,
        request: PositionsRequest,
        is_shown: impl Fn(&GroupName) -> bool + Send + Sync,
    ) -> Result<PositionsPage, Error> {
        let PositionsRequest { groups, after } = request;
        let is_wanted = |group: &GroupName| {
            let is_behind = after.as_ref().is_none_or(|after| group > after);
            is_behind
                && groups.as_ref().is_none_or(|groups| groups.contains(group))
                && is_shown(group)
        };
        let listed = self.listed_groups().await?;
        let mut wanted = listed
            .into_iter()
            .filter(|one| one.kind != floe_model::MembershipKind::Share && is_wanted(&one.group));
        let mut page = PositionsPage {
            groups: Vec::new(),
            has_more: false,
        };
        let mut positions = 0;
        while positions < POSITIONS_MAX
            && let Some(one) = wanted.next()
        {
            let (coordinator, _) = self.coordinator_for(&one.group)?;
            let active_at_ms = coordinator.state.lock().aging_since_ms(&one.group);
            let offsets = committed(&coordinator, &one.group);
            positions += 1 + offsets.len();
            page.groups.push(GroupPositions {
                phase: wire_phase(one.state),
                members: u32::try_from(one.members).unwrap_or(u32::MAX),
                active_at_ms,
                offsets,
                group: one.group,
            });
        }
        page.has_more = wanted.next().is_some();
        Ok(page)
    }

    /// The timestamps of the records at the given offsets, in partitions that this node leads.
    ///
    /// # Errors
    /// The node is stopping or has failed.
    pub(crate) async fn record_times(
        &self,
        request: RecordTimes,
    ) -> Result<Vec<RecordTime>, Error> {
        self.core.check_serving()?;
        let mut times = Vec::with_capacity(request.places.len());
        for (key, offset) in request.places {
            let outcome = match self.core.leader_replica(key).await {
                Ok((partition, _)) => time_of(&self.core, &partition, offset).await,
                Err(failure) => Err(failure),
            };
            let outcome = outcome.map_err(Failure::from);
            times.push(RecordTime { key, outcome });
        }
        Ok(times)
    }
}
