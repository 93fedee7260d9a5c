//! Assembles an object from record batches.

use bytes::Bytes;
use floe_model::{ClusterId, Offset, RaftGroupId};
use floe_record::StampedBatch;

use crate::{AbortedRange, BlockInfo, Footer, Manifest, RemoteObject, fields};

/// Who uploads an object, and when.
#[derive(Clone, Copy, Debug)]
pub struct ObjectOrigin {
    /// The cluster.
    pub cluster: ClusterId,
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// A random number.
    pub random: u64,
    /// The time by the cluster's clock.
    pub at_ms: i64,
}

/// An object that is being assembled in memory.
pub struct ObjectWriter {
    base_offset: Offset,
    next_offset: Offset,
    block_bytes_max: usize,
    size_bytes: usize,
    blocks: Vec<BlockInfo>,
    parts: Vec<Bytes>,
    block: Vec<u8>,
    block_max_timestamp_ms: i64,
}

impl ObjectWriter {
    /// Begins an object that covers the offsets from `from` on. Only a single batch makes a block exceed its size.
    #[must_use]
    pub fn new(from: Offset, block_bytes_max: usize) -> Self {
        Self {
            base_offset: from,
            next_offset: from,
            block_bytes_max,
            size_bytes: 0,
            blocks: Vec::new(),
            parts: Vec::new(),
            block: Vec::new(),
            block_max_timestamp_ms: i64::MIN,
        }
    }

    /// The size of the batches so far.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The offsets that the object covers so far.
    #[must_use]
    pub fn offsets(&self) -> std::ops::Range<Offset> {
        self.base_offset..self.next_offset
    }

    /// Appends the next batch. The first one may begin before the object's first offset, which then moves back.
    pub fn push(&mut self, batch: &StampedBatch) {
        if self.block.len() + batch.size_bytes() > self.block_bytes_max {
            self.end_block();
        }
        if self.block.is_empty() {
            self.block
                .reserve_exact(self.block_bytes_max.max(batch.size_bytes()));
        }

        self.block.extend_from_slice(batch.prefix());
        self.block.extend_from_slice(batch.body());

        self.block_max_timestamp_ms = self
            .block_max_timestamp_ms
            .max(batch.header().max_timestamp_ms);
        self.size_bytes += batch.size_bytes();
        self.base_offset = self.base_offset.min(batch.base_offset());
        self.next_offset = batch.next_offset();
    }

    fn end_block(&mut self) {
        let mut block = std::mem::take(&mut self.block);
        if block.is_empty() {
            return;
        }

        block.shrink_to_fit();
        self.blocks.push(BlockInfo {
            next_offset: self.next_offset,
            max_timestamp_ms: std::mem::replace(&mut self.block_max_timestamp_ms, i64::MIN),
            size_bytes: fields::length(block.len()),
            crc: crc32c::crc32c(&block),
        });
        self.parts.push(block.into());
    }

