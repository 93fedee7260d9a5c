//! Repairs a damaged data directory by discarding the data that cannot be read.
//!
//! Unreadable entries of a partition become gaps. Any other log is truncated to its readable prefix, which is extended
//! from its rescue file if possible. Entries that are not in a partition segment are appended to the journal again, and
//! a final checkpoint frees the damaged journal segments. The files of groups that were known only to the lost part of
//! the journal are moved to the `damaged` directory.
//!
//! This module only makes the logs readable. The broker decides where gaps are allowed, and makes the ids, epochs and
//! offsets in the logs safe afterwards.
//!
//! Invariants:
//! - A log that has peers keeps its [suspended end](crate::log::suspended), which the node discards if they lack it too.
//! - Every changed replica gets a [`RepairMark`].
//! - After an interrupted repair the directory does not open until the repair has been run again.

mod layout;
mod marks;
mod mending;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{Env, OpenMode, Vfs};
use floe_model::{Level, LogId, LogIndex, NodeId, Offset, RaftGroupId};
use floe_record::{Entry, LostMarkers};

pub(crate) use self::marks::read as read_marks;
pub use self::marks::{RepairMark, RepairMarks};
use self::mending::Mending;
use crate::crash_recovery::group::SlotFiles;
use crate::crash_recovery::opening::Opener;
use crate::crash_recovery::segments::RecoveryMode;
use crate::durable::on_durable;
use crate::io_failure::IoFailure;
use crate::node_meta::{self, replace_file};
use crate::shared::group_dir;
use crate::tools::offline::OfflineStore;
use crate::{
    CompactionError, Damage, Journal, JournalConfig, LogKind, OpenError, RaftGroupLog, StoreError,
};

/// An empty file that exists from the first change of a repair until its last step has succeeded.
const UNFINISHED_FILE: &str = "repairing";
/// The error number of a block that the disk cannot read.
const EIO: i32 = 5;

/// Where the log of a partition may get gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GapPolicy {
    /// Nowhere. The log ends before the first unreadable entry.
    #[default]
    Never,
    /// In its segments. Entries that were only in the journal may be uncommitted, and other replicas can replace them.
    InSegments,
    /// Also between the entries in the journal, which is right for the only replica of a partition.
    Anywhere,
}

/// Encodes a state for the start of a log, or returns `None` if that is not possible.
pub type StartState = Arc<dyn Fn(LogStart) -> Option<Bytes> + Send + Sync>;

/// The start of a log whose state file is lost.
#[derive(Clone, Copy, Debug)]
pub struct LogStart {
    /// The last purged entry.
    pub id: LogId,
    /// The offset after that entry.
    pub next_offset: Offset,
    /// The first stored offset, which is lower if the partition has compacted segments.
    pub first_offset: Offset,
    /// Whether a restart can begin at a later state file.
    pub has_later_state: bool,
}

/// How one log is repaired.
#[derive(Clone, Default)]
pub struct LogPlan {
    /// Where it may get gaps. A gap marks the directory with feature level 10.
    pub gaps: GapPolicy,
    /// New payloads for existing gap batches, by their first offsets.
    pub markers: BTreeMap<Offset, LostMarkers>,
    /// The replacement for a lost state file at the start of a partition's log.
    pub start_state: Option<StartState>,
    /// The membership in the group's first entry. It is restored if that entry is lost.
    pub founders: Option<Bytes>,
}

/// Describes the data that a repair discarded from one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenUp {
    /// The group.
    pub group: RaftGroupId,
    /// What was damaged.
    pub damage: Damage,
    /// The first entry that is lost, or the end of the log if none is known to be.
    pub from_index: LogIndex,
    /// The offsets of the gap batches, and of the discarded parts of compacted segments.
    pub gaps: Vec<Range<Offset>>,
    /// Where the log ends now, if it may have been longer.
    pub lost_from: Option<Offset>,
    /// Whether the Raft group is still damaged, because the state machine snapshot for the start of its log is
    /// missing.
    pub is_beyond_repair: bool,
}

