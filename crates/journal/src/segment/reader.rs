//! Reads entries from a partition segment file. The functions block, so they run on the blocking
//! pool.
//!
//! Invariants:
//! - A scan never goes beyond the length that was written when the read was planned.
//! - Every returned entry has passed its checksum.
//! - A bad checksum is reported as damage and is never treated as the end of the segment.

use std::ops::ControlFlow;

use bytes::Bytes;
use floe_env::VfsFile;
use floe_record::{ENTRY_HEADER_BYTES, Entry, EntryError};

use crate::Damage;

/// The size of one read, unless an entry is larger. Any entry decoded from a chunk keeps the whole
/// chunk in memory.
pub(crate) const CHUNK_BYTES: u64 = 256 << 10;
const HEADER_BYTES: u64 = ENTRY_HEADER_BYTES as u64;

/// Why a scan stopped early.
pub(crate) enum ScanError {
    Io(std::io::Error),
    Damage(Damage),
}

/// Calls `visit` for each entry in the byte `range` of the file, until `visit` returns `Break`. Returns the byte
/// position after the last visited entry.
pub(crate) fn scan(
    file: &dyn VfsFile,
    range: std::ops::Range<u64>,
    mut visit: impl FnMut(Entry, u64) -> ControlFlow<()>,
) -> Result<u64, ScanError> {
    let mut position = range.start;
    // Start by reading only the first entry's header, whose size field determines how much to read next.
    let mut chunk_bytes = HEADER_BYTES;
    while position < range.end {
        let damage = ScanError::Damage(Damage::Checksum { position });
        let want = chunk_bytes.min(range.end - position);
        let want = usize::try_from(want).unwrap_or(usize::MAX);
        let chunk = file.read_vec(want, position).map_err(ScanError::Io)?;
        if chunk.len() < want {
            return Err(damage);
        }
        let mut rest = Bytes::from(chunk);
        let mut used = 0;
        loop {
            match Entry::decode(&rest) {
                Ok((entry, size_bytes)) => {
                    if !entry.verify_bodies() {
                        let position = position + used;
                        return Err(ScanError::Damage(Damage::Checksum { position }));
                    }
                    let at = position + used;
                    used += size_bytes as u64;
                    rest = rest.slice(size_bytes..);
                    if visit(entry, at).is_break() {
                        return Ok(position + used);
                    }
                }
                Err(EntryError::Incomplete { needed }) => {
                    let needed = needed as u64;
                    if rest.is_empty() && position + used == range.end {
                        return Ok(range.end);
                    }
                    if position + used + needed > range.end {
                        let position = position + used;
                        return Err(ScanError::Damage(Damage::Checksum { position }));
                    }
                    // For a large entry, read exactly that entry plus the next entry's header, so that no part of a
                    // large entry is read twice.
                    chunk_bytes = match needed > CHUNK_BYTES / 4 {
                        true => needed + HEADER_BYTES,
                        false => CHUNK_BYTES - HEADER_BYTES,
                    };
                    break;
                }
                Err(_) => {
                    let position = position + used;
                    return Err(ScanError::Damage(Damage::Checksum { position }));
                }
            }
        }
        position += used;
    }
    Ok(position)
}
