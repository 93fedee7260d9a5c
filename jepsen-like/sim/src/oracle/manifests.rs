//! Checks that every replica's remote manifest lists existing objects without a gap, up to its local start offset.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::Broker;
use floe_model::{Offset, RaftGroupId};
use floe_remote::Manifest;

use crate::book::Book;
use crate::bucket::Contents;

/// What any node has shown so far. A replica that lags may still list objects that the others have given up.
#[derive(Default)]
pub struct Manifests {
    log_starts: BTreeMap<RaftGroupId, Offset>,
    deleted: BTreeSet<RaftGroupId>,
}

impl Manifests {
    pub(super) fn check(&mut self, brokers: &[Broker], bucket: &mut Contents, book: &Book) {
        let all: Vec<_> = brokers.iter().flat_map(Broker::remote_manifests).collect();
        for (group, log_start, _) in &all {
            let known = self.log_starts.entry(*group).or_default();
            *known = (*known).max(*log_start);
        }
        for state in brokers.iter().map(Broker::metadata_state) {
            let allocated = self
                .log_starts
                .keys()
                .filter(|group| **group < state.next_raft_group());
            self.deleted
                .extend(allocated.filter(|group| state.partition_of(**group).is_none()));
        }
        for (group, _, manifest) in all.iter().filter(|it| !self.deleted.contains(&it.0)) {
            if let Err(wrong) = check(*group, manifest, self.log_starts[group], bucket) {
                book.trouble(format!("the manifest of {group} {wrong}"));
            }
        }
    }
}

fn check(
    group: RaftGroupId,
    manifest: &Manifest,
    log_start: Offset,
    bucket: &mut Contents,
) -> Result<(), String> {
    let missing = |name| format!("lists {name}, which does not exist");
    let objects = bucket
        .objects_from(group, manifest, log_start)
        .map_err(missing)?;
    let mut reached = objects
        .first()
        .map_or(log_start, |first| first.base_offset.min(log_start));
    for object in objects {
        if object.base_offset != reached {
            return Err(format!(
                "continues at {} instead of {reached}",
                object.base_offset
            ));
        }
        bucket
            .get(&object.name(group))
            .ok_or_else(|| missing(object.name(group)))?;
        reached = object.next_offset;
    }
    match manifest
        .local_start_offset()
        .max(manifest.uploaded_offset())
        <= reached
    {
        true => Ok(()),
        false => Err(format!(
            "ends at {reached}, before its uploaded or local start offset"
        )),
    }
}