/// Why a repair did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The directory could not be read or locked.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Writing failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The readable part of the compacted segments could not be saved.
    #[error(transparent)]
    Compacted(#[from] CompactionError),
}

/// The damage in a stopped node's data directory.
pub struct Inspection {
    /// The node that the directory belongs to.
    pub node_id: NodeId,
    /// The highest feature level whose data the directory may contain.
    pub level: Level,
    /// The groups that need a repair, including those of an earlier repair that have not rejoined their groups.
    pub damages: BTreeMap<RaftGroupId, FoundDamage>,
    /// The part of the metadata log that a repair keeps.
    pub metadata: ReadableLog,
    /// If the metadata is damaged, the same for the first offsets partition. Its members also show whether the node has peers.
    pub offsets: ReadableLog,
}

/// The damage of one group.
#[derive(Clone, Copy, Debug)]
pub struct FoundDamage {
    /// The first damage.
    pub damage: Damage,
    /// Whether the files show where the log ended.
    is_end_known: bool,
}

impl FoundDamage {
    /// Whether the damage is in the group's own files, as opposed to the journal.
    #[must_use]
    pub fn is_in_files(&self) -> bool {
        self.is_end_known && self.damage != Damage::Recorded
    }
}

/// The readable start of a log without gaps.
#[derive(Default)]
pub struct ReadableLog {
    /// The newest intact snapshot.
    pub state: Option<Bytes>,
    /// The consecutive entries after that snapshot.
    pub entries: Vec<Entry>,
    /// The last readable membership that follows an unreadable entry.
    pub lost_membership: Option<Bytes>,
}

/// Reads all logs of a stopped node, and changes nothing.
///
/// # Errors
/// Fails if the directory is in use or entirely unreadable.
pub async fn inspect(dir: &Path, env: &Env) -> Result<Inspection, OpenError> {
    offline(dir, env, |store| {
        let damages = find_damages(store)?;
        let vfs = &*store.vfs;
        let slots = SlotFiles::new(vfs, &store.journal.files);
        let readable = |id: RaftGroupId| -> Result<ReadableLog, OpenError> {
            let Some(replay) = store.journal.replay.groups.get(&id) else {
                return Ok(ReadableLog::default());
            };
            let dir = group_dir(&store.dir, id);
            mending::readable_log(vfs, &dir, replay, &slots)
                .map_err(|error| OpenError::io(&dir, error))
        };
        let metadata = readable(RaftGroupId::METADATA)?;
        let offsets = match damages.contains_key(&RaftGroupId::METADATA) {
            true => readable(RaftGroupId::offsets(0))?,
            false => ReadableLog::default(),
        };
        Ok(Inspection {
            node_id: store.identity().node_id,
            level: store.meta.level,
            damages,
            metadata,
            offsets,
        })
    })
    .await
}

/// Truncates every damaged log of a stopped node to its readable prefix.
///
/// # Errors
/// See [`repair_with`].
pub async fn repair(dir: &Path, env: &Env) -> Result<Vec<GivenUp>, RepairError> {
    let damages = inspect(dir, env).await?.damages;
    repair_with(dir, env, damages, BTreeMap::new()).await
}

/// Repairs the logs that [`inspect`] has found to be damaged. A log without a plan gets no gaps.
///
/// # Errors
/// Fails if the directory is in use or entirely unreadable, or if a write fails.
pub async fn repair_with(
    dir: &Path,
    env: &Env,
    damages: BTreeMap<RaftGroupId, FoundDamage>,
    plans: BTreeMap<RaftGroupId, LogPlan>,
) -> Result<Vec<GivenUp>, RepairError> {
    let given_up = mend(dir, env, damages, plans).await?;
    finish(dir, env).await?;
    Ok(given_up)
}

