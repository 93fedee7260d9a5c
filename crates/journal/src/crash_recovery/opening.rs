//! Opens a store: locks the data directory, runs crash recovery and starts the I/O threads.
//!
//! Invariants:
//! - Nothing is written until the directory is locked and is known to belong to this node and to
//!   have a format that this build can read.
//! - The new incarnation number is durable before any request is served.
//! - The recovered state is in memory before the first I/O thread starts.

use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::{DirLock, Env, Vfs};
use floe_model::{Incarnation, Level, LogIndex, NodeId, NodeUuid};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::background::checkpointer::Checkpointer;
use crate::background::queue::{BackgroundQueue, FileWork};
use crate::background::segment_write::WriteOutcome;
use crate::background::worker::BackgroundWorker;
use crate::compacted::OpenSegments;
use crate::crash_recovery::segments::RecoveryMode;
use crate::crash_recovery::starts::{INCARNATION_STEP_MAX, StartHistory, StartsFile};
use crate::crash_recovery::store::{RecoveredRaftGroup, RecoveredStore, recover};
use crate::health::Health;
use crate::io_failure::IoFailure;
use crate::journal::Machines;
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::Healing;
use crate::log::table::RaftGroupTable;
use crate::log::tail_budget::TailBudget;
use crate::metrics::Counters;
use crate::node_meta::{self, JournalExtent, MetaFile, NodeMeta};
use crate::repair::{RepairMarks, read_marks};
use crate::segment::cache::SegmentCache;
use crate::segment::cold_reads::ColdReads;
use crate::shared::{Node, Wakes, groups_dir, journal_dir};
use crate::wal::file::WriteMode;
use crate::wal::file_header::JOURNAL_BLOCK_BYTES;
use crate::wal::prewriter::Prewriter;
use crate::wal::queue::JournalQueue;
use crate::wal::saturation::Saturation;
use crate::wal::space::JournalSpace;
use crate::wal::writer::{JournalEnd, JournalWriter};
use crate::{Damage, Journal, JournalConfig, NodeIdentity, OpenError};

const SEGMENTS_MIN: u64 = 4;

/// Who opens a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Opener {
    /// A node, or a tool other than the repair. It refuses a directory whose repair is unfinished.
    Node,
    /// A step of a repair.
    Repair(RecoveryMode),
}

impl Journal {
    /// Locks the data directory, recovers its contents and starts the I/O threads.
    ///
    /// # Errors
    /// Fails if the directory is in use, belongs to another node, has a newer format, is damaged or
    /// is not writable. The directory is left unchanged, unless a first start fails partway.
    pub fn open(
        config: JournalConfig,
        node_id: NodeId,
        env: &Env,
    ) -> BoxFuture<'_, Result<Self, OpenError>> {
        Box::pin(async move { Self::open_in(config, node_id, env, Opener::Node).await })
    }

    pub(crate) async fn open_in(
        config: JournalConfig,
        node_id: NodeId,
        env: &Env,
        opener: Opener,
    ) -> Result<Self, OpenError> {
        check_config(&config)?;

        let blocking_env = env.clone();
        let blocking_config = config.clone();
        let prepared = env
            .spawn
            .blocking(move || prepare(&blocking_env, &blocking_config, node_id, opener))
            .await
            .map_err(|source| OpenError::io(&config.dir, source))??;
        let recovered = prepared.recovered;

        let wakes = Wakes::default();
        let segments_max = (config.journal_bytes / config.journal_segment_bytes).max(SEGMENTS_MIN);
        let node = Arc::new(Node {
            node_uuid: prepared.meta.identity.node_uuid,
            meta: MetaFile::new(prepared.meta),
            starts: StartsFile::new(prepared.starts),
            vfs: env.vfs.clone(),
            clock: env.clock.clone(),
            spawn: env.spawn.clone(),
            health: Health::new(),
            queue: JournalQueue::new(wakes.writer.clone(), env.clock.clone()),
            space: JournalSpace::new(
                journal_dir(&config.dir),
                usize::try_from(segments_max).unwrap_or(usize::MAX),
                recovered.sealed,
                recovered.free,
                recovered.next_slot,
                recovered.end.next_seg_seq - 1,
                wakes.prewriter.clone(),
            ),
            work: BackgroundQueue::new(wakes.segments.clone()),
            budget: TailBudget::new(config.tail_bytes, config.journal_bytes),
            cache: SegmentCache::new(recovered.descriptors, config.index_cache_bytes),
            compacted: OpenSegments::default(),
            counters: Counters::new(),
            healing: Healing::default(),
            last_missing: Mutex::default(),
            cold_reads: ColdReads::new(&env.spawn),
            write_mode: WriteMode::default(),
            saturation: Saturation::default(),
            groups: Mutex::new(RaftGroupTable::default()),
            renewals: tokio::sync::RwLock::default(),
            config,
        });

        node.space.set_answered(recovered.covered);
        let mut checkpointer = Checkpointer::new(recovered.generation, recovered.scan_from_seq);
        {
            let mut table = node.groups.lock();
            table.deleted = recovered.deleted;
            table.lost.extend(recovered.lost);
        }
        for id in recovered.leftover {
            node.work.push_files(FileWork::RemoveGroup(id));
        }
        for group in recovered.groups {
            adopt(&node, group, &mut checkpointer);
        }
        if opener == Opener::Node && !node.heals() {
            give_up_ends(&node, &prepared.marks);
        }
        node.budget.enforce();

        let machines = start_io_threads(&node, &wakes, recovered.end, checkpointer, env)
            .map_err(|source| OpenError::io(&node.config.dir, source))?;
        Ok(Self::running(node, machines, prepared.lock))
    }
}

