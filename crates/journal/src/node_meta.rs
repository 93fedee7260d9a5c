//! The `node.meta` file, which identifies the node and cluster that own a data directory.
//!
//! Layout, little-endian, 64 bytes: magic "FNOD" u32 | level u16 | has_cluster u8 | journal_is_preallocated u8 |
//! node_id u32 | journal_seq u32 | node_uuid 16 | cluster_id 16 | incarnation u64 | journal_used_bytes u32 |
//! crc32c u32 of bytes 0..60.
//!
//! Invariants:
//! - The file is replaced atomically: write a temporary file, sync it, rename it, sync the
//!   directory. On a full disk it is overwritten instead, which is atomic because it fits one sector.
//! - The stored feature level is raised before any data of that level is written. An older build
//!   therefore refuses the directory and leaves it unchanged, instead of skipping unknown data.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf as _, BufMut as _};
use floe_env::{OpenMode, Vfs};
use floe_model::{ClusterId, Incarnation, Level, NodeId, NodeUuid};
use parking_lot::Mutex;

use crate::io_failure::IoFailure;
use crate::segment::state_file::read_whole;
use crate::wal::end_mark;
use crate::wal::position::JournalPosition;
use crate::{Damage, NodeIdentity, OpenError};

/// The data directory format version, which is the newest feature level that this build reads.
pub const DIRECTORY_VERSION: u16 = Level::NEWEST.0 as u16;
/// The file's name in the data directory.
pub(crate) const NODE_META: &str = "node.meta";

const CLUSTER_NAME: &str = "cluster.name";
/// The file of a new directory that has found its node id in use. It has the id of the other disk.
const ID_TAKEN: &str = "id.taken";

const MAGIC: u32 = u32::from_le_bytes(*b"FNOD");
const META_BYTES: usize = 64;

/// What the file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeMeta {
    pub(crate) identity: NodeIdentity,
    /// The sequence number of the newest journal segment known to contain data, or 0 if no segment has been written
    /// yet. Crash recovery uses this number to detect a lost segment, which may have held votes and acknowledged
    /// entries.
    pub(crate) journal_seq: u32,
    /// What that segment contains at least. Earlier releases ignore this and reset it.
    pub(crate) journal_extent: JournalExtent,
    /// The highest feature level whose data the directory may contain.
    pub(crate) level: Level,
}

/// Lower bounds for a journal segment. Without them, a lost end would look like a write that never finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JournalExtent {
    /// The position up to which the bundles were durable.
    pub(crate) used_bytes: u32,
    /// Whether the file had its full length from the start.
    pub(crate) is_preallocated: bool,
}

impl NodeMeta {
    /// Adds the knowledge that the journal has reached `position`.
    pub(crate) fn reaching(mut self, position: JournalPosition) -> Self {
        let is_noted = position.seg_seq == u64::from(self.journal_seq);
        let extent = JournalExtent {
            used_bytes: u32::try_from(position.offset_bytes).unwrap_or_default(),
            is_preallocated: is_noted && self.journal_extent.is_preallocated,
        };

        if extent.used_bytes > 0 {
            self.note_segment(position.seg_seq, extent);
        }
        self
    }

    /// Notes that a segment holds something, unless more is known already.
    pub(crate) fn note_segment(&mut self, seg_seq: u64, extent: JournalExtent) {
        let seg_seq = u32::try_from(seg_seq).unwrap_or(u32::MAX);
        let known = (self.journal_seq, self.journal_extent);
        (self.journal_seq, self.journal_extent) = known.max((seg_seq, extent));
    }
}

/// The `node.meta` file of a running store, with a cached copy of its contents.
pub(crate) struct MetaFile {
    /// The cached contents. The lock is never held during I/O.
    now: Mutex<NodeMeta>,
    /// Held while the file is written.
    turn: Mutex<()>,
}

impl MetaFile {
    pub(crate) fn new(meta: NodeMeta) -> Self {
        Self {
            now: Mutex::new(meta),
            turn: Mutex::new(()),
        }
    }

    pub(crate) fn now(&self) -> NodeMeta {
        *self.now.lock()
    }

    /// Durably updates the file and then the cached copy. Blocks on I/O.
    pub(crate) fn change(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        change: impl FnOnce(&mut NodeMeta),
    ) -> Result<(), IoFailure> {
        let _turn = self.turn.lock();
        let mut meta = self.now();
        change(&mut meta);
        write(vfs, dir, &meta)?;
        *self.now.lock() = meta;
        Ok(())
    }
}

