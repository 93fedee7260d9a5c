//! The `starts` file, which lists the starts of the node that this disk remembers (ADR 63).
//!
//! A disk that was restored from a snapshot lacks the starts that followed the snapshot, so any peer that knows one of
//! them can prove the restore. The file also stores which replicas are outdated because of a restore.
//!
//! Layout, little-endian: magic "FRUN" u32 | version u16 | reserved u16 | node_uuid 16 | outdated_below u64 |
//! range_count u32 | kept_count u32 | {first u64, last u64}... | {replica_id u64}... | crc32c u32 of all preceding bytes.
//!
//! Invariants:
//! - The ranges cover every start that really happened on this disk. If the file may lack one, for example because an
//!   older release ran in between, a range is widened to cover it.
//! - The ranges are ascending and disjoint, and there are at most `RANGES_MAX`.
//! - A new incarnation lies above all ranges.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use floe_env::{OpenMode, Vfs};
use floe_model::{Incarnation, NodeUuid, ReplicaId};
use parking_lot::Mutex;

use crate::io_failure::IoFailure;
use crate::node_meta::{replace_file, temporary};
use crate::segment::state_file::read_whole;
use crate::shared::Node;
use crate::{Journal, OpenError, StoreError};

pub(crate) const STARTS: &str = "starts";
/// A second copy, without which one bad block would let an outdated replica vote.
const COPY: &str = "starts.copy";
const MAGIC: u32 = u32::from_le_bytes(*b"FRUN");
const VERSION: u16 = 1;

/// The maximum amount by which a restart increases the incarnation. The amount is random, so that two processes that
/// start from copies of one directory get different incarnations.
pub(crate) const INCARNATION_STEP_MAX: u64 = 1 << 32;
/// Beyond this many ranges, a start widens the newest range. A node that keeps restarting after a restore therefore
/// never loses the evidence, which lies in the older ranges.
const RANGES_MAX: usize = 1024;
/// The number of ranges that remain once the controller has accepted the newest start.
const RANGES_KEPT: usize = 256;
/// After a restore, all incarnations up to this far above the highest known one count as remembered, so that another
/// peer does not report the same restore again.
const FORGOTTEN_SPAN: u64 = INCARNATION_STEP_MAX << 12;
/// The extra space that is reserved for the next version of the file.
const SPARE_BYTES: usize = 1024;
/// The value of `outdated_below` while every replica is outdated.
const ALL: ReplicaId = ReplicaId(u64::MAX);

/// The starts that a disk remembers, and the consequences of its latest restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartHistory {
    ranges: Vec<(Incarnation, Incarnation)>,
    /// Replicas with a lower id may have forgotten votes or entries. It is 0 unless the disk was restored.
    outdated_below: ReplicaId,
    /// The exceptions: replicas that continue because their Raft group has no other replica.
    kept: BTreeSet<ReplicaId>,
}

impl StartHistory {
    /// The inclusive ranges of incarnations that may be starts of this disk.
    #[must_use]
    pub fn ranges(&self) -> &[(Incarnation, Incarnation)] {
        &self.ranges
    }

    /// Whether this incarnation may be a start of this disk.
    #[must_use]
    pub fn remembers(&self, start: Incarnation) -> bool {
        Self::covers(&self.ranges, start)
    }

    /// Like [`remembers`](Self::remembers), for the ranges of another node.
    #[must_use]
    pub fn covers(ranges: &[(Incarnation, Incarnation)], start: Incarnation) -> bool {
        let next = ranges.partition_point(|&(_, last)| last < start);
        ranges.get(next).is_some_and(|&(first, _)| first <= start)
    }

    /// The highest incarnation that counts as remembered.
    #[must_use]
    pub fn newest(&self) -> Incarnation {
        self.ranges.last().map_or(Incarnation(0), |&(_, last)| last)
    }

    /// Whether the directory was created by the current start, and so cannot have forgotten anything.
    #[must_use]
    pub fn is_first_start(&self) -> bool {
        matches!(self.ranges[..], [(_, Incarnation(0)), _])
    }

