//! The file `repaired`, which lists the replicas that a repair has changed and that have not rejoined their groups yet.
//!
//! Layout, little-endian: magic "FREP" u32, version u16, then per replica {group u64, term u64, flags u8, end term u64,
//! end index u64}, and a crc32c u32 of all preceding bytes. Flag 1 means that records are missing within the log, flag 2
//! that the former end of the log is known, and flag 4 that the state at its start was replaced.
//!
//! Invariant: a mark is durable before the replica's log is changed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::{Buf as _, BufMut as _};
use floe_env::Vfs;
use floe_model::{LogId, LogIndex, RaftGroupId, Term};

use crate::io_failure::IoFailure;
use crate::node_meta::replace_file;
use crate::segment::state_file::read_whole;
use crate::{Journal, StoreError};

const FILE: &str = "repaired";
const HEADER: &[u8] = b"FREP\x01\x00";
const MARK_BYTES: usize = 33;
const HAS_GAPS: u8 = 1;
const HAS_END: u8 = 2;
const HAS_LOST_STATE: u8 = 4;

/// What a repair knows about the loss of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RepairMark {
    /// The newest term in the log at the time of the repair.
    pub term: Term,
    /// Whether records are missing within the log.
    pub has_gaps: bool,
    /// Whether the state at the start of the log was replaced by one that remembers nothing.
    pub has_lost_state: bool,
    /// The last entry that the log had before it was damaged, or `None` if that is unknown.
    pub former_end: Option<LogId>,
}

/// The marks of a data directory.
pub type RepairMarks = BTreeMap<RaftGroupId, RepairMark>;

impl Journal {
    /// Reads the marks that repairs have left. Blocks on one small read.
    #[must_use]
    pub fn repair_marks(&self) -> RepairMarks {
        read(&*self.node().vfs, &self.node().config.dir, self.groups())
    }

    /// Durably replaces the marks.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn set_repair_marks(&self, marks: RepairMarks) -> Result<(), StoreError> {
        let node = self.node().clone();
        let written = self.node().spawn.blocking(move || {
            write(&*node.vfs, &node.config.dir, &marks).map_err(|failure| node.fail(failure))
        });
        written.await.unwrap_or(Err(StoreError::Closed))
    }
}

/// Reads the marks. If the file is unreadable, any of `groups` may have lost anything.
pub(crate) fn read(vfs: &dyn Vfs, dir: &Path, groups: Vec<RaftGroupId>) -> RepairMarks {
    let marks = match read_whole(vfs, &dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(RepairMarks::new()),
        read => read.ok().and_then(|bytes| decode(&bytes)),
    };
    let unknown = |group| (group, RepairMark::default());
    marks.unwrap_or_else(|| groups.into_iter().map(unknown).collect())
}

pub(super) fn write(vfs: &dyn Vfs, dir: &Path, marks: &RepairMarks) -> Result<(), IoFailure> {
    if !marks.is_empty() {
        return replace_file(vfs, dir, FILE, &encode(marks));
    }
    match vfs.remove_file(&dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(IoFailure::write(dir, error)),
        Ok(()) => vfs
            .sync_dir(dir)
            .map_err(|error| IoFailure::sync(dir, error)),
    }
}

fn encode(marks: &RepairMarks) -> Vec<u8> {
    let mut out = HEADER.to_vec();
    for (group, mark) in marks {
        out.put_u64_le(group.0);
        out.put_u64_le(mark.term.0);
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        out.put_u8(
            flag(mark.has_gaps, HAS_GAPS)
                | flag(mark.has_lost_state, HAS_LOST_STATE)
                | flag(mark.former_end.is_some(), HAS_END),
        );
        let end = mark.former_end.unwrap_or_default();
        out.put_u64_le(end.term.0);
        out.put_u64_le(end.index.0);
    }
    out.put_u32_le(crc32c::crc32c(&out));
    out
}

fn decode(bytes: &[u8]) -> Option<RepairMarks> {
    let (checked, crc) = bytes.split_last_chunk()?;
    let listed = checked.strip_prefix(HEADER)?;
    let mark = |fields: &[u8; MARK_BYTES]| {
        let mut fields = &fields[..];
        let (group, term) = (RaftGroupId(fields.get_u64_le()), Term(fields.get_u64_le()));
        let flags = fields.get_u8();
        let end = LogId {
            term: Term(fields.get_u64_le()),
            index: LogIndex(fields.get_u64_le()),
        };
        let mark = RepairMark {
            term,
            has_gaps: flags & HAS_GAPS != 0,
            has_lost_state: flags & HAS_LOST_STATE != 0,
            former_end: (flags & HAS_END != 0).then_some(end),
        };
        (group, mark)
    };
    let is_intact = crc32c::crc32c(checked) == u32::from_le_bytes(*crc);
    is_intact.then(|| listed.as_chunks().0.iter().map(mark).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let mark = RepairMark {
            term: Term(2),
            has_gaps: true,
            has_lost_state: true,
            former_end: Some(LogId {
                term: Term(3),
                index: LogIndex(9),
            }),
        };
        let marks = RepairMarks::from([(RaftGroupId(1000), mark)]);
        let bytes = encode(&marks);
        let expected =
            "465245500100e80300000000000002000000000000000703000000000000000900000000000000";
        assert_eq!(floe_model::to_hex(&bytes[..bytes.len() - 4]), expected);
        assert_eq!(decode(&bytes), Some(marks));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), None, "{bit}");
        }
    }
}
