//! The state file format: a snapshot of a Raft group's state machine after one entry.
//!
//! Layout, little-endian, a 64-byte header followed by the state: magic "FSTA" u32 | version u16 |
//! reserved u16 | group u64 | term u64 | index u64 | next_offset i64 | appended_at_ms i64 | len u64
//! | reserved u32 | crc32c u32 of bytes 0..60 and of the state.
//!
//! An explicitly saved snapshot is written to a temporary file, synced and renamed before it is acknowledged. A
//! snapshot that is written because a new segment starts is synced by the next checkpoint.

use std::io;
use std::path::Path;

use bytes::{Buf as _, BufMut as _, Bytes};
use floe_env::{OpenMode, Vfs};
use floe_model::{LogId, LogIndex, Offset, RaftGroupId, Term};

use crate::io_failure::is_read_fault;
use crate::log::position::LogPosition;

const MAGIC: u32 = u32::from_le_bytes(*b"FSTA");
const VERSION: u16 = 1;
pub(crate) const HEADER_BYTES: usize = 64;

/// Encodes the file that stores `state`, a snapshot of the state machine as of entry `position.id`.
pub(crate) fn encode(group: RaftGroupId, position: &LogPosition, state: &[u8]) -> Vec<u8> {
    let id = position.id.unwrap_or_default();
    let mut out = Vec::with_capacity(HEADER_BYTES + state.len());
    out.put_u32_le(MAGIC);
    out.put_u16_le(VERSION);
    out.put_u16_le(0);
    out.put_u64_le(group.0);
    out.put_u64_le(id.term.0);
    out.put_u64_le(id.index.0);
    out.put_i64_le(position.next_offset.0);
    out.put_i64_le(position.appended_at_ms);
    out.put_u64_le(state.len() as u64);
    out.put_u32_le(0);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&out), state);
    out.put_u32_le(crc);
    out.put_slice(state);
    out
}

/// Decodes a snapshot file into its log position and the serialized state machine. Returns `None` if the file is
/// corrupt.
pub(crate) fn decode(group: RaftGroupId, bytes: &Bytes) -> Option<(LogPosition, Bytes)> {
    let mut fields = bytes.get(..HEADER_BYTES)?;
    let state = bytes.slice(HEADER_BYTES..);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&fields[..HEADER_BYTES - 4]), &state);
    let magic = fields.get_u32_le();
    let version = fields.get_u16_le();
    fields.advance(2);
    let found = RaftGroupId(fields.get_u64_le());
    let term = Term(fields.get_u64_le());
    let index = LogIndex(fields.get_u64_le());
    let position = LogPosition {
        id: Some(LogId { term, index }),
        next_offset: Offset(fields.get_i64_le()),
        appended_at_ms: fields.get_i64_le(),
    };
    let len = fields.get_u64_le();
    fields.advance(4);
    let sound = magic == MAGIC
        && version == VERSION
        && found == group
        && len == state.len() as u64
        && fields.get_u32_le() == crc;
    sound.then_some((position, state))
}

/// For a check in steps, returns the CRC of the file's `header`, and the CRC that the state must extend it to. The
/// latter is `None` if the header is not that of the state before `index`.
pub(crate) fn checksums(group: RaftGroupId, index: LogIndex, header: &[u8]) -> (u32, Option<u32>) {
    let Some((fields, crc)) = header.split_last_chunk::<4>() else {
        return (0, None);
    };
    let field = |at: usize| fields.get(at..at + 8).map(|mut field| field.get_u64_le());
    let is_ours = field(8) == Some(group.0) && field(24) == index.0.checked_sub(1);
    (
        crc32c::crc32c(fields),
        is_ours.then_some(u32::from_le_bytes(*crc)),
    )
}

/// Reads a whole file; `None` when it is missing or damaged.
pub(crate) fn read(
    vfs: &dyn Vfs,
    path: &Path,
    group: RaftGroupId,
) -> io::Result<Option<(LogPosition, Bytes)>> {
    match read_whole(vfs, path) {
        Ok(bytes) => Ok(decode(group, &bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// All bytes of a file. A read that the disk fails is repeated once, because only a repeated failure is damage.
pub(crate) fn read_whole(vfs: &dyn Vfs, path: &Path) -> io::Result<Bytes> {
    let file = vfs.open(path, OpenMode::READ)?;
    let len = usize::try_from(file.len_bytes()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    let read = match file.read_at(&mut bytes, 0) {
        Err(error) if is_read_fault(&error) => file.read_at(&mut bytes, 0)?,
        read => read?,
    };
    bytes.truncate(read);
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn golden_bytes() {
        let position = LogPosition {
            id: Some(LogId {
                term: Term(2),
                index: LogIndex(5),
            }),
            next_offset: Offset(6),
            appended_at_ms: 7,
        };
        let bytes = encode(RaftGroupId(1), &position, b"state");
        let expected = "465354410100000001000000000000000200000000000000050000000000\
                        0000060000000000000007000000000000000500000000000000000000\
                        00";
        assert_eq!(floe_model::to_hex(&bytes[..60]), expected);
        let bytes = Bytes::from(bytes);
        let (read, state) = decode(RaftGroupId(1), &bytes).unwrap();
        assert_eq!((read, &state[..]), (position, &b"state"[..]));
        assert!(decode(RaftGroupId(2), &bytes).is_none());
        for bit in 0..bytes.len() * 8 {
            let mut hurt = bytes.to_vec();
            hurt[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(RaftGroupId(1), &hurt.into()).is_none(), "{bit}");
        }
    }
}