    /// Returns the object and its content in parts, or `None` if it has no batch.
    #[must_use]
    pub fn finish(
        mut self,
        origin: ObjectOrigin,
        aborted: Vec<AbortedRange>,
        manifest: Manifest,
    ) -> Option<(RemoteObject, Vec<Bytes>)> {
        self.end_block();
        let timestamps = self.blocks.iter().map(|block| block.max_timestamp_ms);
        let max_timestamp_ms = timestamps.max()?;

        let mut footer = Footer {
            group: origin.group,
            object: RemoteObject {
                cluster: origin.cluster,
                // The gap of a repair can begin among the records that are already uploaded.
                base_offset: self.base_offset.max(manifest.uploaded_offset()),
                next_offset: self.next_offset,
                random: origin.random,
                data_bytes: fields::length(self.size_bytes),
                footer_bytes: 0,
                max_timestamp_ms,
                uploaded_at_ms: origin.at_ms,
            },
            blocks: self.blocks,
            aborted,
            manifest,
        };

        self.parts.push(footer.seal().into());
        Some((footer.object, self.parts))
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{LeaderEpoch, ProducerId};
    use floe_record::{BatchBuilder, Compression, Record};
    use proptest::prelude::*;

    use super::*;
    use crate::{FormatError, batches_in};

    const ORIGIN: ObjectOrigin = ObjectOrigin {
        cluster: ClusterId([1; 16]),
        group: RaftGroupId(2),
        random: 3,
        at_ms: 4,
    };

    fn batches(record_counts: &[u8]) -> Vec<StampedBatch> {
        let mut next = Offset(10);
        let batch = |&count: &u8| {
            let mut builder = BatchBuilder::new(Compression::None);
            for _ in 0..count {
                builder.push(&Record {
                    timestamp_ms: next.0,
                    key: None,
                    value: Some(Bytes::from_static(b"value")),
                    headers: Vec::new(),
                });
            }
            let mut batch = StampedBatch::split(builder.build()).unwrap();
            batch.stamp(next, LeaderEpoch(1));
            next = batch.next_offset();
            batch
        };
        record_counts.iter().map(batch).collect()
    }

    fn object_of(batches: &[StampedBatch], block_bytes: usize) -> (RemoteObject, Vec<u8>) {
        let mut writer = ObjectWriter::new(Offset(10), block_bytes);
        batches.iter().for_each(|batch| writer.push(batch));
        let aborted = vec![AbortedRange {
            producer_id: ProducerId(5),
            first_offset: Offset(6),
            marker_offset: Offset(70),
        }];
        let (object, parts) = writer.finish(ORIGIN, aborted, Manifest::default()).unwrap();
        (object, parts.concat())
    }

    #[test]
    fn a_footer_has_these_bytes() {
        let (object, bytes) = object_of(&batches(&[1]), 100);
        assert_eq!(
            floe_model::to_hex(&bytes[object.data_bytes as usize..]),
            "010200000000000000010101010101010101010101010101010a000000000000000b0000000000000003000000000000\
             0049000000a50000000a000000000000000400000000000000010000000b000000000000000a00000000000000490000\
             00ba6b771301000000050000000000000006000000000000004600000000000000000000000000000000000000000000\
             0000000000000000000e495e17a5000000464f424a"
        );
    }

    #[test]
    fn an_object_continues_the_manifest_even_if_its_first_batch_begins_earlier() {
        let mut manifest = Manifest::default();
        assert!(manifest.add(object_of(&batches(&[2]), 100).0, false, Offset(10)));
        let mut writer = ObjectWriter::new(manifest.uploaded_offset(), 100);
        writer.push(&batches(&[5])[0]);
        let (object, _) = writer.finish(ORIGIN, Vec::new(), manifest.clone()).unwrap();
        assert!(manifest.add(object, false, Offset(10)));
    }

    #[test]
    fn every_flipped_bit_and_a_swapped_object_are_noticed() {
        let (object, intact) = object_of(&batches(&[1, 2, 3]), 200);
        let read = |bytes: &[u8]| {
            let footer =
                Footer::decode_of(ORIGIN.group, &object, &bytes[object.data_bytes as usize..])?;
            footer
                .blocks
                .iter()
                .enumerate()
                .try_for_each(|(number, block)| {
                    let range = footer.block_range(number);
                    block.verify(&bytes[range.start as usize..range.end as usize])
                })
        };
        assert_eq!(read(&intact), Ok(()));
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&bytes).is_err(), "{bit}");
        }
        let other = Footer::decode_of(RaftGroupId(3), &object, &intact);
        assert_eq!(other, Err(FormatError::Misplaced));
    }

    proptest! {
        #[test]
        fn reading_from_any_offset_returns_the_remaining_batches(
            counts in prop::collection::vec(1..9_u8, 1..40),
            block_bytes in 1..900_usize,
            max_bytes in 1..900_usize,
            from in 10..200_i64,
        ) {
            let mut written = batches(&counts);
            let (object, bytes) = object_of(&written, block_bytes);
            let footer = Footer::decode(&bytes).unwrap();
            let (mut read, mut next) = (Vec::new(), Offset(from));
            while next < object.next_offset {
                let range = footer.block_range(footer.block_at(next));
                let more = batches_in(&bytes[range.start as usize..range.end as usize], next, max_bytes).unwrap();
                prop_assert!(more.len() == 1 || more.iter().map(StampedBatch::size_bytes).sum::<usize>() <= max_bytes);
                next = more.last().unwrap().next_offset();
                read.extend(more);
            }
            written.retain(|batch| batch.next_offset() > Offset(from));
            prop_assert_eq!(read, written);
        }

        #[test]
        fn arbitrary_bytes_are_refused_without_a_panic(bytes in any::<Vec<u8>>()) {
            prop_assert!(Footer::decode(&bytes).is_err());
            drop(batches_in(&bytes, Offset(0), 100));
            drop(Manifest::decode(&bytes));
        }
    }
}
