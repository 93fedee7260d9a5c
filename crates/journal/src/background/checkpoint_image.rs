//! The checkpoint image file format.
//!
//! A checkpoint frees old segments of the journal. The checkpoint image is a file that preserves the facts that were
//! recorded only in the freed segments: each Raft group's existence, vote, log start and applied index.
//!
//! Invariant: two image files are written in turn, and recovery uses the valid one with the higher
//! generation, so a torn write loses nothing.
//!
//! Layout, little-endian: magic "FCKP" u32 | version u16 | reserved u16 | generation u64 |
//! scan_from_seq u64 | group_count u32 | deleted_count u32 | lost_count u32 | reserved u32 (40
//! bytes), then the groups, then the u64 ids of the deleted groups and of the lost groups, then
//! crc32c u32 of all preceding bytes.
//!
//! Version 2, from format 17 on, has the image's length in the place of the reserved u32, so its file can be longer. The
//! header and each group end with a journal position (seg_seq u64 | offset_bytes u64), and the deleted groups are ranges
//! (first u64 | last u64).
//!
//! A group: id u64 | kind u8 | flags u8 (1 vote, 2 growing, 4 state, 8 damaged, 16 points, 32 control, 64 older) |
//! reserved u16 | meta_len u32 | meta | [vote_len u32 | vote] | start position | synced position | applied u64 (index + 1) |
//! [growing: first_index u64 | len_bytes u64 | max_timestamp_ms i64 | term_count u32 | {index u64, term u64}... | [points,
//! from format 7 on: count u32 | {base_offset i64, index u64, max_timestamp_ms i64, position u64}...] | [older, from format
//! 18 on: like points] | [control, from format 17 on: control_bytes u64]] | [state: position | len u32 | bytes].
//! A position: has_id u8 | term u64 | index u64 | next_offset i64 | appended_at_ms i64.

use bytes::{Buf, BufMut as _, Bytes};
use floe_model::{Level, LogId, LogIndex, Offset, RaftGroupId, Term};

use crate::LogKind;
use crate::log::deleted::DeletedGroups;
use crate::log::position::LogPosition;
use crate::segment::sparse_index::IndexPoint;
use crate::wal::position::JournalPosition;

const MAGIC: u32 = u32::from_le_bytes(*b"FCKP");
/// The newest version.
pub(crate) const VERSION: u16 = 2;
const HEADER_BYTES: usize = 40;
const LENGTH_AT: usize = 36;
const FLAG_VOTE: u8 = 1;
const FLAG_GROWING: u8 = 2;
const FLAG_STATE: u8 = 4;
const FLAG_DAMAGED: u8 = 8;
const FLAG_POINTS: u8 = 16;
const FLAG_CONTROL: u8 = 32;
const FLAG_OLDER_POINTS: u8 = 64;

/// The contents of one checkpoint image file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckpointImage {
    pub(crate) generation: u64,
    /// The first journal segment that recovery must scan.
    pub(crate) scan_from_seq: u64,
    /// The image reflects every frame before this position, apart from the entries that the groups still need.
    pub(crate) covered: JournalPosition,
    pub(crate) groups: Vec<RaftGroupImage>,
    pub(crate) deleted: DeletedGroups,
    /// Raft groups whose creation record (the CREATE frame) was lost because the write-ahead log was damaged.
    pub(crate) lost: Vec<RaftGroupId>,
}

/// The checkpointed state of one Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RaftGroupImage {
    pub(crate) id: RaftGroupId,
    pub(crate) kind: LogKind,
    pub(crate) meta: Bytes,
    pub(crate) vote: Option<Bytes>,
    pub(crate) start: LogPosition,
    /// The position up to which partition segments are synced.
    pub(crate) synced: LogPosition,
    /// One more than the highest log index that is both applied and durable.
    pub(crate) applied: u64,
    pub(crate) growing: Option<GrowingImage>,
    /// A recent snapshot of the state machine, with its log position. The snapshot reduces the number of entries
    /// that a restart must replay from the partition's active segment.
    pub(crate) state: Option<(LogPosition, Bytes)>,
    /// Whether the group lost data. Only a repair or a replacement replica clears the flag.
    pub(crate) damaged: bool,
    /// The image and the synced segments make the group's frames before this position obsolete.
    pub(crate) replay_from: JournalPosition,
}

