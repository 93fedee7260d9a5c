//! Flipped bits, bad sectors and deleted files, on several nodes at once.
//!
//! One node of such a run is fragile: its disk may be replaced, and its votes and log ends may be damaged. Floe must
//! lose nothing and need no operator, because of these invariants:
//! - The other nodes keep their votes, and access to the files of the entries that no checkpoint covers. After a bad
//!   sector or a deletion there, a node cannot sync or rewrite the file.
//! - An entry is damaged on one of them only if the other one has it, and has never had it damaged.
//!
//! The scenario `deletions` has no fragile node. Every node loses log ends there, but each Raft group on only one node.

use std::ops::Range;
use std::path::{Path, PathBuf};

use floe_env::{OpenMode, Rng, SimVfs, Vfs};
use floe_model::RaftGroupId;
use turmoil::Sim;

use super::{FaultOutcome, Machines, Undo};
use crate::cluster::{DATA_DIR, Server, group_of, node_name};
use crate::plan::{FileKind, pick};

const SEGMENT_HEADER_BYTES: usize = 64;
/// The positions of the size and the index in the header of an entry.
const ENTRY_SIZE: Range<usize> = 4..8;
const ENTRY_INDEX: Range<usize> = 16..24;
/// A read fails as a whole if it touches a bad sector, and no read is expected to be smaller than this.
pub const PAGE_BYTES: u64 = 4096;
const WHOLE_FILE: Range<u64> = 0..u64::MAX;
/// The number of files and bytes that a fault tries before it gives up.
const TRIES: u32 = 8;

/// Entries of one replica that a fault has damaged.
pub struct DamagedEntries {
    node: u32,
    group: RaftGroupId,
    indexes: Range<u64>,
}

impl Machines {
    /// Damages one byte of a file of this kind.
    pub(super) fn damage(
        &self,
        sim: &mut Sim<'_>,
        node: u32,
        kind: FileKind,
        is_unreadable: bool,
        choice: u64,
    ) -> FaultOutcome {
        let (server, rng) = (self.server(node), Rng::from_seed(choice));
        let mut outcome = FaultOutcome::on(node_name(node), Undo::Nothing);
        if kind.is_vital() {
            // The power fails first, so that no later write can make the damage look like a torn write.
            outcome = self.crash(sim, &[node], Some(false));
        }
        let FaultOutcome::Landed { target, undo } = outcome else {
            return outcome;
        };
        let files = intact_files(server, kind);
        for _ in 0..TRIES {
            let Some(path) = files.get(below(&rng, files.len())) else {
                break;
            };
            let contents = contents(server.disk(), path);
            let Some(byte) = written_byte(&contents, &rng) else {
                continue;
            };

            let bytes = reach(byte, is_unreadable);
            let costs_log_end =
                is_unreadable && self.is_protected_log_end(node, kind, path, &contents, &bytes);
            let costs_metadata =
                is_unreadable && is_metadata_log_end(server, kind, path, &contents, &bytes);
            let is_allowed = !costs_log_end
                && !server.disk().is_latest_write(path, byte)
                && self.keeps_a_copy(node, kind, path, &contents, bytes);
            if is_allowed && server.damage(path, byte, is_unreadable) {
                if kind.is_vital() || costs_metadata {
                    server.note_rot();
                }
                return FaultOutcome::on(format!("{target}:{}@{byte}", path.display()), undo);
            }
        }
        self.undo(sim, &undo);
        FaultOutcome::Missed { target }
    }

    /// Kills all nodes, and flips a bit on each in another of the last committed entries of one partition.
    pub(super) fn damage_log_ends(&self, sim: &mut Sim<'_>, choice: u64) -> FaultOutcome {
        let rng = Rng::from_seed(choice);
        let nodes: Vec<u32> = self.nodes().collect();
        let target = "all".to_owned();
        if !nodes.iter().all(|node| self.server(*node).works()) {
            return FaultOutcome::Missed { target };
        }

        let Some((group, last)) = self.uncovered_log_end(nodes[0], &rng) else {
            return FaultOutcome::Missed { target };
        };

        let indexes = (0..=last).rev();
        let flips = nodes.iter().zip(indexes).filter_map(|(node, index)| {
            let (path, byte) = self.byte_to_flip(*node, group, index, &rng)?;
            Some((*node, path, byte))
        });
        let flips: Vec<_> = flips.collect();
        if flips.is_empty() {
            return FaultOutcome::Missed { target };
        }

        let outcome = self.crash(sim, &nodes, None);
        for (node, path, byte) in flips {
            self.server(node).damage(&path, byte, false);
        }
        outcome
    }

