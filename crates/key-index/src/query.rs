//! Queries of a key index: lookups of given keys, and scans of a prefix in key order.
//!
//! Both can be limited to the keys whose newest record is at or after an offset. They then skip older files.
//!
//! Invariant: a query sees the map and the files of one moment, and reports the end of the index at that moment.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use floe_env::Vfs;
use floe_model::Offset;

use crate::cursor::{FileCursor, MergedCursor};
use crate::file::KeyFile;
use crate::filter::KeyHash;
use crate::map_key::MapKey;
use crate::{IndexError, KeyIndex, Position};

/// A page of a scan ends after it has examined this many entries of the map or of the files.
const EXAMINED_MAX: usize = 32 << 10;
/// A page of a scan ends when the keys from the map or from the files reach this size.
const KEY_BYTES_MAX: usize = 1 << 20;
/// A lookup consults at most this many Bloom filters on the caller's thread.
const INLINE_FILTER_PROBES_MAX: usize = 256;
/// A scan on the caller's thread examines at most this many keys.
const INLINE_SCAN_KEYS_MAX: usize = 256;

/// A lookup that has consulted the key map, and may still have to read files.
pub struct Lookup<K> {
    /// The end of the index when the lookup began.
    pub end: Offset,
    from: Offset,
    found: Vec<(K, Position)>,
    unresolved: Vec<K>,
    files: Vec<Arc<KeyFile>>,
    vfs: Arc<dyn Vfs>,
}

impl<K: AsRef<[u8]>> Lookup<K> {
    /// Whether [`finish`](Self::finish) may block on file I/O.
    #[must_use]
    pub fn needs_files(&self) -> bool {
        !self.unresolved.is_empty()
    }

    /// Returns the keys that were found with their positions, in key order.
    ///
    /// # Errors
    /// A file cannot be read. That also happens if a merge has just replaced it.
    pub fn finish(mut self) -> Result<Vec<(K, Position)>, IndexError> {
        for key in std::mem::take(&mut self.unresolved) {
            if let Some(position) = self.find_in_files(key.as_ref())? {
                self.found.push((key, position));
            }
        }

        self.found
            .retain(|(_, position)| position.offset >= self.from);
        self.found
            .sort_by(|(left, _), (right, _)| left.as_ref().cmp(right.as_ref()));
        Ok(self.found)
    }

    /// Drops the keys that no file can contain, unless that takes long. Most absent keys then need no I/O.
    fn apply_filters(&mut self) {
        if self.unresolved.len() * self.files.len() > INLINE_FILTER_PROBES_MAX {
            return;
        }

        self.unresolved.retain(|key| {
            let key = key.as_ref();
            let hash = KeyHash::of(key);
            self.files
                .iter()
                .rev()
                .any(|file| file.may_contain(key, hash))
        });
    }

    /// The position of `key` in the newest file that has it.
    fn find_in_files(&self, key: &[u8]) -> Result<Option<Position>, IndexError> {
        let hash = KeyHash::of(key);
        let files = self.files.iter().rev();

        for file in files.filter(|file| file.may_contain(key, hash)) {
            let cursor = FileCursor::seek(&*self.vfs, file, key)?;
            if let Some((found, position)) = cursor.entry()
                && found == key
            {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }
}

/// A request for one page of the keys with a prefix.
#[derive(Clone, Copy, Debug)]
pub struct Scan<'a> {
    /// An empty prefix selects all keys.
    pub prefix: &'a [u8],
    /// Only greater keys are returned.
    pub after: Option<&'a [u8]>,
    /// Only keys whose newest record is at or after this offset are returned.
    pub from: Offset,
    /// Whether deleted keys are returned.
    pub includes_tombstones: bool,
    /// The maximum number of entries. It must not be 0.
    pub entries_max: usize,
}

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// The keys with their positions, in key order. It can be empty although more pages follow.
    pub entries: Vec<(Vec<u8>, Position)>,
    /// The value of [`Scan::after`] for the next page, or `None` if this is the last page.
    pub resume_after: Option<Vec<u8>>,
    /// The end of the index when the scan began.
    pub end: Offset,
}

/// The entries that a scan has collected from one source, which is either the map or the files.
#[derive(Default)]
struct Collected {
    entries: BTreeMap<Vec<u8>, Position>,
    examined: usize,
    key_bytes: usize,
    /// The last key that was examined, if the source may have more.
    stopped_at: Option<Vec<u8>>,
}

