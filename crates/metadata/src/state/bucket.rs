//! What the metadata knows of the cluster's bucket: its marker, the backups that this cluster has begun, and the folders that it uses.
//!
//! Invariant: only the newest [`BACKUPS_RECORDED_MAX`] backups are remembered.

use std::collections::VecDeque;
use std::sync::Arc;

use floe_model::{ClusterId, RaftGroupId};
use serde::{Deserialize, Serialize};

use crate::State;

/// At the default interval, this covers two weeks.
pub const BACKUPS_RECORDED_MAX: usize = 4096;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BucketRecord {
    marker: Option<u64>,
    backups: VecDeque<(i64, u64)>,
    ancestors: Vec<ClusterId>,
    takeover_ms: Option<i64>,
}

impl State {
    /// The random part of the name of the object that marks the cluster's bucket, once a node has stored one.
    #[must_use]
    pub fn bucket_marker(&self) -> Option<u64> {
        self.bucket.marker
    }

    /// The time and the random number of each backup, oldest first.
    #[must_use]
    pub fn backups(&self) -> &VecDeque<(i64, u64)> {
        &self.bucket.backups
    }

    /// The clusters from which this one was restored, oldest first. Each restore adds one.
    #[must_use]
    pub fn ancestors(&self) -> &[ClusterId] {
        &self.bucket.ancestors
    }

    /// The time of this cluster's last claim on its folder and those of its ancestors.
    #[must_use]
    pub fn takeover_ms(&self) -> Option<i64> {
        self.bucket.takeover_ms
    }

    pub(crate) fn record_takeover(&mut self, at_ms: i64) {
        let takeover_ms = &mut Arc::make_mut(&mut self.bucket).takeover_ms;
        *takeover_ms = Some(at_ms).max(*takeover_ms);
    }

    /// Forgets everything about the bucket except the ancestors, of which `former` becomes the newest.
    pub(crate) fn descend_from(&mut self, former: ClusterId) {
        self.restores = crate::Restores {
            restored: self.restores.restored.clone(),
            unreadable: self.restores.unreadable.clone(),
            ..crate::Restores::default()
        };
        self.bucket = Arc::new(BucketRecord {
            ancestors: [self.ancestors(), &[former]].concat(),
            ..BucketRecord::default()
        });
    }

    /// The id that the next Raft group will get.
    #[must_use]
    pub fn next_raft_group(&self) -> RaftGroupId {
        self.next_raft_group
    }

    /// Whether the cluster may ever have had a topic.
    #[must_use]
    pub fn had_topics(&self) -> bool {
        self.next_raft_group != RaftGroupId::PARTITIONS_FIRST
    }

    /// The first marker wins, and its proposer learns that from the state.
    pub(crate) fn record_bucket(&mut self, marker: u64) {
        Arc::make_mut(&mut self.bucket).marker.get_or_insert(marker);
    }

    pub(crate) fn record_backup(&mut self, backup: (i64, u64)) {
        let backups = &mut Arc::make_mut(&mut self.bucket).backups;
        if !backups.contains(&backup) {
            backups.push_back(backup);
            backups.drain(..backups.len().saturating_sub(BACKUPS_RECORDED_MAX));
        }
    }
}