/// Describes the part of a partition's active segment that has been synced to disk. That part ends at the log
/// position `RaftGroupImage::synced`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GrowingImage {
    pub(crate) first_index: LogIndex,
    pub(crate) len_bytes: u64,
    /// The part of `len_bytes` that control entries take. Version 1 does not store it.
    pub(crate) control_bytes: u64,
    pub(crate) max_timestamp_ms: i64,
    pub(crate) terms: Vec<(LogIndex, Term)>,
    /// The last points of the segment's sparse index. They let a restart find the entries that it replays without
    /// scanning the segment from its start.
    pub(crate) last_points: Vec<IndexPoint>,
    /// A few of the points before those, from which a late consumer finds its records. Empty before format 18.
    pub(crate) older_points: Vec<IndexPoint>,
}

/// The reason why a file cannot be decoded as a checkpoint image (the file in which a checkpoint saves each Raft
/// group's vote and log positions).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImageError {
    Damaged,
    Newer(u16),
}

impl CheckpointImage {
    /// Encodes the image for a data directory of `level`.
    pub(crate) fn encode(&self, level: Level) -> Vec<u8> {
        let count = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
        let is_legacy = level < Level::EXTENDED_CHECKPOINTS;
        let ranges = self.deleted.ranges();
        let deleted: Vec<u64> = match is_legacy {
            true => ranges.flatten().collect(),
            false => ranges.flat_map(|ids| [*ids.start(), *ids.end()]).collect(),
        };

        let mut out = Vec::with_capacity(HEADER_BYTES + self.groups.len() * 256);
        out.put_u32_le(MAGIC);
        out.put_u16_le(if is_legacy { 1 } else { VERSION });
        out.put_u16_le(0);
        out.put_u64_le(self.generation);
        out.put_u64_le(self.scan_from_seq);
        out.put_u32_le(count(self.groups.len()));
        out.put_u32_le(count(deleted.len() / if is_legacy { 1 } else { 2 }));
        out.put_u32_le(count(self.lost.len()));
        out.put_u32_le(0);
        if !is_legacy {
            self.covered.put(&mut out);
        }

        for group in &self.groups {
            group.put(&mut out, is_legacy);
            if !is_legacy {
                group.replay_from.put(&mut out);
            }
        }
        for id in deleted.into_iter().chain(self.lost.iter().map(|id| id.0)) {
            out.put_u64_le(id);
        }

        if !is_legacy {
            let len_bytes = count(out.len() + 4);
            out[LENGTH_AT..HEADER_BYTES].copy_from_slice(&len_bytes.to_le_bytes());
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// The part of a file that claims to be its image.
    pub(crate) fn without_padding(file: &[u8]) -> &[u8] {
        let stated = file.get(LENGTH_AT..).and_then(<[u8]>::first_chunk);
        match stated.map(|len| u32::from_le_bytes(*len) as usize) {
            Some(len_bytes @ 1..) => file.get(..len_bytes).unwrap_or(file),
            Some(0) | None => file,
        }
    }

    /// Decodes an image. Verifies its checksum before parsing any other field than its length.
    pub(crate) fn decode(file: &[u8]) -> Result<Self, ImageError> {
        let bytes = Self::without_padding(file);
        let body_len = bytes.len().checked_sub(4).ok_or(ImageError::Damaged)?;
        let (body, mut stated) = bytes.split_at(body_len);
        if body_len < HEADER_BYTES || stated.get_u32_le() != crc32c::crc32c(body) {
            return Err(ImageError::Damaged);
        }

        let mut fields = body;
        if fields.get_u32_le() != MAGIC {
            return Err(ImageError::Damaged);
        }
        let version = fields.get_u16_le();
        if !(1..=VERSION).contains(&version) {
            return Err(ImageError::Newer(version));
        }
        fields.advance(2);
        Self::read_body(&mut fields, version == 1).ok_or(ImageError::Damaged)
    }

    fn read_body(fields: &mut &[u8], is_legacy: bool) -> Option<Self> {
        let mut image = Self {
            generation: fields.try_get_u64_le().ok()?,
            scan_from_seq: fields.try_get_u64_le().ok()?,
            ..Self::default()
        };
        let group_count = fields.try_get_u32_le().ok()?;
        let deleted_count = fields.try_get_u32_le().ok()?;
        let lost_count = fields.try_get_u32_le().ok()?;
        fields.try_get_u32_le().ok()?;
        if !is_legacy {
            image.covered = JournalPosition::read(fields)?;
        }

        for _ in 0..group_count {
            let mut group = RaftGroupImage::read(fields)?;
            if !is_legacy {
                group.replay_from = JournalPosition::read(fields)?;
            }
            image.groups.push(group);
        }

        for _ in 0..deleted_count {
            let first = fields.try_get_u64_le().ok()?;
            let last = match is_legacy {
                true => first,
                false => fields.try_get_u64_le().ok()?,
            };
            if last < first {
                return None;
            }
            image.deleted.insert_range(first..=last);
        }

        for _ in 0..lost_count {
            image.lost.push(RaftGroupId(fields.try_get_u64_le().ok()?));
        }
        fields.is_empty().then_some(image)
    }
}

impl RaftGroupImage {
    fn put(&self, out: &mut Vec<u8>, is_legacy: bool) {
        out.put_u64_le(self.id.0);
        out.put_u8(self.kind as u8);
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let points = self.growing.as_ref().map(|growing| &growing.last_points);
        let points = points.filter(|points| !points.is_empty());
        let older = self.growing.as_ref().map(|growing| &growing.older_points);
        let older = older.filter(|points| !points.is_empty());
        let control_bytes = match &self.growing {
            Some(growing) if !is_legacy => growing.control_bytes,
            Some(_) | None => 0,
        };
        out.put_u8(
            flag(self.vote.is_some(), FLAG_VOTE)
                | flag(self.growing.is_some(), FLAG_GROWING)
                | flag(self.state.is_some(), FLAG_STATE)
                | flag(self.damaged, FLAG_DAMAGED)
                | flag(points.is_some(), FLAG_POINTS)
                | flag(older.is_some(), FLAG_OLDER_POINTS)
                | flag(control_bytes > 0, FLAG_CONTROL),
        );
        out.put_u16_le(0);
        put_bytes(&self.meta, out);
        if let Some(vote) = &self.vote {
            put_bytes(vote, out);
        }
        put_position(&self.start, out);
        put_position(&self.synced, out);
        out.put_u64_le(self.applied);
        if let Some(growing) = &self.growing {
            out.put_u64_le(growing.first_index.0);
            out.put_u64_le(growing.len_bytes);
            out.put_i64_le(growing.max_timestamp_ms);
            out.put_u32_le(u32::try_from(growing.terms.len()).unwrap_or(u32::MAX));
            for (index, term) in &growing.terms {
                out.put_u64_le(index.0);
                out.put_u64_le(term.0);
            }
        }
        for points in [points, older].into_iter().flatten() {
            out.put_u32_le(u32::try_from(points.len()).unwrap_or(u32::MAX));
            for point in points {
                point.put(out);
            }
        }
        if control_bytes > 0 {
            out.put_u64_le(control_bytes);
        }
        if let Some((position, state)) = &self.state {
            put_position(position, out);
            put_bytes(state, out);
        }
    }

    fn read(fields: &mut &[u8]) -> Option<Self> {
        let id = RaftGroupId(fields.try_get_u64_le().ok()?);
        let kind = LogKind::from_code(fields.try_get_u8().ok()?)?;
        let flags = fields.try_get_u8().ok()?;
        let has = |flag: u8| flags & flag != 0;
        fields.try_get_u16_le().ok()?;
        Some(Self {
            id,
            kind,
            damaged: has(FLAG_DAMAGED),
            replay_from: JournalPosition::default(),
            meta: read_bytes(fields)?,
            vote: if has(FLAG_VOTE) {
                Some(read_bytes(fields)?)
            } else {
                None
            },
            start: read_position(fields)?,
            synced: read_position(fields)?,
            applied: fields.try_get_u64_le().ok()?,
            growing: if has(FLAG_GROWING) {
                Some(GrowingImage::read(fields, flags)?)
            } else {
                None
            },
            state: if has(FLAG_STATE) {
                Some((read_position(fields)?, read_bytes(fields)?))
            } else {
                None
            },
        })
    }
}

impl GrowingImage {
    fn read(fields: &mut &[u8], flags: u8) -> Option<Self> {
        let mut growing = Self {
            first_index: LogIndex(fields.try_get_u64_le().ok()?),
            len_bytes: fields.try_get_u64_le().ok()?,
            max_timestamp_ms: fields.try_get_i64_le().ok()?,
            control_bytes: 0,
            terms: Vec::new(),
            last_points: Vec::new(),
            older_points: Vec::new(),
        };
        for _ in 0..fields.try_get_u32_le().ok()? {
            let index = LogIndex(fields.try_get_u64_le().ok()?);
            growing
                .terms
                .push((index, Term(fields.try_get_u64_le().ok()?)));
        }
        if flags & FLAG_POINTS != 0 {
            growing.last_points = read_points(fields)?;
        }
        if flags & FLAG_OLDER_POINTS != 0 {
            growing.older_points = read_points(fields)?;
        }
        if flags & FLAG_CONTROL != 0 {
            growing.control_bytes = fields.try_get_u64_le().ok()?;
        }
        Some(growing)
    }
}

fn read_points(fields: &mut &[u8]) -> Option<Vec<IndexPoint>> {
    let count = fields.try_get_u32_le().ok()?;
    (0..count).map(|_| IndexPoint::read(fields)).collect()
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32_le(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(bytes);
}

fn read_bytes(fields: &mut &[u8]) -> Option<Bytes> {
    let len = fields.try_get_u32_le().ok()? as usize;
    let (bytes, rest) = fields.split_at_checked(len)?;
    *fields = rest;
    Some(Bytes::copy_from_slice(bytes))
}

fn put_position(position: &LogPosition, out: &mut Vec<u8>) {
    let id = position.id.unwrap_or_default();
    out.put_u8(u8::from(position.id.is_some()));
    out.put_u64_le(id.term.0);
    out.put_u64_le(id.index.0);
    out.put_i64_le(position.next_offset.0);
    out.put_i64_le(position.appended_at_ms);
}

fn read_position(fields: &mut &[u8]) -> Option<LogPosition> {
    let has_id = fields.try_get_u8().ok()? == 1;
    let id = LogId {
        term: Term(fields.try_get_u64_le().ok()?),
        index: LogIndex(fields.try_get_u64_le().ok()?),
    };
    Some(LogPosition {
        id: has_id.then_some(id),
        next_offset: Offset(fields.try_get_i64_le().ok()?),
        appended_at_ms: fields.try_get_i64_le().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image() -> CheckpointImage {
        let position = LogPosition {
            id: Some(LogId {
                term: Term(2),
                index: LogIndex(3),
            }),
            next_offset: Offset(4),
            appended_at_ms: 5,
        };
        let group = RaftGroupImage {
            id: RaftGroupId(1000),
            kind: LogKind::Data,
            meta: Bytes::from_static(b"meta"),
            vote: Some(Bytes::from_static(b"vote")),
            start: LogPosition::ORIGIN,
            synced: position,
            applied: 4,
            growing: Some(GrowingImage {
                first_index: LogIndex(0),
                len_bytes: 999,
                control_bytes: 0,
                max_timestamp_ms: 6,
                terms: vec![(LogIndex(0), Term(2))],
                last_points: Vec::new(),
                older_points: Vec::new(),
            }),
            state: Some((position, Bytes::from_static(b"s"))),
            damaged: false,
            replay_from: JournalPosition::default(),
        };
        let mut deleted = DeletedGroups::default();
        deleted.insert(RaftGroupId(11));
        CheckpointImage {
            generation: 7,
            scan_from_seq: 8,
            groups: vec![group],
            covered: JournalPosition::default(),
            deleted,
            lost: vec![RaftGroupId(12)],
        }
    }

    #[test]
    fn golden_bytes() {
        let bytes = image().encode(Level::SCHEMAS);
        let expected = "46434b50010000000700000000000000080000000000000001000000\
                        010000000100000000000000\
                        e80300000000000000070000\
                        040000006d657461\
                        04000000766f7465\
                        000000000000000000000000000000000000000000000000000000000000000080\
                        010200000000000000030000000000000004000000000000000500000000000000\
                        0400000000000000\
                        0000000000000000e7030000000000000600000000000000\
                        0100000000000000000000000200000000000000\
                        010200000000000000030000000000000004000000000000000500000000000000\
                        0100000073\
                        0b000000000000000c00000000000000";
        assert_eq!(floe_model::to_hex(&bytes[..bytes.len() - 4]), expected);
        assert_eq!(CheckpointImage::decode(&bytes), Ok(image()));
    }

    #[test]
    fn index_points_follow_the_terms_of_the_active_segment() {
        let mut with_points = image();
        let growing = with_points.groups[0]
            .growing
            .as_mut()
            .expect("the sample has one");
        growing.last_points.push(IndexPoint {
            base_offset: Offset(1),
            index: LogIndex(2),
            max_timestamp_ms: 3,
            position: 4,
        });
        let bytes = with_points.encode(Level::SCHEMAS);
        let terms = "0100000000000000000000000200000000000000";
        let points = "01000000\
                      0100000000000000020000000000000003000000000000000400000000000000";
        let hex = floe_model::to_hex(&bytes);
        assert!(
            hex.contains("e80300000000000000170000"),
            "the flag is set: {hex}"
        );
        assert!(hex.contains(&format!("{terms}{points}0102")), "{hex}");
        assert_eq!(CheckpointImage::decode(&bytes), Ok(with_points));
    }

    #[test]
    fn older_index_points_follow_the_last_ones() {
        let point = |position| IndexPoint {
            base_offset: Offset(0),
            index: LogIndex(0),
            max_timestamp_ms: 0,
            position,
        };
        let mut image = image();
        let growing = image.groups[0].growing.as_mut().unwrap();
        growing.last_points = vec![point(9)];
        growing.older_points = vec![point(4)];

        let bytes = image.encode(Level::LARGE_CLUSTERS);
        let hex = floe_model::to_hex(&bytes);
        let list = |position: &str| format!("01000000{}{position}00000000000000", "00".repeat(24));
        assert!(hex.contains("e80300000000000000570000"), "{hex}");
        assert!(hex.contains(&(list("09") + &list("04"))), "{hex}");
        assert_eq!(CheckpointImage::decode(&bytes), Ok(image));
    }

    #[test]
    fn version_2_has_a_length_journal_positions_and_ranges() {
        let mut image = image();
        image.covered = JournalPosition::new(8, 0x3000);
        image.groups[0].replay_from = JournalPosition::new(8, 0x2000);
        image.deleted.insert_range(9..=10);

        let mut bytes = image.encode(Level::EXTENDED_CHECKPOINTS);
        let hex = floe_model::to_hex(&bytes[..bytes.len() - 4]);
        let header = "46434b50020000000700000000000000080000000000000001000000\
                      01000000010000001c01000008000000000000000030000000000000e803";
        let end = "7308000000000000000020000000000000\
                   09000000000000000b000000000000000c00000000000000";
        assert!(hex.starts_with(header) && hex.ends_with(end), "{hex}");

        bytes.extend([7; 100]);
        assert_eq!(CheckpointImage::decode(&bytes), Ok(image));
    }

    #[test]
    fn only_version_2_has_the_size_of_control_entries() {
        let mut counted = image();
        counted.groups[0].growing.as_mut().unwrap().control_bytes = 258;
        assert_eq!(
            counted.encode(Level::SCHEMAS),
            image().encode(Level::SCHEMAS)
        );

        let bytes = counted.encode(Level::EXTENDED_CHECKPOINTS);
        let after_term = "020000000000000002010000000000000102";
        assert!(floe_model::to_hex(&bytes).contains(after_term));
        assert_eq!(CheckpointImage::decode(&bytes), Ok(counted));
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_seen() {
        for level in [Level::SCHEMAS, Level::EXTENDED_CHECKPOINTS] {
            let bytes = image().encode(level);
            for bit in 0..bytes.len() * 8 {
                let mut hurt = bytes.clone();
                hurt[bit / 8] ^= 1 << (bit % 8);
                assert!(CheckpointImage::decode(&hurt).is_err(), "{bit}");
            }
            for len in 0..bytes.len() {
                assert!(CheckpointImage::decode(&bytes[..len]).is_err(), "{len}");
            }
        }
    }
}
