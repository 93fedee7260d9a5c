//! `node.meta`: whose data directory this is.
//!
//! Little-endian, 64 bytes: magic "FNOD" u32 | level u16 | has_cluster u8 | reserved u8 |
//! node_id u32 | journal_seq u32 | node_uuid 16 | cluster_id 16 | incarnation u64 | reserved u32 |
//! crc32c u32 of bytes 0..60. Replaced whole: temporary file, sync, rename, directory sync.
//!
//! The level says what may be in the directory. It is raised before anything of that level is written,
//! so that a build that would skip it refuses the directory and leaves it as it is.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf as _, BufMut as _};
use floe_env::{OpenMode, Vfs};
use floe_model::{ClusterId, Incarnation, Level, NodeId, NodeUuid};
use parking_lot::Mutex;

use crate::io_failure::IoFailure;
use crate::segment::state_file::read_whole;
use crate::{Damage, NodeIdentity, OpenError};

/// Version of the data directory as a whole: the newest level that this build reads.
pub const DIRECTORY_VERSION: u16 = Level::NEWEST.0 as u16;
/// The file's name in the data directory.
pub(crate) const NODE_META: &str = "node.meta";

const CLUSTER_NAME: &str = "cluster.name";

const MAGIC: u32 = u32::from_le_bytes(*b"FNOD");
const META_BYTES: usize = 64;

/// What the file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeMeta {
    pub(crate) identity: NodeIdentity,
    /// The newest journal segment that is known to hold something; 0 before the first. One that is
    /// neither there nor freed by a checkpoint is lost, and with it votes and promises.
    pub(crate) journal_seq: u32,
    /// The highest level of what may be in the directory.
    pub(crate) level: Level,
}

impl NodeMeta {
    /// Notes that a segment holds something.
    pub(crate) fn note_segment(&mut self, seg_seq: u64) {
        let seg_seq = u32::try_from(seg_seq).unwrap_or(u32::MAX);
        self.journal_seq = self.journal_seq.max(seg_seq);
    }
}

/// The file of a store that runs.
pub(crate) struct MetaFile {
    /// Held for one look or change.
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

    /// Changes the file durably, then what is known of it. Blocks.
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
    out.put_u8(0);
    out.put_u32_le(identity.node_id.0);
    out.put_u32_le(meta.journal_seq);
    out.put_slice(&identity.node_uuid.0);
    out.put_slice(&identity.cluster_id.unwrap_or_default().0);
    out.put_u64_le(identity.incarnation.0);
    out.put_u32_le(0);
    let crc = crc32c::crc32c(&bytes[..META_BYTES - 4]);
    bytes[META_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// What the bytes say; `Err` with the version when it is a later one.
pub(crate) fn decode(bytes: &[u8]) -> Result<Option<NodeMeta>, u16> {
    if bytes.len() != META_BYTES {
        return Ok(None);
    }
    let crc = crc32c::crc32c(&bytes[..META_BYTES - 4]);
    let mut fields = bytes;
    let magic = fields.get_u32_le();
    let version = fields.get_u16_le();
    let has_cluster = fields.get_u8() == 1;
    fields.advance(1);
    let node_id = NodeId(fields.get_u32_le());
    let journal_seq = fields.get_u32_le();
    let (mut node_uuid, mut cluster_id) = ([0; 16], [0; 16]);
    fields.copy_to_slice(&mut node_uuid);
    fields.copy_to_slice(&mut cluster_id);
    let incarnation = Incarnation(fields.get_u64_le());
    fields.advance(4);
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
        level: Level(version.into()),
    }))
}

/// Whose data directory this is, without opening it; `None` for one that is nobody's yet. Blocks.
///
/// # Errors
/// The directory cannot be read, is damaged or of a later version.
pub fn stored_identity(vfs: &dyn Vfs, dir: &Path) -> Result<Option<NodeIdentity>, OpenError> {
    Ok(read(vfs, dir)?.map(|meta| meta.identity))
}

/// The name that the cluster of this data directory was founded with; `None` before it belongs to
/// one. Blocks.
///
/// # Errors
/// As the operating system says.
pub fn stored_cluster_name(vfs: &dyn Vfs, dir: &Path) -> io::Result<Option<String>> {
    match read_whole(vfs, &dir.join(CLUSTER_NAME)) {
        Ok(name) => Ok(Some(String::from_utf8_lossy(&name).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Notes the name durably.
pub(crate) fn write_cluster_name(vfs: &dyn Vfs, dir: &Path, name: &str) -> Result<(), IoFailure> {
    replace_file(vfs, dir, CLUSTER_NAME, name.as_bytes())
}

/// Reads the file; `None` when there is none.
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
        Ok(Some(meta)) => Ok(Some(meta)),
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

/// Replaces the file durably, and leaves a spare one behind whose block the next write takes: a
/// node must be able to start on a full disk, or nothing would ever be removed from it.
pub(crate) fn write(vfs: &dyn Vfs, dir: &Path, meta: &NodeMeta) -> Result<(), IoFailure> {
    let bytes = encode(meta);
    replace_file(vfs, dir, NODE_META, &bytes)?;
    let spare = vfs.open(&temporary(dir, NODE_META), OpenMode::CREATE);
    // Without one the next write finds out whether there is room.
    drop(spare.and_then(|spare| spare.write_at(&bytes, 0)));
    Ok(())
}

fn temporary(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.new"))
}

/// Makes `name` in `dir` hold `bytes`, whole or not at all, and durable on return.
pub(crate) fn replace_file(
    vfs: &dyn Vfs,
    dir: &Path,
    name: &str,
    bytes: &[u8],
) -> Result<(), IoFailure> {
    let temporary = temporary(dir, name);
    let write = |error| IoFailure::write(&temporary, error);
    let file = vfs.open(&temporary, OpenMode::CREATE).map_err(write)?;
    // In this order a spare file keeps its blocks.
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
            ..META
        };
        let bytes = encode(&used);
        let expected = "464e4f44010001000300000007000000";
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

    /// The first release refuses every other version than 1 there.
    #[test]
    fn a_directory_of_a_higher_level_says_so_where_the_first_release_looks() {
        let sealed = NodeMeta {
            level: Level::OPERATIONS,
            ..META
        };
        let bytes = encode(&sealed);
        assert_eq!(bytes[4..6], [2, 0]);
        assert_eq!(decode(&bytes), Ok(Some(sealed)));
    }
}