    /// A partition that writes through on `node`, and its last common entry, which no checkpoint covers there.
    fn uncovered_log_end(&self, node: u32, rng: &Rng) -> Option<(RaftGroupId, u64)> {
        let server = self.server(node);
        let is_marked = |path: &&PathBuf| {
            let marker = path.with_extension("uncommitted");
            server.disk().open(&marker, OpenMode::READ).is_ok()
        };

        let active = intact_files(server, FileKind::ActiveSegment);
        let mut marked: Vec<_> = active.iter().filter(is_marked).collect();
        let first = below(rng, marked.len());
        marked.rotate_left(first);

        marked.into_iter().find_map(|path| {
            let group = group_of(path)?;
            let last = self.last_common_entry(group)?;
            (last > server.first_vital_entry(group).0).then_some((group, last))
        })
    }

    /// The index of the last entry of `group` that every node has applied.
    fn last_common_entry(&self, group: RaftGroupId) -> Option<u64> {
        let applied = |node| self.server(node).replica(group)?.log().progress().applied;
        Some(self.nodes().map(applied).min()??.index.0)
    }

    /// A byte of the entry at `index`, if that is in the node's active segment and another node keeps a copy.
    fn byte_to_flip(
        &self,
        node: u32,
        group: RaftGroupId,
        index: u64,
        rng: &Rng,
    ) -> Option<(PathBuf, u64)> {
        let server = self.server(node);
        let mut active = intact_files(server, FileKind::ActiveSegment).into_iter();
        let path = active.find(|path| group_of(path) == Some(group))?;

        let contents = contents(server.disk(), &path);
        let (_, bytes) = entries_in(&contents).find(|(found, _)| *found == index)?;
        let byte = bytes.start + rng.below(bytes.end - bytes.start);

        let is_allowed =
            self.keeps_a_copy(node, FileKind::Segment, &path, &contents, byte..byte + 1);
        is_allowed.then_some((path, byte))
    }

    /// Deletes some or all files of one kind under a running node, as far as another node has their entries.
    pub(super) fn delete(&self, node: u32, kind: FileKind, choice: u64) -> FaultOutcome {
        let server = self.server(node);
        let target = node_name(node);
        if !server.works() {
            return FaultOutcome::Missed { target };
        }

        let rng = Rng::from_seed(choice);
        let share = pick(&rng, &[0.2, 0.5, 1.0]);
        let mut has_landed = false;
        let mut costs_metadata = false;
        for path in intact_files(server, kind) {
            if !rng.chance(share) {
                continue;
            }

            let contents = contents(server.disk(), &path);
            let is_deleted = !self.is_protected_log_end(node, kind, &path, &contents, &WHOLE_FILE)
                && self.keeps_a_copy(node, kind, &path, &contents, WHOLE_FILE)
                && server.delete_file(&path);
            has_landed |= is_deleted;
            costs_metadata |=
                is_deleted && is_metadata_log_end(server, kind, &path, &contents, &WHOLE_FILE);
        }

        if !has_landed {
            return FaultOutcome::Missed { target };
        }
        if kind.is_vital() || costs_metadata {
            server.note_rot();
        }
        FaultOutcome::on(target, Undo::Nothing)
    }

    /// Deletes the newest closed segment of each replica on a running node, unless a checkpoint covers it.
    pub(super) fn delete_unsynced(&self, node: u32) -> FaultOutcome {
        let server = self.server(node);
        let target = node_name(node);
        if !server.works() {
            return FaultOutcome::Missed { target };
        }

        let closed = intact_files(server, FileKind::Segment);
        let by_replica = closed.chunk_by(|one, other| one.parent() == other.parent());
        let mut has_landed = false;
        for path in by_replica.filter_map(<[PathBuf]>::last) {
            if !group_of(path).is_some_and(|group| self.can_be_rebuilt(node, group)) {
                continue;
            }

            let indexes = indexes_in(&contents(server.disk(), path), &WHOLE_FILE);
            if !is_checkpointed(server, path, &indexes) {
                has_landed |= server.delete_unsynced_segment(path);
            }
        }

        if !has_landed {
            return FaultOutcome::Missed { target };
        }
        FaultOutcome::on(target, Undo::Nothing)
    }

