//! [`KeyIndex`]: the key map and the list of key files, and the operations that change them.
//!
//! Invariants:
//! - One caller at a time runs `append`, `flush`, `drop_expired` and `discard_damaged`. Queries and one merge may
//!   run at the same time as these.
//! - The lock is never held during file I/O.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use floe_env::Vfs;
use floe_model::Offset;
use parking_lot::Mutex;

use crate::directory::Directory;
use crate::file::KeyFile;
use crate::map_key::MapKey;
use crate::writer::FileWriter;
use crate::{IndexError, Position, SummaryMemory};

/// The approximate memory of an entry in the key map, in addition to the bytes of its key.
const MAP_ENTRY_BYTES: usize = 64;
/// An append releases the lock after this many records, because queries wait for it on the async threads.
const APPEND_STEP_RECORDS: usize = 256;

/// The key index of one partition replica.
pub struct KeyIndex {
    pub(crate) dir: Directory,
    pub(crate) state: Mutex<State>,
}

pub(crate) struct State {
    /// Oldest first.
    pub(crate) files: Vec<Arc<KeyFile>>,
    /// Shared only during a flush.
    pub(crate) map: Arc<BTreeMap<MapKey, Position>>,
    /// The offsets that the map covers.
    pub(crate) mapped: Range<Offset>,
    map_bytes: usize,
}

impl State {
    /// Starts an empty map at `offset`. Returns the previous map, so that it can be freed outside the lock.
    fn restart_map(&mut self, offset: Offset) -> Arc<BTreeMap<MapKey, Position>> {
        self.mapped = offset..offset;
        self.map_bytes = 0;
        std::mem::take(&mut self.map)
    }

    /// The files that can contain records at or after `from`.
    pub(crate) fn files_from(&self, from: Offset) -> Vec<Arc<KeyFile>> {
        let older = self.files.partition_point(|file| file.offsets.end <= from);
        self.files[older..].to_vec()
    }
}

/// The resources that an index uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The approximate memory of the key map.
    pub map_bytes: usize,
    /// The approximate memory of the key files' filters and block lists.
    pub summary_bytes: usize,
    /// The memory that all filters and block lists would take if there were no limit.
    pub summary_wanted_bytes: usize,
    /// The size of the key files.
    pub disk_bytes: u64,
    /// The number of key files.
    pub files: usize,
}

impl KeyIndex {
    /// Opens the index in `dir` for a log that has the offsets `log`. The caller continues to append records at
    /// [`end`](Self::end). Blocks on file I/O.
    ///
    /// # Errors
    /// The directory cannot be read. Missing and damaged files are not errors.
    pub fn open(
        vfs: Arc<dyn Vfs>,
        dir: PathBuf,
        log: &Range<Offset>,
        memory: SummaryMemory,
    ) -> Result<Self, IndexError> {
        let dir = Directory {
            vfs,
            path: dir,
            memory,
        };
        let files = dir.load(log)?;
        let end = files.last().map_or(log.start, |file| file.offsets.end);
        let state = Mutex::new(State {
            files,
            map: Arc::default(),
            mapped: end..end,
            map_bytes: 0,
        });
        Ok(Self { dir, state })
    }

    /// The first offset that is not indexed yet.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.state.lock().mapped.end
    }

    /// The approximate memory of the key map.
    #[must_use]
    pub fn map_bytes(&self) -> usize {
        self.state.lock().map_bytes
    }

    /// The memory and the disk space in use.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let state = self.state.lock();
        Usage {
            map_bytes: state.map_bytes,
            summary_bytes: state.files.iter().map(|file| file.memory_bytes()).sum(),
            summary_wanted_bytes: state.files.iter().map(|file| file.wanted_bytes).sum(),
            disk_bytes: state.files.iter().map(|file| file.size_bytes).sum(),
            files: state.files.len(),
        }
    }

    /// Adds the records between the current end and `end`, which must be in offset order. Offsets may have gaps.
    pub fn append<'a>(&self, records: impl IntoIterator<Item = (&'a [u8], Position)>, end: Offset) {
        let mut records = records.into_iter().peekable();
        loop {
            let state = &mut *self.state.lock();
            let map = Arc::make_mut(&mut state.map);
            for (key, position) in records.by_ref().take(APPEND_STEP_RECORDS) {
                if map.insert(key.into(), position).is_none() {
                    state.map_bytes += key.len() + MAP_ENTRY_BYTES;
                }
            }
            let next = records.peek().map(|(_, position)| position.offset);
            state.mapped.end = next.unwrap_or(end);
            if next.is_none() {
                return;
            }
        }
    }

    /// Writes the key map to a new key file and empties it. Blocks on file I/O.
    ///
    /// # Errors
    /// The file cannot be written. The index is then unchanged.
    pub fn flush(&self) -> Result<(), IndexError> {
        let (map, offsets) = {
            let state = self.state.lock();
            (Arc::clone(&state.map), state.mapped.clone())
        };
        if offsets.is_empty() {
            return Ok(());
        }
        let mut writer = FileWriter::create(&self.dir, offsets.clone())?;
        for (key, position) in map.iter() {
            writer.push(key, *position)?;
        }
        let file = Arc::new(writer.finish()?);
        let mut state = self.state.lock();
        state.files.push(file);
        // `map` still refers to the entries, so they are freed after the lock is released.
        state.restart_map(offsets.end);
        Ok(())
    }

    /// Whether a key file lies entirely below `log_start`.
    #[must_use]
    pub fn has_expired(&self, log_start: Offset) -> bool {
        let state = self.state.lock();
        let oldest = state.files.first();
        oldest.is_some_and(|file| file.offsets.end <= log_start)
    }

    /// Removes the key files that lie entirely below `log_start`. Blocks on file I/O.
    pub fn drop_expired(&self, log_start: Offset) {
        let expired: Vec<_> = {
            let files = &mut self.state.lock().files;
            let count = files.partition_point(|file| file.offsets.end <= log_start);
            files.drain(..count).collect()
        };
        self.dir.remove(&expired);
    }

    /// Whether a read has found one of the key files damaged.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.state.lock().files.iter().any(|file| file.is_damaged())
    }

    /// Removes the oldest damaged file and everything newer, which moves [`end`](Self::end) back to the start of
    /// that file. Blocks on file I/O.
    pub fn discard_damaged(&self) {
        let mut state = self.state.lock();
        let Some(first) = state.files.iter().position(|file| file.is_damaged()) else {
            return;
        };
        let discarded = state.files.split_off(first);
        let _map = state.restart_map(discarded[0].offsets.start);
        drop(state);
        self.dir.remove(&discarded);
    }
}