    /// Whether this replica must not run, because it may have forgotten votes or entries in a restore.
    #[must_use]
    pub fn is_outdated(&self, replica: ReplicaId) -> bool {
        replica < self.outdated_below && !self.kept.contains(&replica)
    }

    /// Whether the disk was restored, and no replica has been assigned to it since.
    #[must_use]
    pub fn is_all_outdated(&self) -> bool {
        self.outdated_below == ALL
    }

    /// The first replica id that was allocated after the latest restore, or `None` if the disk was never restored.
    #[must_use]
    pub fn outdated_below(&self) -> Option<ReplicaId> {
        Some(self.outdated_below).filter(|id| id.0 > 0)
    }

    /// Records a restore, which makes every replica outdated. `forgotten` is the start that proved it, if any.
    pub fn note_restore(&mut self, forgotten: Option<Incarnation>) {
        self.cover_forgotten(forgotten);
        self.outdate_below(ALL);
    }

    /// Limits the outdated replicas to those below `first_new`, an id that was allocated after the restore.
    pub fn outdate_below(&mut self, first_new: ReplicaId) {
        self.outdated_below = first_new;
        self.kept.clear();
    }

    /// Lets these outdated replicas run again.
    pub fn keep(&mut self, replicas: impl IntoIterator<Item = ReplicaId>) {
        self.kept.extend(replicas);
    }

    /// Whether [`trim`](Self::trim) would change anything.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.ranges.len() > RANGES_KEPT
    }

    /// Merges the oldest ranges. The controller must have accepted the current start.
    pub fn trim(&mut self) {
        let excess = self.ranges.len().saturating_sub(RANGES_KEPT);
        self.ranges.drain(..excess);

        if let Some((first, _)) = self.ranges.first_mut() {
            *first = Incarnation(0);
        }
    }

    fn cover_forgotten(&mut self, forgotten: Option<Incarnation>) {
        let highest = self.newest().max(forgotten.unwrap_or_default());
        self.cover_up_to(Incarnation(highest.0.saturating_add(FORGOTTEN_SPAN)));
    }

    fn cover_up_to(&mut self, start: Incarnation) {
        self.ranges = vec![(Incarnation(0), start.max(self.newest()))];
    }

    /// Adds a start, and returns its incarnation. `previous` is the incarnation in `node.meta`.
    pub(crate) fn begin(&mut self, previous: Incarnation, step: u64) -> Incarnation {
        if !self.remembers(previous) {
            self.cover_up_to(previous);
        }

        let start = Incarnation(self.newest().0.saturating_add(step));
        match self.ranges.get_mut(RANGES_MAX - 1) {
            Some((_, last)) => *last = start,
            None => self.ranges.push((start, start)),
        }
        start
    }

    fn encode(&self, disk: NodeUuid) -> Vec<u8> {
        let count = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
        let mut out = Vec::new();
        out.put_u32_le(MAGIC);
        out.put_u16_le(VERSION);
        out.put_u16_le(0);
        out.put_slice(&disk.0);
        out.put_u64_le(self.outdated_below.0);
        out.put_u32_le(count(self.ranges.len()));
        out.put_u32_le(count(self.kept.len()));

        for (first, last) in &self.ranges {
            out.put_u64_le(first.0);
            out.put_u64_le(last.0);
        }
        for replica in &self.kept {
            out.put_u64_le(replica.0);
        }

        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Returns `None` if the bytes are damaged or belong to another disk.
    fn decode(bytes: &[u8], disk: NodeUuid) -> Option<Self> {
        let (mut fields, crc) = bytes.split_last_chunk()?;
        let is_intact = u32::from_le_bytes(*crc) == crc32c::crc32c(fields)
            && fields.try_get_u32_le().ok()? == MAGIC
            && fields.try_get_u16_le().ok()? == VERSION;
        if !is_intact {
            return None;
        }

        // Two reserved bytes precede the id of the disk.
        fields = fields.get(2..)?.strip_prefix(&disk.0)?;
        let outdated_below = ReplicaId(fields.try_get_u64_le().ok()?);
        let range_count = fields.try_get_u32_le().ok()?;
        let kept_count = fields.try_get_u32_le().ok()?;

        let mut ranges = Vec::new();
        for _ in 0..range_count {
            let first = Incarnation(fields.try_get_u64_le().ok()?);
            let last = Incarnation(fields.try_get_u64_le().ok()?);
            ranges.push((first, last));
        }

        let mut kept = BTreeSet::new();
        for _ in 0..kept_count {
            kept.insert(ReplicaId(fields.try_get_u64_le().ok()?));
        }

        Some(Self {
            ranges,
            outdated_below,
            kept,
        })
    }

    /// Reads the file, or its copy if it is damaged. The history is empty if the file is missing or both are damaged.
    pub(crate) fn read(vfs: &dyn Vfs, dir: &Path, disk: NodeUuid) -> Result<Self, OpenError> {
        let path = dir.join(STARTS);
        let read_copy = || Self::decode(&read_whole(vfs, &dir.join(COPY)).ok()?, disk);
        let bytes = match read_whole(vfs, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return read_copy().ok_or_else(|| OpenError::io(path, error)),
        };

        let history = Self::decode(&bytes, disk).or_else(read_copy);
        if history.is_none() {
            tracing::warn!(path = %path.display(), "the list of starts is damaged; an earlier restore of this disk can no longer be detected");
        }
        Ok(history.unwrap_or_default())
    }

    /// Durably replaces the file, reserves space for its next version, and updates the copy.
    pub(crate) fn write(&self, vfs: &dyn Vfs, dir: &Path, disk: NodeUuid) -> Result<(), IoFailure> {
        let bytes = self.encode(disk);
        replace_file(vfs, dir, STARTS, &bytes)?;

        let spare = vfs.open(&temporary(dir, STARTS), OpenMode::CREATE);
        // Without the reserved space, the next write simply needs free space.
        drop(spare.and_then(|spare| spare.write_at(&vec![0; bytes.len() + SPARE_BYTES], 0)));

        // A node must start on a full disk. An earlier copy is like a file that an older release has not updated.
        drop(replace_file(vfs, dir, COPY, &bytes));
        Ok(())
    }
}

