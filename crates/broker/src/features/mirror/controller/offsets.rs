//! Reads the committed offsets of consumer groups from the source, and sends them to their coordinators.

use std::collections::BTreeMap;

use floe_kafka_client::{Error as SourceError, SourceGroup};
use floe_model::GroupName;
use futures::stream::{self, StreamExt as _};

use super::barrier::Positions;
use super::view::View;
use crate::error::Error;
use crate::features::groups::redrive_marks::has_redrive_pass;
use crate::features::mirror::peers::{Offsets, shortened};

const CONCURRENT_GROUPS: usize = 4;

pub(super) type GroupOffsets = BTreeMap<GroupName, Offsets>;

/// Why the offsets of a group can never be copied.
pub(super) fn obstacle(group: &SourceGroup) -> Option<String> {
    let why = match group.other_type.as_deref() {
        Some("streams") => "it uses group.protocol=streams",
        None if GroupName::new(group.name.clone()).is_err() => "Floe does not accept its name",
        _ => return None,
    };

    Some(format!(
        "the group {:?} is not copied: {why}",
        shortened(&group.name)
    ))
}

/// The offsets of the consumer groups in the partitions that the mirror follows, and why one may not be read.
pub(super) async fn read(
    view: &View<'_>,
    groups: &[SourceGroup],
) -> Result<(GroupOffsets, Option<Error>), Error> {
    let consumers: Vec<_> = groups
        .iter()
        .filter(|group| group.other_type.is_none())
        .filter_map(|group| Some((GroupName::new(group.name.clone()).ok()?, group.clone())))
        .collect();
    let read_one = |(name, group): (GroupName, SourceGroup)| async move {
        let must_be_stable = view.promoted.is_some();
        (name, view.link.source.offsets(&group, must_be_stable).await)
    };

    let mut found = stream::iter(consumers)
        .map(read_one)
        .buffered(CONCURRENT_GROUPS);
    let mut offsets = GroupOffsets::new();
    let mut denial = None;
    while let Some((group, all)) = found.next().await {
        if let Err(error @ SourceError::Denied(_)) = all {
            denial = Some(error.into());
            continue;
        }

        for one in all? {
            let Some(key) = view.local_key(&one.topic, one.index) else {
                continue;
            };
            let Some((offset, mut metadata)) = one.committed else {
                let why = format!(
                    "the group {:?} has an open transaction at the source",
                    group.as_str()
                );
                return Err(Error::invalid_request(why));
            };
            if has_redrive_pass(offset, &metadata) {
                metadata.clear();
            }

            offsets
                .entry(group.clone())
                .or_default()
                .push((key, offset, metadata));
        }
    }

    // A round compares them with those of the previous one.
    for of_group in offsets.values_mut() {
        of_group.sort();
    }
    Ok((offsets, denial))
}

/// Stores offsets, lowered to their `limits`, and adds them to `done` unless their group has members.
pub(super) async fn store(
    view: &View<'_>,
    read_at_ms: i64,
    offsets: GroupOffsets,
    limits: &Positions,
    done: &mut GroupOffsets,
) -> Result<(), Error> {
    let store_one = |(group, offsets): (GroupName, Offsets)| async move {
        let mut limited = Offsets::new();
        for (key, offset, metadata) in offsets {
            if let Some(limit) = limits.get(&key) {
                limited.push((key, offset.min(*limit), metadata));
            }
        }

        let stored = view
            .mirroring
            .store_offsets(&group, read_at_ms, &limited)
            .await?;
        Ok::<_, Error>(stored.map(|_| (group, limited)))
    };

    let stored: Vec<_> = stream::iter(offsets)
        .map(store_one)
        .buffered(CONCURRENT_GROUPS)
        .collect()
        .await;

    // One group's failure does not make the next round repeat the others.
    let mut first_failure = Ok(());
    for outcome in stored {
        match outcome {
            Ok(stored) => done.extend(stored),
            Err(error) => first_failure = first_failure.and(Err(error)),
        }
    }
    first_failure
}