/// Like [`repair_with`], but only [`open_unfinished`] opens the directory until [`finish`] has been called.
///
/// # Errors
/// See [`repair_with`].
pub async fn mend(
    dir: &Path,
    env: &Env,
    damages: BTreeMap<RaftGroupId, FoundDamage>,
    plans: BTreeMap<RaftGroupId, LogPlan>,
) -> Result<Vec<GivenUp>, RepairError> {
    let (config, node_id) = stopped_config(dir, env).await?;
    let found = damages.clone();
    let with_peers = plans
        .iter()
        .filter(|(_, plan)| plan.gaps == GapPolicy::InSegments);
    let with_peers: BTreeSet<_> = with_peers.map(|(group, _)| *group).collect();
    let mut mended = offline(dir, env, move |store| mend_all(store, &found, &plans)).await?;
    let journal = Journal::open_in(
        config,
        node_id,
        env,
        Opener::Repair(RecoveryMode::AcceptLoss),
    )
    .await?;
    journal.node().groups.lock().lost.clear();
    journal.set_unknown_groups_aside().await?;
    for group in damages.keys().filter(|group| !with_peers.contains(group)) {
        if let Some(log) = journal.group(*group) {
            log.core().discard_end();
        }
    }
    let (mut marks, mut given_up) = (journal.repair_marks(), Vec::new());
    for (group, found) in damages {
        let (first_gap, mut gaps) = mended.remove(&group).unwrap_or_default();
        let mark = marks.entry(group).or_default();
        let log = journal.group(group);
        let usable = log.as_ref().filter(|log| log.is_damaged().is_none());
        if let Some(log) = usable {
            gaps.extend(log.salvage_compacted().await?);
            mark.has_gaps |= !gaps.is_empty();
            purge_to_snapshot(log)?;
        }
        let end = usable.and_then(RaftGroupLog::last_log_id);
        let is_whole = mark.former_end.is_some() && end >= mark.former_end;
        given_up.push(GivenUp {
            group,
            damage: found.damage,
            from_index: first_gap
                .or(end.map(|id| id.index.next()))
                .unwrap_or_default(),
            gaps,
            lost_from: (!is_whole).then(|| usable.map_or(Offset::ZERO, RaftGroupLog::next_offset)),
            is_beyond_repair: log.is_some() && usable.is_none(),
        });
    }
    journal.set_repair_marks(marks).await?;
    reappend_all(&journal).await?;
    journal.clone().shutdown().await?;
    journal.forget_lost_segments().await?;
    Ok(given_up)
}

/// Lets a node open the directory again after [`mend`].
///
/// # Errors
/// Fails on an I/O error.
pub async fn finish(dir: &Path, env: &Env) -> Result<(), OpenError> {
    let (vfs, path) = (env.vfs.clone(), dir.to_owned());
    let finish = move || {
        vfs.remove_file(&path.join(UNFINISHED_FILE))?;
        vfs.sync_dir(&path)
    };
    let finished = env.spawn.blocking(finish).await.and_then(|done| done);
    finished.map_err(|source| OpenError::io(dir, source))
}

/// Removes all [`RepairMark`]s, which a node without peers needs only until its repair is finished.
///
/// # Errors
/// Fails on an I/O error.
pub async fn remove_marks(dir: &Path, env: &Env) -> Result<(), OpenError> {
    let (vfs, path) = (env.vfs.clone(), dir.to_owned());
    let remove = move || marks::write(&*vfs, &path, &RepairMarks::new());
    let removed = env.spawn.blocking(remove).await;
    removed
        .map_err(|source| OpenError::io(dir, source))?
        .map_err(|failure| OpenError::failure(dir, failure))
}

/// Removes the entries that the newest snapshot of a metadata or coordinator log covers, and any gaps with them.
fn purge_to_snapshot(log: &RaftGroupLog) -> Result<(), StoreError> {
    match log.purgeable().filter(|_| log.kind() == LogKind::State) {
        Some(upto) => log.purge(upto).map_err(|_| StoreError::Closed),
        None => Ok(()),
    }
}

async fn reappend_all(journal: &Journal) -> Result<(), StoreError> {
    let node = journal.node().clone();
    let groups: Vec<_> = node.groups.lock().live.values().cloned().collect();
    let mut last = None;
    for group in &groups {
        group.reappend(&node, u64::MAX, &Arc::default());
        let (done, finished) = on_durable();
        group.push_frame(&node, crate::wal::queue::FrameBody::Nothing, 0, Some(done));
        last = Some(finished);
    }
    match last {
        Some(finished) => finished.await.unwrap_or(Err(StoreError::Closed)).map(drop),
        None => Ok(()),
    }
}

