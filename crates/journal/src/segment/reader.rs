//! Reads entries from a partition segment file. The functions block, so they run on the blocking
//! pool.
//!
//! Invariants:
//! - A scan never goes beyond the length that was written when the read was planned.
//! - Every returned entry has passed its checksum.
//! - A bad checksum is reported as damage and is never treated as the end of the segment.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use floe_env::VfsFile;
use floe_record::{ENTRY_HEADER_BYTES, Entry, EntryError};

use crate::Damage;
use crate::segment::file_access::FileAccess;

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
    range: Range<u64>,
    visit: impl FnMut(Entry, u64) -> ControlFlow<()>,
) -> Result<u64, ScanError> {
    Scan::of(range).run(file, &mut FileAccess::unrestricted(), visit)
}

/// The progress of a [`scan`], which can continue after an interruption.
pub(crate) struct Scan {
    /// The position of the next entry.
    position: u64,
    end: u64,
    /// The size of the next read.
    chunk_bytes: u64,
}

impl Scan {
    pub(crate) fn of(range: Range<u64>) -> Self {
        Self {
            position: range.start,
            end: range.end,
            // Start by reading only the first entry's header, whose size field determines how much to read next.
            chunk_bytes: HEADER_BYTES,
        }
    }

    /// Like [`scan`], from the first entry that has not been visited yet.
    pub(crate) fn run(
        &mut self,
        file: &dyn VfsFile,
        access: &mut FileAccess,
        mut visit: impl FnMut(Entry, u64) -> ControlFlow<()>,
    ) -> Result<u64, ScanError> {
        while self.position < self.end {
            let want = self.chunk_bytes.min(self.end - self.position);
            let want = usize::try_from(want).unwrap_or(usize::MAX);
            let chunk = access.read(file, want, self.position);
            let chunk = chunk.map_err(ScanError::Io)?;
            if chunk.len() < want {
                return Err(self.damage());
            }

            if self.visit_chunk(chunk.into(), &mut visit)?.is_break() {
                break;
            }
        }
        Ok(self.position)
    }

    /// Visits the whole entries at the start of `rest`, and chooses the size of the next read.
    fn visit_chunk(
        &mut self,
        mut rest: Bytes,
        visit: &mut impl FnMut(Entry, u64) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, ScanError> {
        while self.position < self.end {
            let (entry, size_bytes) = match Entry::decode(&rest) {
                Ok(decoded) => decoded,
                Err(EntryError::Incomplete { needed })
                    if self.position + needed as u64 <= self.end =>
                {
                    self.chunk_bytes = chunk_bytes_for(needed as u64);
                    break;
                }
                Err(_) => return Err(self.damage()),
            };
            if !entry.verify_bodies() {
                return Err(self.damage());
            }

            let at = self.position;
            self.position += size_bytes as u64;
            rest = rest.slice(size_bytes..);
            if visit(entry, at).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn damage(&self) -> ScanError {
        let position = self.position;
        ScanError::Damage(Damage::Checksum { position })
    }
}

/// A large entry is read with only the next entry's header, so that no part of a large entry is read twice.
fn chunk_bytes_for(entry_bytes: u64) -> u64 {
    if entry_bytes > CHUNK_BYTES / 4 {
        entry_bytes + HEADER_BYTES
    } else {
        CHUNK_BYTES - HEADER_BYTES
    }
}