    /// Whether the other nodes can replace this replica without an operator, once all faults are healed.
    fn can_be_rebuilt(&self, node: u32, group: RaftGroupId) -> bool {
        let is_intact = |other: u32| {
            self.server(other)
                .replicas_without_log_end(group)
                .is_empty()
        };

        group != RaftGroupId::METADATA && self.nodes().filter(|other| *other != node).all(is_intact)
    }

    /// Makes one read of a running node fail.
    pub(super) fn fail_read(&self, node: u32) -> FaultOutcome {
        let (server, target) = (self.server(node), node_name(node));
        if !server.works() {
            return FaultOutcome::Missed { target };
        }
        server.fail_next_read();
        FaultOutcome::on(target, Undo::Nothing)
    }

    /// Whether these bytes hold entries that no checkpoint covers, on a node that must keep its log ends. A replica
    /// that loses access to them stops voting until it is rebuilt.
    fn is_protected_log_end(
        &self,
        node: u32,
        kind: FileKind,
        path: &Path,
        contents: &[u8],
        bytes: &Range<u64>,
    ) -> bool {
        kind == FileKind::Segment
            && self.fragile != Some(node)
            && !is_checkpointed(self.server(node), path, &indexes_in(contents, bytes))
    }

    /// Whether another node that is not fragile has what these bytes hold. If so, they count as damaged from now on.
    fn keeps_a_copy(
        &self,
        node: u32,
        kind: FileKind,
        path: &Path,
        contents: &[u8],
        bytes: Range<u64>,
    ) -> bool {
        if self.fragile == Some(node) || matches!(kind, FileKind::Index | FileKind::Keys) {
            return true;
        }
        let Some(group) = group_of(path) else {
            return false;
        };
        let progress = |node| Some(self.server(node).replica(group)?.log().progress());
        let (indexes, needed) = match kind {
            FileKind::Segment => {
                let indexes = indexes_in(contents, &bytes);
                (indexes.clone(), Some(indexes.end))
            }
            // These files stand for all entries before them.
            _ => {
                let applied = progress(node).and_then(|own| own.applied);
                (0..u64::MAX, applied.map(|id| id.index.0))
            }
        };
        let mut damaged = self.damaged.borrow_mut();
        let is_intact = |other: u32| {
            let overlaps = |known: &DamagedEntries| {
                (known.node, known.group) == (other, group)
                    && known.indexes.start < indexes.end
                    && indexes.start < known.indexes.end
            };
            let applied = progress(other).and_then(|progress| progress.applied);
            let has_them = applied
                .zip(needed)
                .is_some_and(|(id, needed)| id.index.0 >= needed);
            has_them && !damaged.iter().any(overlaps)
        };
        let mut others = self
            .nodes()
            .filter(|other| *other != node && self.fragile != Some(*other));
        let is_kept = others.any(is_intact);
        if is_kept {
            damaged.push(DamagedEntries {
                node,
                group,
                indexes,
            });
        }
        is_kept
    }
}

/// The bytes that a flipped bit or a bad sector makes unreadable.
pub fn reach(byte: u64, is_unreadable: bool) -> Range<u64> {
    let page = byte / PAGE_BYTES * PAGE_BYTES;
    match is_unreadable {
        true => page..page + PAGE_BYTES,
        false => byte..byte + 1,
    }
}

/// Whether these bytes hold metadata that no checkpoint covers. A node that loses access to it cannot report that damage,
/// so it exits and waits for an operator (ADR 14).
fn is_metadata_log_end(
    server: &Server,
    kind: FileKind,
    path: &Path,
    contents: &[u8],
    bytes: &Range<u64>,
) -> bool {
    kind == FileKind::Segment
        && group_of(path) == Some(RaftGroupId::METADATA)
        && !is_checkpointed(server, path, &indexes_in(contents, bytes))
}

/// Whether a durable checkpoint covers these entries of a segment.
fn is_checkpointed(server: &Server, segment: &Path, indexes: &Range<u64>) -> bool {
    let uncovered = group_of(segment).and_then(|group| server.uncovered(group));
    uncovered.is_some_and(|(_, first)| indexes.end <= first.0)
}