/// For each group, the first entry that was replaced and the offsets of its gap batches.
type Mended = BTreeMap<RaftGroupId, (Option<LogIndex>, Vec<Range<Offset>>)>;

/// Marks the damaged replicas, and then rewrites their files.
fn mend_all(
    store: &OfflineStore,
    damages: &BTreeMap<RaftGroupId, FoundDamage>,
    plans: &BTreeMap<RaftGroupId, LogPlan>,
) -> Result<Mended, OpenError> {
    let (vfs, dir) = (&*store.vfs, &store.dir);
    let failed = |failure: IoFailure| OpenError::failure(dir, failure);
    if let Some(damage) = store
        .journal_damage()
        .filter(|_| store.journal.generation == 0)
    {
        // Without a checkpoint, even the list of groups is lost.
        let path = crate::shared::journal_dir(dir);
        return Err(OpenError::Damaged { path, damage });
    }
    let slots = SlotFiles::new(vfs, &store.journal.files);
    let mut marks = marks::read(vfs, dir, store.groups());
    let mut mendings = Vec::new();
    for (&id, found) in damages {
        let (files, plan) = (
            group_dir(dir, id),
            plans.get(&id).cloned().unwrap_or_default(),
        );
        let earlier = marks.insert(id, RepairMark::default());
        let Some(replay) = store.journal.replay.groups.get(&id) else {
            continue;
        };
        let mending = Mending::plan(
            vfs,
            &files,
            (replay, &slots),
            plan.gaps,
            earlier.is_some(),
            !found.is_end_known,
        );
        let mending = mending.map_err(|error| OpenError::io(&files, error))?;
        let former_end = mending.newest.filter(|_| found.is_end_known);
        let mark = RepairMark {
            term: mending.newest.unwrap_or_default().term,
            has_gaps: mending.first_gap.is_some() || earlier.is_some_and(|mark| mark.has_gaps),
            has_lost_state: mending.new_start_state(vfs, &files, &plan).is_some()
                || earlier.is_some_and(|mark| mark.has_lost_state),
            former_end: match earlier {
                Some(earlier) => earlier
                    .former_end
                    .zip(former_end)
                    .map(|(one, other)| one.max(other)),
                None => former_end,
            },
        };
        marks.insert(id, mark);
        mendings.push((id, files, plan, mending));
    }
    if mendings
        .iter()
        .any(|(.., mending)| mending.first_gap.is_some())
        && store.meta.level < Level::BUDGETS_AND_REPAIR
    {
        let mut meta = store.meta;
        meta.level = Level::BUDGETS_AND_REPAIR;
        node_meta::write(vfs, dir, &meta).map_err(failed)?;
    }
    marks::write(vfs, dir, &marks).map_err(failed)?;
    replace_file(vfs, dir, UNFINISHED_FILE, &[]).map_err(failed)?;
    let mut mended = Mended::new();
    for (id, files, plan, mending) in mendings {
        let done = mending.carry_out(vfs, &files, &plan);
        done.map_err(|error| OpenError::io(&files, error))?;
        mended.insert(id, (mending.first_gap, mending.gaps));
    }
    Ok(mended)
}