/// Whether journal segments can have this size.
pub(crate) fn is_segment_size(size_bytes: u64) -> bool {
    let block = JOURNAL_BLOCK_BYTES as u64;
    size_bytes.is_multiple_of(block) && size_bytes >= 8 * block && u32::try_from(size_bytes).is_ok()
}

/// Fails with the name of the first invalid setting.
fn check_config(config: &JournalConfig) -> Result<(), OpenError> {
    let require = |setting, is_valid: bool| {
        if is_valid {
            Ok(())
        } else {
            Err(OpenError::Setting { setting })
        }
    };

    require(
        "journal_segment_bytes",
        is_segment_size(config.journal_segment_bytes),
    )?;
    require(
        "partition_segment_bytes",
        config.partition_segment_bytes > 0,
    )?;
    require("partition_segment_ms", config.partition_segment_ms > 0)?;
    require("tail_bytes", config.tail_bytes > 0)?;
    require(
        "uncommitted_group_bytes",
        config.uncommitted_group_bytes > 0,
    )?;
    require("checkpoint_interval_ms", config.checkpoint_interval_ms > 0)
}

/// A locked and recovered directory, whose I/O threads have not started yet.
struct PreparedStore {
    lock: Box<dyn DirLock>,
    meta: NodeMeta,
    starts: StartHistory,
    recovered: RecoveredStore,
    marks: RepairMarks,
}

/// Locks the directory, reads its identity and recovers its contents. A new directory is assigned a
/// new identity.
fn prepare(
    env: &Env,
    config: &JournalConfig,
    node_id: NodeId,
    opener: Opener,
) -> Result<PreparedStore, OpenError> {
    let vfs = &*env.vfs;
    let dir = &config.dir;
    let io = |source| OpenError::io(dir, source);
    vfs.create_dir_all(dir).map_err(io)?;

    let not_locked = |source: io::Error| match source.kind() {
        io::ErrorKind::WouldBlock => OpenError::InUse { dir: dir.clone() },
        _ => OpenError::io(dir, source),
    };
    let mut lock = vfs.lock(dir).map_err(not_locked)?;

    let mut meta = match node_meta::read(vfs, dir)? {
        Some(found) => found,
        None => {
            check_fresh(vfs, config)?;
            new_node_meta(node_id, NodeUuid(env.rng.bytes16()))
        }
    };
    if meta.identity.node_id != node_id {
        return Err(OpenError::ForeignNode {
            expected: node_id,
            found: meta.identity.node_id,
        });
    }
    if opener == Opener::Node {
        crate::repair::check_finished(vfs, dir)?;
    }

    // Create the lock file only after validation, so that a rejected directory stays unchanged.
    lock.create_lock_file().map_err(not_locked)?;
    for folder in [journal_dir(dir), groups_dir(dir)] {
        vfs.create_dir_all(&folder).map_err(io)?;
    }

    let mode = match opener {
        Opener::Node if config.heals && meta.level >= Level::BUDGETS_AND_REPAIR => {
            RecoveryMode::Healing
        }
        Opener::Node => RecoveryMode::Normal,
        Opener::Repair(mode) => mode,
    };
    let recovered = recover(vfs, config, &meta, mode)?;

    let starts = begin_start(env, config, &mut meta.identity)?;
    meta.note_segment(recovered.end.next_seg_seq - 1, JournalExtent::default());
    node_meta::write(vfs, dir, &meta).map_err(|failure| OpenError::failure(dir, failure))?;

    // Sync the ancestor directories, so that a power failure cannot lose the data directory itself.
    for ancestor in dir.ancestors().skip(1) {
        if vfs.sync_dir(ancestor).is_err() {
            break;
        }
    }

    Ok(PreparedStore {
        marks: read_marks(
            vfs,
            dir,
            recovered.groups.iter().map(|group| group.id).collect(),
        ),
        lock,
        meta,
        starts,
        recovered,
    })
}

