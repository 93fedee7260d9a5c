//! Finds the end offset of a leader epoch, for OffsetForLeaderEpoch and for truncation detection in Fetch
//! (KIP-320).
//!
//! A consumer sends the epoch of the last record that it read, and learns whether the leader's log still
//! contains its position.

use floe_model::{LeaderEpoch, Offset};
use floe_raft::RoleState;
use floe_rpc::PartitionKey;

use super::OffsetLookup;
use crate::error::{Error, RetryCause, out_of_range};
use crate::metadata::terms::{is_of_namesake, precedes_complete_restore};
use crate::partition::Partition;

/// Where a leader epoch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch that has records and does not exceed the requested one.
    pub epoch: LeaderEpoch,
    /// The first offset after the records of that epoch.
    pub end_offset: Offset,
}

impl OffsetLookup {
    /// Returns the end offset of the leader epoch `asked`, or `None` if `asked` is newer than the leader's epoch.
    ///
    /// The result is never below an offset that a consumer has received, because the leader has applied all earlier
    /// commits and confirms its leadership before it responds.
    ///
    /// # Errors
    /// This node is not the confirmed leader of the partition, or `current` is not its epoch.
    pub(crate) async fn epoch_end(
        &self,
        key: PartitionKey,
        current: Option<LeaderEpoch>,
        asked: LeaderEpoch,
    ) -> Result<Option<EpochEnd>, Error> {
        self.core.check_serving()?;
        let (partition, epoch) = self.core.confirmed_leader_replica(key, current).await?;
        Ok(self.end_in(key, &partition, epoch, asked))
    }

    /// No record of a restored partition has the epoch of a namesake, so a consumer with one must start again.
    fn end_in(
        &self,
        key: PartitionKey,
        partition: &Partition,
        current: LeaderEpoch,
        asked: LeaderEpoch,
    ) -> Option<EpochEnd> {
        let state = self.core.metadata.state();
        if is_of_namesake(&state, &key, asked) {
            return Some(EpochEnd {
                epoch: asked,
                end_offset: partition.log_start_offset(),
            });
        }

        // Downloaded records get a new epoch, which a mirror or a consumer would take for a truncation.
        let end = partition.log().high_watermark();
        if precedes_complete_restore(&state, &key, asked, current) {
            return Some(EpochEnd {
                epoch: asked,
                end_offset: end,
            });
        }

        end_of_epoch(&partition.epochs(), current, end, asked)
    }

    /// Returns the point at which the records that a consumer has read diverge from the leader's log. `last` is the
    /// leader epoch of the consumer's last record before `offset`.
    ///
    /// Returns `None` if there is no divergence. That result is based only on committed epochs, so the leadership is
    /// not confirmed for it. A divergence is reported only after a majority has confirmed that this node still leads.
    ///
    /// # Errors
    /// This node is not the confirmed leader of the partition, or `last` is newer than its epoch.
    pub(crate) async fn diverging_epoch(
        &self,
        key: PartitionKey,
        last: LeaderEpoch,
        offset: Offset,
    ) -> Result<Option<EpochEnd>, Error> {
        self.core.check_serving()?;
        let (partition, epoch) = self.core.leader_replica(key).await?;
        let end_of_last = || self.end_in(key, &partition, epoch, last);
        let agrees = |end: &EpochEnd| end.epoch == last && offset <= end.end_offset;
        if end_of_last().as_ref().is_some_and(agrees) {
            return Ok(None);
        }
        if !partition.is_confirmed_leader(epoch).await {
            return Err(Error::Retry(RetryCause::LeadershipUnconfirmed));
        }
        match end_of_last() {
            Some(end) if agrees(&end) => Ok(None),
            Some(end) => Ok(Some(end)),
            None => {
                let end = partition.log().high_watermark();
                Err(out_of_range(offset, partition.log_start_offset(), end))
            }
        }
    }

    /// Whether this node has a follower of the partition whose committed records confirm a consumer's position. `last`
    /// is the leader epoch of the consumer's last record before `offset`. In every other case the leader must decide.
    pub(crate) fn follower_confirms(
        &self,
        key: PartitionKey,
        last: LeaderEpoch,
        offset: Offset,
    ) -> bool {
        let Some(partition) = self.core.partitions.get(&key) else {
            return false;
        };
        let role = partition.role();
        let found = self.end_in(key, &partition, role.epoch, last);
        // The current epoch has not ended, so the consumer may be ahead of the follower in it.
        let agrees =
            |end: EpochEnd| end.epoch == last && (offset <= end.end_offset || last == role.epoch);
        role.state == RoleState::Follower && found.is_some_and(agrees)
    }
}

/// Computes where the epoch `asked` ended. `starts` lists the epochs that have records, with their first
/// offsets, in ascending order. The leader's epoch is `current`, and its records reach up to `end`.
fn end_of_epoch(
    starts: &[(LeaderEpoch, Offset)],
    current: LeaderEpoch,
    end: Offset,
    asked: LeaderEpoch,
) -> Option<EpochEnd> {
    if asked > current {
        return None;
    }
    let after = starts.partition_point(|&(epoch, _)| epoch <= asked);
    let end_offset = match starts.get(after) {
        Some(&(_, next_start)) if asked < current => next_start,
        Some(_) | None => end,
    };
    let floor = after.checked_sub(1).map(|at| starts[at].0);
    let epoch = if asked == current {
        current
    } else {
        floor.unwrap_or(asked)
    };
    Some(EpochEnd { epoch, end_offset })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTS: [(LeaderEpoch, Offset); 3] = [
        (LeaderEpoch(2), Offset(0)),
        (LeaderEpoch(5), Offset(10)),
        (LeaderEpoch(7), Offset(30)),
    ];

    fn ask(current: i32, asked: i32) -> Option<(i32, i64)> {
        let (current, asked) = (LeaderEpoch(current), LeaderEpoch(asked));
        let found = end_of_epoch(&STARTS, current, Offset(44), asked);
        found.map(|end| (end.epoch.0, end.end_offset.0))
    }

    #[test]
    fn an_epoch_ends_where_the_next_one_with_records_begins() {
        assert_eq!(ask(7, 2), Some((2, 10)));
        assert_eq!(ask(7, 5), Some((5, 30)));
        assert_eq!(ask(7, 7), Some((7, 44)));
    }

    #[test]
    fn an_epoch_without_records_is_answered_by_the_one_before_it() {
        assert_eq!(ask(7, 4), Some((2, 10)));
        assert_eq!(ask(7, 6), Some((5, 30)));
        // The leader's own epoch has written nothing yet.
        assert_eq!(ask(9, 8), Some((7, 44)));
        assert_eq!(ask(9, 9), Some((9, 44)));
    }

    #[test]
    fn an_epoch_older_than_the_log_ends_at_its_start_and_a_newer_one_is_unknown() {
        assert_eq!(ask(7, 1), Some((1, 0)));
        assert_eq!(ask(7, 8), None);
        let none = end_of_epoch(&[], LeaderEpoch(3), Offset(0), LeaderEpoch(1));
        assert_eq!(none.map(|end| end.end_offset), Some(Offset(0)));
    }
}
