//! Adds the offsets that a reset or a deletion replaces to its audit record, so that it can be undone without a backup.
//!
//! An entry has the form `TOPIC,PARTITION,OFFSET`, which `floe group reset --from-file` and Kafka's tool read.
//!
//! Invariant: the offsets are read before the change, and reading them never makes it fail.

use std::collections::BTreeMap;

use floe_model::{GroupName, Offset};
use floe_rpc::PartitionKey;

use super::Admin;
use crate::features::security::audit::AuditedChange;

/// Offsets by partition. `None` stands for a queue's position whose leader did not respond.
type Positions = Vec<(PartitionKey, Option<Offset>)>;

impl Admin<'_> {
    /// Adds the new offsets of a reset, and those of the former ones that differ from them.
    pub(super) async fn with_reset(
        self,
        mut change: AuditedChange,
        group: &GroupName,
        new: &BTreeMap<PartitionKey, Offset>,
    ) -> AuditedChange {
        for (key, offset) in new {
            let topic = self.topic_resource(key.topic_id);
            change = change.with(&format!("{topic}/{}", key.partition), offset.0);
        }

        let mut replaced = self.positions(group, &|key| new.contains_key(key)).await;
        replaced.retain(|(key, former)| former.as_ref() != new.get(key));

        let new = new.iter().map(|(key, offset)| (*key, Some(*offset)));
        change
            .with_new_offsets(self.entries(new.collect()))
            .with_replaced_offsets(self.entries(replaced))
    }

    /// Adds the offsets of the partitions that a deletion or a purge affects.
    pub(super) async fn with_replaced(
        self,
        change: AuditedChange,
        group: &GroupName,
        is_affected: &(dyn Fn(&PartitionKey) -> bool + Sync),
    ) -> AuditedChange {
        let replaced = self.positions(group, is_affected).await;
        change.with_replaced_offsets(self.entries(replaced))
    }

    async fn positions(
        self,
        group: &GroupName,
        is_wanted: &(dyn Fn(&PartitionKey) -> bool + Sync),
    ) -> Positions {
        let features = &self.broker.features;
        if self.broker.metadata_state().is_share_group(group) {
            return Box::pin(features.queues.start_offsets(group, is_wanted)).await;
        }

        // Only the coordinator can make the change, and it has applied every acknowledged commit.
        let Ok((coordinator, _)) = features.groups.coordinator_for(group) else {
            return Vec::new();
        };
        let stored = coordinator.state.lock();
        let wanted = stored.committed_by(group).filter(|(key, _)| is_wanted(key));
        wanted.map(|(key, it)| (*key, Some(it.offset))).collect()
    }

    fn entries(self, positions: Positions) -> Vec<String> {
        let state = self.broker.metadata_state();

        let entry = |(key, offset): (PartitionKey, Option<Offset>)| {
            let topic = &state.topic(&key.topic_id)?.name;
            let offset = offset.map_or_else(|| "unknown".to_owned(), |it| it.0.to_string());
            Some(format!("{topic},{},{offset}", key.partition))
        };
        positions.into_iter().filter_map(entry).collect()
    }
}