pub(crate) fn encode(meta: &NodeMeta) -> [u8; META_BYTES] {
    let identity = &meta.identity;
    let mut bytes = [0; META_BYTES];
    let mut out = &mut bytes[..];
    out.put_u32_le(MAGIC);
    out.put_u16_le(u16::try_from(meta.level.0).unwrap_or(u16::MAX));
    out.put_u8(u8::from(identity.cluster_id.is_some()));
    out.put_u8(u8::from(meta.journal_extent.is_preallocated));
    out.put_u32_le(identity.node_id.0);
    out.put_u32_le(meta.journal_seq);
    out.put_slice(&identity.node_uuid.0);
    out.put_slice(&identity.cluster_id.unwrap_or_default().0);
    out.put_u64_le(identity.incarnation.0);
    out.put_u32_le(meta.journal_extent.used_bytes);
    let crc = crc32c::crc32c(&bytes[..META_BYTES - 4]);
    bytes[META_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Decodes the file. Returns `Ok(None)` if it is corrupt, or `Err` with its version if this build
/// does not support that version.
pub(crate) fn decode(bytes: &[u8]) -> Result<Option<NodeMeta>, u16> {
    if bytes.len() != META_BYTES {
        return Ok(None);
    }
    let crc = crc32c::crc32c(&bytes[..META_BYTES - 4]);
    let mut fields = bytes;
    let magic = fields.get_u32_le();
    let version = fields.get_u16_le();
    let has_cluster = fields.get_u8() == 1;
    let is_preallocated = fields.get_u8() == 1;
    let node_id = NodeId(fields.get_u32_le());
    let journal_seq = fields.get_u32_le();
    let (mut node_uuid, mut cluster_id) = ([0; 16], [0; 16]);
    fields.copy_to_slice(&mut node_uuid);
    fields.copy_to_slice(&mut cluster_id);
    let incarnation = Incarnation(fields.get_u64_le());
    let used_bytes = fields.get_u32_le();
    if magic != MAGIC || fields.get_u32_le() != crc {
        return Ok(None);
    }
    if !(1..=DIRECTORY_VERSION).contains(&version) {
        return Err(version);
    }
    let identity = NodeIdentity {
        cluster_id: has_cluster.then_some(ClusterId(cluster_id)),
        node_id,
        node_uuid: NodeUuid(node_uuid),
        incarnation,
    };
    Ok(Some(NodeMeta {
        identity,
        journal_seq,
        journal_extent: JournalExtent {
            used_bytes,
            is_preallocated,
        },
        level: Level(version.into()),
    }))
}

/// Reads the identity of a data directory without opening the store. Returns `None` if the
/// directory is not initialized. Blocks on I/O.
///
/// # Errors
/// Fails if `node.meta` is unreadable, damaged or has a newer format.
pub fn stored_identity(vfs: &dyn Vfs, dir: &Path) -> Result<Option<NodeIdentity>, OpenError> {
    Ok(read(vfs, dir)?.map(|meta| meta.identity))
}

/// Reads the name of the cluster that a data directory belongs to. Returns `None` if the node has
/// not joined a cluster. Blocks on I/O.
///
/// # Errors
/// Returns the I/O error if the file cannot be read.
pub fn stored_cluster_name(vfs: &dyn Vfs, dir: &Path) -> io::Result<Option<String>> {
    match read_whole(vfs, &dir.join(CLUSTER_NAME)) {
        Ok(name) => Ok(Some(String::from_utf8_lossy(&name).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The disk that was running under this directory's node id, if one was.
pub(crate) fn read_id_holder(vfs: &dyn Vfs, dir: &Path) -> Option<NodeUuid> {
    let bytes = read_whole(vfs, &dir.join(ID_TAKEN)).ok()?;
    Some(NodeUuid(bytes[..].try_into().unwrap_or_default()))
}

pub(crate) fn write_id_holder(vfs: &dyn Vfs, dir: &Path, disk: NodeUuid) -> Result<(), IoFailure> {
    replace_file(vfs, dir, ID_TAKEN, &disk.0)
}

/// Notes the name durably.
pub(crate) fn write_cluster_name(vfs: &dyn Vfs, dir: &Path, name: &str) -> Result<(), IoFailure> {
    replace_file(vfs, dir, CLUSTER_NAME, name.as_bytes())
}

/// Reads the `node.meta` file in `dir`, with the journal position from [`end_mark`] if that is newer. Returns
/// `None` if the file does not exist.
pub(crate) fn read(vfs: &dyn Vfs, dir: &Path) -> Result<Option<NodeMeta>, OpenError> {
    let path = dir.join(NODE_META);
    let file = match vfs.open(&path, OpenMode::READ) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io(path, error)),
    };
    let mut bytes = vec![0; META_BYTES + 1];
    let read = file.read_at(&mut bytes, 0);
    bytes.truncate(read.map_err(|error| OpenError::io(&path, error))?);
    match decode(&bytes) {
        Ok(Some(mut meta)) => {
            end_mark::merge_into(&mut meta, vfs, dir);
            Ok(Some(meta))
        }
        Ok(None) => Err(OpenError::Damaged {
            path,
            damage: Damage::Checksum { position: 0 },
        }),
        Err(found) => Err(OpenError::NewerFormat {
            path,
            found,
            supported: DIRECTORY_VERSION,
        }),
    }
}

/// Durably replaces the `node.meta` file. Every start does that, so it must not need free space or a free inode.
pub(crate) fn write(vfs: &dyn Vfs, dir: &Path, meta: &NodeMeta) -> Result<(), IoFailure> {
    let bytes = encode(meta);
    match replace_file(vfs, dir, NODE_META, &bytes) {
        Err(IoFailure::Space) => {}
        replaced => return replaced,
    }

    let path = dir.join(NODE_META);
    let write = |error| IoFailure::write(&path, error);
    let file = match vfs.open(&path, OpenMode::WRITE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(IoFailure::Space),
        opened => opened.map_err(write)?,
    };
    file.write_at(&bytes, 0).map_err(write)?;
    file.sync_data()
        .map_err(|error| IoFailure::sync(&path, error))
}

pub(crate) fn temporary(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.new"))
}

/// Atomically and durably replaces the file `name` in `dir` with `bytes`.
pub(crate) fn replace_file(
    vfs: &dyn Vfs,
    dir: &Path,
    name: &str,
    bytes: &[u8],
) -> Result<(), IoFailure> {
    let temporary = temporary(dir, name);
    let write = |error| IoFailure::write(&temporary, error);
    let file = vfs.open(&temporary, OpenMode::CREATE).map_err(write)?;
    // Write before truncating, so that a preallocated file keeps its blocks.
    file.write_at(bytes, 0).map_err(write)?;
    file.set_len(bytes.len() as u64).map_err(write)?;
    file.sync_data()
        .map_err(|error| IoFailure::sync(&temporary, error))?;
    vfs.rename(&temporary, &dir.join(name)).map_err(write)?;
    vfs.sync_dir(dir)
        .map_err(|error| IoFailure::sync(dir, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    const META: NodeMeta = NodeMeta {
        identity: NodeIdentity {
            cluster_id: Some(ClusterId([2; 16])),
            node_id: NodeId(3),
            node_uuid: NodeUuid([1; 16]),
            incarnation: Incarnation(9),
        },
        journal_seq: 0,
        journal_extent: JournalExtent {
            used_bytes: 0,
            is_preallocated: false,
        },
        level: Level::FIRST,
    };

    #[test]
    fn golden_bytes() {
        let bytes = encode(&META);
        let expected = "464e4f44010001000300000000000000010101010101010101010101010101010\
                        2020202020202020202020202020202090000000000000000000000";
        assert_eq!(floe_model::to_hex(&bytes[..60]), expected);
        assert_eq!(decode(&bytes), Ok(Some(META)));
    }

    #[test]
    fn golden_bytes_of_a_directory_with_a_journal() {
        let used = NodeMeta {
            journal_seq: 7,
            journal_extent: JournalExtent {
                used_bytes: 0x3000,
                is_preallocated: true,
            },
            ..META
        };
        let bytes = encode(&used);
        let expected = "464e4f44010001010300000007000000";
        assert_eq!(bytes[56..60], [0, 0x30, 0, 0]);
        assert_eq!(floe_model::to_hex(&bytes[..16]), expected);
        assert_eq!(decode(&bytes), Ok(Some(used)));
    }

    #[test]
    fn damage_and_later_versions_are_told_apart() {
        let mut bytes = encode(&META);
        bytes[20] ^= 1;
        assert_eq!(decode(&bytes), Ok(None));
        let later = NodeMeta {
            level: Level(Level::NEWEST.0 + 1),
            ..META
        };
        assert_eq!(decode(&encode(&later)), Err(DIRECTORY_VERSION + 1));
    }

    /// The first release refuses any value other than 1 in this field.
    #[test]
    fn a_directory_of_a_higher_level_says_so_where_the_first_release_looks() {
        let sealed = NodeMeta {
            level: Level::REASSIGNMENT,
            ..META
        };
        let bytes = encode(&sealed);
        assert_eq!(bytes[4..6], [2, 0]);
        assert_eq!(decode(&bytes), Ok(Some(sealed)));
    }
}