impl Collected {
    /// Examines the next entry of the source, and returns whether to continue.
    fn examine(&mut self, scan: &Scan<'_>, key: &[u8], position: Position) -> bool {
        if !key.starts_with(scan.prefix) {
            return false;
        }
        if scan.after == Some(key) {
            return true;
        }

        self.examined += 1;
        if position.offset >= scan.from && (scan.includes_tombstones || !position.is_tombstone) {
            self.key_bytes += key.len();
            self.entries.insert(key.to_vec(), position);
        }

        let is_full = self.entries.len() >= scan.entries_max
            || self.examined >= EXAMINED_MAX
            || self.key_bytes >= KEY_BYTES_MAX;
        if is_full {
            self.stopped_at = Some(key.to_vec());
        }
        !is_full
    }
}

impl KeyIndex {
    /// Begins to look up `keys`, which must be distinct. A key is found if its newest record is at or after `from`.
    /// Does no I/O.
    pub fn lookup<K: AsRef<[u8]> + Clone>(&self, keys: &[K], from: Offset) -> Lookup<K> {
        let state = self.state.lock();
        let mut lookup = Lookup {
            end: state.mapped.end,
            from,
            found: Vec::new(),
            unresolved: Vec::new(),
            files: state.files_from(from),
            vfs: Arc::clone(&self.dir.vfs),
        };
        if from >= lookup.end {
            return lookup;
        }

        for key in keys {
            // Short keys compare faster as map keys than as bytes.
            match state.map.get(&MapKey::from(key.as_ref())) {
                Some(position) if position.offset < from => {}
                Some(position) => lookup.found.push((key.clone(), *position)),
                None if lookup.files.is_empty() => {}
                None => lookup.unresolved.push(key.clone()),
            }
        }
        drop(state);

        lookup.apply_filters();
        lookup
    }

    /// Returns all keys with `prefix` whose newest record is at or after `from`, including deleted ones. Does no I/O,
    /// and returns `None` unless the key map alone has the answer and has few keys with that prefix.
    #[must_use]
    pub fn scan_map(&self, prefix: &[u8], from: Offset) -> Option<ScanPage> {
        let state = self.state.lock();
        if from < state.mapped.start {
            return None;
        }

        let bounds = (Bound::Included(prefix), Bound::Unbounded);
        let following = state.map.range::<[u8], _>(bounds);
        let prefixed = following.take_while(|(key, _)| key.starts_with(prefix));
        let has_too_many = prefixed.clone().nth(INLINE_SCAN_KEYS_MAX).is_some();
        if has_too_many {
            return None;
        }

        let changed = prefixed.filter(|(_, position)| position.offset >= from);
        Some(ScanPage {
            entries: changed.map(|(key, at)| (key.to_vec(), *at)).collect(),
            resume_after: None,
            end: state.mapped.end,
        })
    }

    /// Returns one page of a scan. Blocks on file I/O.
    ///
    /// # Errors
    /// A file cannot be read. That also happens if a merge has just replaced it.
    pub fn scan(&self, scan: &Scan<'_>) -> Result<ScanPage, IndexError> {
        let start = scan.after.unwrap_or_default().max(scan.prefix);

        // Tombstones in the map are needed in any case, because they hide entries in the files.
        let with_tombstones = Scan {
            includes_tombstones: true,
            ..*scan
        };
        let mut from_map = Collected::default();
        let state = self.state.lock();
        let bounds = (Bound::Included(start), Bound::Unbounded);
        for (key, position) in state.map.range::<[u8], _>(bounds) {
            if !from_map.examine(&with_tombstones, key, *position) {
                break;
            }
        }
        let files = state.files_from(scan.from);
        let end = state.mapped.end;
        drop(state);

        let mut from_files = Collected::default();
        let mut cursor = MergedCursor::seek(&*self.dir.vfs, &files, start)?;
        while let Some((key, position)) = cursor.next_entry()? {
            let is_beyond_map = from_map
                .stopped_at
                .as_deref()
                .is_some_and(|last| key > last);
            if is_beyond_map || !from_files.examine(scan, key, position) {
                break;
            }
        }

        // The page is complete only up to the key at which the first of the two sources stopped.
        let mut resume_after = from_files.stopped_at.or(from_map.stopped_at);

        // The map is newer, so its entries replace those of the files.
        let mut merged = from_files.entries;
        merged.append(&mut from_map.entries);

        let is_on_page = |(key, position): &(Vec<u8>, Position)| {
            resume_after.as_ref().is_none_or(|last| key <= last)
                && (scan.includes_tombstones || !position.is_tombstone)
        };
        let mut entries: Vec<_> = merged.into_iter().filter(is_on_page).collect();
        if entries.len() > scan.entries_max {
            entries.truncate(scan.entries_max);
            resume_after = entries.last().map(|(key, _)| key.clone());
        }

        Ok(ScanPage {
            entries,
            resume_after,
            end,
        })
    }
}
