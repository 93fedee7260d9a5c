//! Measures whether the lagging replicas of this node's leaders gain on the producers (ADR 31).
//!
//! Invariant: a partition has an entry only while one of its replicas lags.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use floe_model::RaftGroupId;
use parking_lot::Mutex;

/// The totals since this node started, for the partitions that it has led while a replica lagged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LagProgress {
    /// The bytes that were sent to lagging replicas.
    pub recovered_bytes: u64,
    /// The bytes that producers have added to what those replicas lack.
    pub produced_bytes: u64,
}

/// The partitions that a node leads and that have a lagging replica.
#[derive(Default)]
pub(crate) struct CatchUp {
    /// Spares proposals the lock while no replica lags.
    has_lagging: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lagging_replicas: BTreeMap<RaftGroupId, u64>,
    progress: LagProgress,
}

/// Counts one replica as lagging until it is dropped.
pub(crate) struct LaggingReplica {
    catch_up: Arc<CatchUp>,
    group: RaftGroupId,
}

impl CatchUp {
    pub(crate) fn lagging(self: &Arc<Self>, group: RaftGroupId) -> LaggingReplica {
        let mut state = self.state.lock();
        *state.lagging_replicas.entry(group).or_default() += 1;
        self.has_lagging.store(true, Ordering::Relaxed);
        LaggingReplica {
            catch_up: Arc::clone(self),
            group,
        }
    }

    /// Counts a proposed entry of records, which each lagging replica has to recover.
    pub(crate) fn produced(&self, group: RaftGroupId, size_bytes: u64) {
        if self.has_lagging.load(Ordering::Relaxed) {
            let state = &mut *self.state.lock();
            let replicas = state.lagging_replicas.get(&group).unwrap_or(&0);
            state.progress.produced_bytes += size_bytes * replicas;
        }
    }

    pub(crate) fn progress(&self) -> LagProgress {
        self.state.lock().progress
    }
}

impl LaggingReplica {
    /// Counts entries that are sent to the replica.
    pub(crate) fn recovered(&self, size_bytes: u64) {
        self.catch_up.state.lock().progress.recovered_bytes += size_bytes;
    }
}

impl Drop for LaggingReplica {
    fn drop(&mut self) {
        let lagging = &mut self.catch_up.state.lock().lagging_replicas;
        if let Some(replicas) = lagging.get_mut(&self.group) {
            *replicas -= 1;
            if *replicas == 0 {
                lagging.remove(&self.group);
            }
        }
        let has_lagging = &self.catch_up.has_lagging;
        has_lagging.store(!lagging.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_count_once_for_each_replica_that_lags_in_their_partition() {
        let (catch_up, group) = (Arc::new(CatchUp::default()), RaftGroupId(1000));
        let replicas = [(); 2].map(|()| catch_up.lagging(group));
        catch_up.produced(group, 10);
        catch_up.produced(RaftGroupId(1001), 100);
        replicas[0].recovered(7);
        drop(replicas);
        catch_up.produced(group, 1000);
        let progress = catch_up.progress();
        assert_eq!((progress.recovered_bytes, progress.produced_bytes), (7, 20));
        assert!(catch_up.state.lock().lagging_replicas.is_empty());
    }
}
