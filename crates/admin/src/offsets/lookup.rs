//! Resolves a start position to an offset in each partition of a topic.

use std::collections::BTreeMap;

use floe_client::{Admin, Error, Offset, PartitionIndex, Start};
use floe_model::ordering::CollectMap as _;

use super::LogPosition;

/// Resolves the log position `place` to an offset in every partition. A timestamp after a partition's last record
/// resolves to the end offset. The caller must first convert `LogPosition::Ago` to an absolute time.
///
/// This is for readers, so the end offset is the last stable offset.
///
/// # Errors
/// `NotFound`, `Unavailable`.
pub async fn find_offsets(
    admin: &Admin,
    topic: &str,
    place: LogPosition,
) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
    let ends = match place {
        // Every partition has a start offset.
        LogPosition::Start => BTreeMap::new(),
        _ => admin.last_stable_offsets(topic).await?,
    };
    let end = |index: PartitionIndex| ends.get(&index).copied().flatten().unwrap_or(Offset::ZERO);
    let start = match place {
        LogPosition::Start => Start::Start,
        LogPosition::End => return Ok(ends.keys().map(|&index| (index, end(index))).collect_map()),
        LogPosition::Time(time_ms) => Start::Timestamp(time_ms),
        LogPosition::Ago(_) => unreachable!("turned into a time by the caller"),
        LogPosition::Offset(offset) => {
            return Ok(ends
                .keys()
                .map(|&index| (index, Offset(offset)))
                .collect_map());
        }
    };
    let found = admin.offsets(topic, start).await?;
    let found = found.into_iter();
    Ok(found
        .map(|(index, offset)| (index, offset.unwrap_or_else(|| end(index))))
        .collect_map())
}

/// Like [`find_offsets`], but for a group's offsets and for deleting records: `LogPosition::End` is the high watermark.
///
/// # Errors
/// `NotFound`, `Unavailable`.
pub async fn find_group_offsets(
    admin: &Admin,
    topic: &str,
    place: LogPosition,
) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
    if !matches!(place, LogPosition::End) {
        return find_offsets(admin, topic, place).await;
    }
    let ends = admin.offsets(topic, Start::End).await?.into_iter();
    Ok(ends
        .map(|(index, end)| (index, end.unwrap_or(Offset::ZERO)))
        .collect_map())
}
