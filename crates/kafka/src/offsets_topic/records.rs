//! Encodes commits and deletions in the record format of Kafka's `__consumer_offsets`.

use bytes::BufMut as _;
use floe_broker::api::OffsetsRecord;
use floe_model::LeaderEpoch;
use floe_record::{BatchBuilder, Compression, Record, StampedBatch};

/// The first field of a key, which says what the record is about.
const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
/// The last version of a commit's value without the flexible encoding, which older tools cannot read.
const VALUE_VERSION: i16 = 3;

/// Builds a batch of one record, because the offsets of the records are not consecutive. Returns `None` if a field is
/// too large, which the limits on names and metadata prevent.
pub(super) fn batch_of(record: &OffsetsRecord) -> Option<StampedBatch> {
    let mut key = Vec::new();
    key.put_i16(record.partition.as_ref().map_or(GROUP_KEY, |_| OFFSET_KEY));
    put_string(&mut key, record.group.as_str())?;
    if let Some((topic, index)) = &record.partition {
        put_string(&mut key, topic.as_str())?;
        key.put_u32(index.0);
    }

    let mut value = None;
    if let Some(committed) = &record.committed {
        let value = value.insert(Vec::new());
        value.put_i16(VALUE_VERSION);
        value.put_i64(committed.offset.0);
        value.put_i32(committed.leader_epoch.map_or(-1, |epoch| epoch.0));
        put_string(value, &committed.metadata)?;
        value.put_i64(record.timestamp_ms);
    }

    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: record.timestamp_ms,
        key: Some(key.into()),
        value: value.map(Into::into),
        headers: Vec::new(),
    });

    let mut batch = StampedBatch::split(builder.build()).ok()?;
    // Without an epoch, clients do not check for truncation after a failover.
    batch.stamp(record.offset, LeaderEpoch(-1));
    Some(batch)
}

fn put_string(out: &mut Vec<u8>, text: &str) -> Option<()> {
    out.put_i16(i16::try_from(text.len()).ok()?);
    out.put_slice(text.as_bytes());
    Some(())
}