/// The `node.meta` of a directory in which no node has run yet.
fn new_node_meta(node_id: NodeId, node_uuid: NodeUuid) -> NodeMeta {
    NodeMeta {
        identity: NodeIdentity {
            cluster_id: None,
            node_id,
            node_uuid,
            incarnation: Incarnation(0),
        },
        journal_seq: 0,
        journal_extent: JournalExtent::default(),
        level: Level::FIRST,
    }
}

/// Chooses the incarnation of this start, and adds it to the starts that the disk remembers.
fn begin_start(
    env: &Env,
    config: &JournalConfig,
    identity: &mut NodeIdentity,
) -> Result<StartHistory, OpenError> {
    let mut starts = StartHistory::read(&*env.vfs, &config.dir, identity.node_uuid)?;
    let step = 1 + env.rng.below(INCARNATION_STEP_MAX);
    identity.incarnation = starts.begin(identity.incarnation, step);

    match starts.write(&*env.vfs, &config.dir, identity.node_uuid) {
        // A node must start on a full disk. Its next start then finds this incarnation in `node.meta`.
        Ok(()) | Err(IoFailure::Space) => Ok(starts),
        Err(failure) => Err(OpenError::failure(&config.dir, failure)),
    }
}

/// Validates a directory that has no `node.meta`. Fails if it already contains data, or if the disk
/// is too small to run a node.
fn check_fresh(vfs: &dyn Vfs, config: &JournalConfig) -> Result<(), OpenError> {
    let dir = &config.dir;
    let has_files = |folder: &Path| vfs.list(folder).is_ok_and(|files| !files.is_empty());
    if has_files(&journal_dir(dir)) || has_files(&groups_dir(dir)) {
        return Err(OpenError::Damaged {
            path: dir.join(node_meta::NODE_META),
            damage: Damage::Missing,
        });
    }

    let needed_bytes = config.journal_segment_bytes + config.disk_reserve_bytes;
    match vfs.available_bytes(dir) {
        Ok(available_bytes) if available_bytes < needed_bytes => Err(OpenError::DiskTooSmall {
            dir: dir.clone(),
            available_bytes,
            needed_bytes,
        }),
        // Continue if the free space cannot be determined.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Registers a recovered group in the store and queues its outstanding background work.
fn adopt(node: &Arc<Node>, recovered: RecoveredRaftGroup, checkpointer: &mut Checkpointer) {
    let RecoveredRaftGroup {
        id,
        kind,
        meta,
        state,
        unsynced,
    } = recovered;
    if let Some(damage) = state.damage {
        tracing::error!(group = %id, %damage, "the log of a Raft group is damaged");
        node.groups.lock().damaged.insert(id);
        node.work.want_checkpoint();
    }

    let unwritten_bytes = state.unwritten_bytes();
    let uncommitted_bytes = state.uncommitted_bytes;
    let group = Arc::new(RaftGroupCore::new(
        id,
        kind,
        meta,
        Arc::downgrade(node),
        state,
    ));
    group.adopt_compacted(node);

    node.budget.appended(unwritten_bytes);
    node.budget.committed(unwritten_bytes - uncommitted_bytes);
    checkpointer.note(&group, WriteOutcome::unsynced(unsynced));

    group.return_to_journal(node, &mut group.lock(), LogIndex(0));
    if group.lock().enter_write_queue() {
        node.work.push_dirty(group.clone(), node.clock.now());
    }
    node.groups.lock().live.insert(id, group);
}

/// Gives up the ends that a repair has left suspended, because this store asks no peer.
fn give_up_ends(node: &Node, marks: &RepairMarks) {
    for (id, mark) in marks {
        let group = node.groups.lock().live.get(id).cloned();
        if let Some(group) = group {
            group.give_up_end(node, Some(*mark));
        }
    }
}

fn start_io_threads(
    node: &Arc<Node>,
    wakes: &Wakes,
    end: JournalEnd,
    checkpointer: Checkpointer,
    env: &Env,
) -> io::Result<Machines> {
    let writer = JournalWriter::new(node.clone(), end);
    let writer = env
        .spawn
        .io_thread("floe-journal", wakes.writer.clone(), writer)?;

    let prewriter = if node.config.prewrite {
        let prewriter = Prewriter::new(node.clone());
        let wake = wakes.prewriter.clone();
        Some(env.spawn.io_thread("floe-prewrite", wake, prewriter)?)
    } else {
        None
    };

    let machine = BackgroundWorker::new(node.clone(), checkpointer);
    let segments = env
        .spawn
        .io_thread("floe-segments", wakes.segments.clone(), machine)?;

    Ok(Machines {
        writer,
        prewriter,
        segments,
    })
}
