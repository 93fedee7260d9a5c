//! Reads from a machine's checkpoint image which entries in its segments still belong to the end of a log.
//!
//! The journal has no copy of an entry that was written through. Until a checkpoint covers such an entry, damage to it
//! has the same effect as damage to the journal.

use std::path::Path;

use bytes::Buf as _;
use floe_env::{OpenMode, Vfs as _};
use floe_journal::LogKind;
use floe_model::{LogIndex, RaftGroupId};

use super::{DATA_DIR, Server};

const NO_ENTRY: LogIndex = LogIndex(u64::MAX);
const POSITION_BYTES: usize = 33;
const HAS_VOTE: u8 = 1;
/// The optional parts at the end of a group: the flag, the bytes before the part's list, and the size of an item.
const LAST_PARTS: [(u8, usize, usize); 3] = [(2, 24, 16), (16, 0, 32), (4, POSITION_BYTES, 1)];

impl Server {
    /// The first entry of a log that no durable checkpoint covers and that may have been written through.
    pub fn first_vital_entry(&self, group: RaftGroupId) -> LogIndex {
        if !self.limits.writes_through {
            return NO_ENTRY;
        }
        let durable = self.vfs.snapshot();
        let read = |name: &str| {
            let path = Path::new(DATA_DIR).join(name);
            let file = durable.open(&path, OpenMode::READ).ok()?;
            let len_bytes = usize::try_from(file.len_bytes().ok()?).ok()?;
            read_image(&file.read_vec(len_bytes, 0).ok()?, group)
        };
        let newest = read("ckpt.0").max(read("ckpt.1"));
        newest.map_or(LogIndex(0), |(_, first)| first)
    }
}

/// The generation of an image, and the first vital entry of `group` according to it.
fn read_image(mut image: &[u8], group: RaftGroupId) -> Option<(u64, LogIndex)> {
    let header = image.split_off(..40)?;
    let generation = (&header[8..]).get_u64_le();
    for _ in 0..(&header[24..]).get_u32_le() {
        let mut head = image.split_off(..12)?;
        let (id, kind, flags) = (head.get_u64_le(), head.get_u8(), head.get_u8());
        image = after_list(image, 1)?;
        if flags & HAS_VOTE != 0 {
            image = after_list(image, 1)?;
        }
        // The synced position lies between the log start and the applied index.
        let mut synced = &image.split_off(..2 * POSITION_BYTES + 8)?[POSITION_BYTES..];
        if id == group.0 {
            let (has_id, _term, index) =
                (synced.get_u8(), synced.get_u64_le(), synced.get_u64_le());
            let first = match LogKind::from_code(kind)? {
                LogKind::Data => LogIndex(index.checked_add(has_id.into())?),
                LogKind::State => NO_ENTRY,
            };
            return Some((generation, first));
        }
        for (flag, fixed_bytes, item_bytes) in LAST_PARTS {
            if flags & flag != 0 {
                image = after_list(image.get(fixed_bytes..)?, item_bytes)?;
            }
        }
    }
    Some((generation, LogIndex(0)))
}

/// What follows a count and that many items.
fn after_list(mut bytes: &[u8], item_bytes: usize) -> Option<&[u8]> {
    let count = bytes.try_get_u32_le().ok()? as usize;
    bytes.get(count * item_bytes..)
}