/// The `starts` file of a running store, with a cached copy of its contents.
pub(crate) struct StartsFile {
    /// The lock is never held during I/O.
    cached: Mutex<Arc<StartHistory>>,
    /// Held while the file is written.
    write_lock: Mutex<()>,
}

impl StartsFile {
    pub(crate) fn new(history: StartHistory) -> Self {
        Self {
            cached: Mutex::new(Arc::new(history)),
            write_lock: Mutex::new(()),
        }
    }

    /// Durably updates the file and then the cached copy. Blocks on I/O.
    pub(crate) fn change(
        &self,
        node: &Node,
        change: impl FnOnce(&mut StartHistory),
    ) -> Result<(), IoFailure> {
        let _writing = self.write_lock.lock();
        let mut history = StartHistory::clone(&self.cached.lock());
        change(&mut history);

        history.write(&*node.vfs, &node.config.dir, node.node_uuid)?;
        *self.cached.lock() = Arc::new(history);
        Ok(())
    }
}

impl Journal {
    /// The starts that this disk remembers, including the current one.
    #[must_use]
    pub fn starts(&self) -> Arc<StartHistory> {
        self.node().starts.cached.lock().clone()
    }

    /// Changes the history. The change becomes visible once it is durable.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub async fn change_starts(
        &self,
        change: impl FnOnce(&mut StartHistory) + Send + 'static,
    ) -> Result<(), StoreError> {
        let node = self.node().clone();
        let changed = self.node().spawn.blocking(move || {
            let written = node.starts.change(&node, change);
            written.map_err(|failure| node.fail(failure))
        });
        changed.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Lets all replicas on a restored disk run again, although they may have forgotten votes and entries. It also
    /// covers a restore that no peer has reported yet.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub async fn accept_restore(&self) -> Result<(), StoreError> {
        self.change_starts(|history| {
            history.cover_forgotten(None);
            history.outdate_below(ReplicaId(0));
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: NodeUuid = NodeUuid([1; 16]);

    /// Starts a node `count` times, and returns the incarnations.
    fn start(history: &mut StartHistory, count: usize, step: u64) -> Vec<Incarnation> {
        let begin = |_| history.begin(history.newest(), step);
        (0..count).map(begin).collect()
    }

    #[test]
    fn golden_bytes() {
        let mut history = StartHistory::default();
        start(&mut history, 1, 9);
        history.outdate_below(ReplicaId(7));
        history.keep([ReplicaId(5)]);
        let mut bytes = history.encode(DISK);
        let expected = "4652554e01000000010101010101010101010101010101010700000000000000\
                        0200000001000000000000000000000000000000000000000900000000000000\
                        09000000000000000500000000000000";
        assert_eq!(floe_model::to_hex(&bytes[..bytes.len() - 4]), expected);
        assert_eq!(StartHistory::decode(&bytes, DISK), Some(history));
        assert_eq!(StartHistory::decode(&bytes, NodeUuid([2; 16])), None);
        bytes[24] ^= 1;
        assert_eq!(StartHistory::decode(&bytes, DISK), None);
    }

    #[test]
    fn a_damaged_file_does_not_hide_a_restore() {
        let (vfs, dir) = (
            floe_env::SimVfs::new(floe_env::Rng::from_seed(7), 1 << 20),
            Path::new("/data"),
        );
        assert!(vfs.create_dir_all(dir).is_ok());
        let mut history = StartHistory::default();
        history.note_restore(None);
        assert!(history.write(&vfs, dir, DISK).is_ok());
        assert!(vfs.flip_bit(&dir.join(STARTS), 30, 1));
        assert_eq!(
            StartHistory::read(&vfs, dir, DISK).ok(),
            Some(history.clone())
        );
        assert!(vfs.set_unreadable(&dir.join(STARTS), 0..1));
        assert_eq!(StartHistory::read(&vfs, dir, DISK).ok(), Some(history));
    }

    #[test]
    fn a_forgotten_start_stays_forgotten_however_often_the_node_restarts() {
        let mut original = StartHistory::default();
        let earlier = start(&mut original, 400, 1000);
        original.trim();
        let mut restored = original.clone();
        let forgotten = start(&mut original, 500, 1000);
        let later = start(&mut restored, 10 * RANGES_MAX, 1009);
        assert_eq!(restored.ranges().len(), RANGES_MAX);
        assert!(forgotten.iter().all(|&start| !restored.remembers(start)));
        restored.trim();
        assert_eq!(restored.ranges().len(), RANGES_KEPT);
        assert!(
            earlier
                .iter()
                .chain(&later)
                .all(|&start| restored.remembers(start))
        );
    }

    #[test]
    fn starts_that_the_file_missed_count_as_remembered() {
        let mut history = StartHistory::default();
        let first = history.begin(Incarnation(0), 100);
        assert!(history.is_first_start());
        // A crash leaves this start out of `node.meta`. An older release then starts twice, below and above it.
        history.begin(first, 100);
        let next = history.begin(Incarnation(250), 100);
        assert!(!history.is_first_start());
        assert!(
            [100, 150, 200, 250, next.0]
                .iter()
                .all(|&n| history.remembers(Incarnation(n)))
        );
        assert!(!history.remembers(Incarnation(300)));
    }

    #[test]
    fn a_restore_is_reported_once_and_outlives_restarts() {
        let mut history = StartHistory::default();
        let current = history.begin(Incarnation(0), 100);
        history.note_restore(Some(Incarnation(5000)));
        let next = history.begin(current, 1);
        assert!(next > Incarnation(5000) && history.remembers(Incarnation(9000)));
        assert!(history.is_all_outdated() && history.is_outdated(ReplicaId(8)));
        history.outdate_below(ReplicaId(8));
        history.keep([ReplicaId(3)]);
        let outdated = [3, 7, 8].map(|id| history.is_outdated(ReplicaId(id)));
        assert_eq!(outdated, [false, true, false]);
    }
}