/// Lists the lost and damaged groups by reading every group completely.
fn find_damages(store: &mut OfflineStore) -> Result<BTreeMap<RaftGroupId, FoundDamage>, OpenError> {
    let found = |damage, is_end_known| FoundDamage {
        damage,
        is_end_known,
    };
    let marked = marks::read(&*store.vfs, &store.dir, store.groups()).into_keys();
    let mut damages: BTreeMap<_, _> = marked
        .map(|id| (id, found(Damage::Recorded, true)))
        .collect();
    let lost = store.journal.replay.lost.iter();
    damages.extend(lost.map(|(id, damage)| (*id, found(*damage, false))));
    for id in store.groups() {
        // Look for damage in the files first. If there is none, a recorded damage may be a lost end of the log.
        let replay = store.journal.replay.groups.get_mut(&id);
        let noted = replay.and_then(|replay| replay.damage.take());
        let in_files = match store.read_group(id, &mut |_, _| ControlFlow::Continue(())) {
            Err(OpenError::Io { source, .. }) if is_unreadable(&source) => Some(Damage::Missing),
            read => read?
                .and_then(|group| group.damage)
                .map(|(_, damage)| damage),
        };
        let is_end_known = match noted {
            None => true,
            Some(Damage::Recorded) => in_files.is_some() && !store.journal.replay.has_damage,
            Some(_) => false,
        };
        let damage = match noted {
            None | Some(Damage::Recorded) => in_files.or(noted),
            Some(_) => noted,
        };
        damages.extend(damage.map(|damage| (id, found(damage, is_end_known))));
    }
    Ok(damages)
}

/// Whether the disk has failed to return data.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EIO)
}

/// Fails if a repair was interrupted.
pub(crate) fn check_finished(vfs: &dyn Vfs, dir: &Path) -> Result<(), OpenError> {
    match vfs.open(&dir.join(UNFINISHED_FILE), OpenMode::READ) {
        Err(_) => Ok(()),
        Ok(_) => Err(OpenError::RepairUnfinished {
            dir: dir.to_owned(),
        }),
    }
}

/// Opens a stopped node's store for modification, using the journal segment size found on disk. A log in which a read
/// would find damage may still count as intact.
///
/// # Errors
/// Fails if the directory is in use, is unreadable, or has damage that affects the whole store.
pub async fn open_stopped(dir: &Path, env: &Env) -> Result<Journal, OpenError> {
    let (config, node_id) = stopped_config(dir, env).await?;
    Journal::open(config, node_id, env).await
}

/// Like [`open_stopped`], for the steps of a repair that follow [`mend`].
///
/// # Errors
/// See [`open_stopped`].
pub async fn open_unfinished(dir: &Path, env: &Env) -> Result<Journal, OpenError> {
    let (config, node_id) = stopped_config(dir, env).await?;
    Journal::open_in(config, node_id, env, Opener::Repair(RecoveryMode::Normal)).await
}

async fn stopped_config(dir: &Path, env: &Env) -> Result<(JournalConfig, NodeId), OpenError> {
    let read =
        |store: &mut OfflineStore| Ok((store.identity().node_id, store.journal_segment_bytes()));
    let (node_id, segment_bytes) = offline(dir, env, read).await?;
    let mut config = JournalConfig {
        prewrite: false,
        disk_reserve_bytes: 0,
        ..JournalConfig::new(dir)
    };
    match segment_bytes {
        Some(segment_bytes) => config.journal_segment_bytes = segment_bytes,
        None => check_free_space(env, &config)?,
    }
    Ok((config, node_id))
}

/// Runs `work` on the blocking pool, with the directory locked.
async fn offline<T: Send + 'static>(
    dir: &Path,
    env: &Env,
    work: impl FnOnce(&mut OfflineStore) -> Result<T, OpenError> + Send + 'static,
) -> Result<T, OpenError> {
    let (vfs, path) = (env.vfs.clone(), dir.to_owned());
    let done = env
        .spawn
        .blocking(move || work(&mut OfflineStore::open(vfs, &path)?));
    done.await.map_err(|source| OpenError::io(dir, source))?
}

/// Checks that the disk has space for one journal segment. If the whole journal was lost, repair
/// creates a new one and would otherwise wait for space forever.
fn check_free_space(env: &Env, config: &JournalConfig) -> Result<(), OpenError> {
    let (dir, needed_bytes) = (&config.dir, config.journal_segment_bytes);
    match env.vfs.available_bytes(dir) {
        Ok(available_bytes) if available_bytes < needed_bytes => Err(OpenError::DiskTooSmall {
            dir: dir.clone(),
            available_bytes,
            needed_bytes,
        }),
        // Continue if the free space cannot be determined.
        Ok(_) | Err(_) => Ok(()),
    }
}