fn below(rng: &Rng, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).unwrap_or(0)
}

/// The files of one kind that have no damage.
fn intact_files(server: &Server, kind: FileKind) -> Vec<PathBuf> {
    let list = |dir: &Path, suffix: &str| -> Vec<PathBuf> {
        let entries = server.disk().list(dir).unwrap_or_default().into_iter();
        let entries = entries.filter(|entry| entry.name.ends_with(suffix));
        entries.map(|entry| dir.join(entry.name)).collect()
    };
    let data = Path::new(DATA_DIR);
    let of_replicas = |dir, suffix| -> Vec<Vec<PathBuf>> {
        let replicas = list(&data.join(dir), "").into_iter();
        replicas.map(|replica| list(&replica, suffix)).collect()
    };
    let mut files = match kind {
        FileKind::Segment | FileKind::ActiveSegment => {
            let select = |mut closed: Vec<PathBuf>| {
                let active = closed.split_off(closed.len().saturating_sub(1));
                if kind == FileKind::Segment {
                    closed
                } else {
                    active
                }
            };
            of_replicas("p", ".log")
                .into_iter()
                .flat_map(select)
                .collect()
        }
        FileKind::Index => of_replicas("p", ".idx").concat(),
        FileKind::State => of_replicas("p", ".state").concat(),
        FileKind::Compacted => of_replicas("p", ".compacted").concat(),
        FileKind::Manifest => of_replicas("p", "manifest").concat(),
        FileKind::Keys => of_replicas("keys", ".keys").concat(),
        FileKind::Journal => list(&data.join("journal"), ".seg"),
        FileKind::Checkpoint => [list(data, "ckpt.0"), list(data, "ckpt.1")].concat(),
        FileKind::Identity => [list(data, "node.meta"), list(data, "cluster.name")].concat(),
    };
    let damaged = server.damaged_files();
    files.retain(|path| !damaged.contains(path));
    files
}

/// The contents of an intact file. They are empty if a read error is pending.
fn contents(disk: &SimVfs, path: &Path) -> Vec<u8> {
    let read = || {
        let file = disk.open(path, OpenMode::READ)?;
        let mut bytes = vec![0; usize::try_from(file.len_bytes()?).unwrap_or(0)];
        file.read_at(&mut bytes, 0)?;
        Ok::<_, std::io::Error>(bytes)
    };
    read().unwrap_or_default()
}

/// A random byte before the padding at the end of a file. One in ten is in the file's header.
fn written_byte(contents: &[u8], rng: &Rng) -> Option<u64> {
    let written = contents.iter().rposition(|byte| *byte != 0)? + 1;
    let bound = if rng.chance(0.1) {
        written.min(SEGMENT_HEADER_BYTES)
    } else {
        written
    };
    Some(rng.below(bound as u64))
}

/// The index and the bytes of each entry of a partition segment.
fn entries_in(segment: &[u8]) -> impl Iterator<Item = (u64, Range<u64>)> {
    let field = |at: u64, field: Range<usize>| {
        let bytes = segment
            .get(usize::try_from(at).ok()?..)?
            .get(field)?
            .iter()
            .rev();
        Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
    };

    let mut at = SEGMENT_HEADER_BYTES as u64;
    std::iter::from_fn(move || {
        let size_bytes = field(at, ENTRY_SIZE).filter(|size_bytes| *size_bytes > 0)?;
        let index = field(at, ENTRY_INDEX)?;
        at += size_bytes;
        Some((index, at - size_bytes..at))
    })
}

/// The indexes of the entries of a partition segment that overlap `bytes`. The header stands for all entries.
fn indexes_in(segment: &[u8], bytes: &Range<u64>) -> Range<u64> {
    let is_header_hit = bytes.start < SEGMENT_HEADER_BYTES as u64;
    let is_hit =
        |entry: &Range<u64>| is_header_hit || (entry.start < bytes.end && bytes.start < entry.end);

    let hit = entries_in(segment).filter(|(_, entry)| is_hit(entry));
    let hit: Vec<u64> = hit.map(|(index, _)| index).collect();
    match (hit.first(), hit.last()) {
        (Some(first), Some(last)) => *first..last + 1,
        _ => 0..u64::MAX,
    }
}
