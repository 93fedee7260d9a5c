//! Assembles one backup as a consistent cut (ADR 76).
//!
//! The controller reads the consumers' progress, then the ends of the partitions, and waits until the leaders have stored
//! the records up to those ends. If they cannot, the backup keeps older progress, and the draft waits for the next backup.
//!
//! Invariants:
//! - A backup lists every partition of its metadata snapshot. One without a report keeps its previous entry.
//! - The metadata is read last, so it knows every topic and schema that a record or a committed offset refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_model::RaftGroupId;
use floe_remote::{Backup, BackupDetails, GroupBackup};

use super::Failure;
use super::collection::{Collector, Reports, positions};
use super::coverage::{covered_groups, groups_of};
use super::draft::{ConsumerProgress, Draft};
use super::new_readers::note_new_readers;
use super::protocol::Request;
use crate::core::remote::store::BackupStore;
use crate::error::Error;
use crate::features::queues::{ShareStarts, saved_share_starts, with_share_starts};
use crate::metadata::METADATA_TIMEOUT;

/// How often a backup goes back for the partitions that were created while it waited.
const LATE_PASSES_MAX: usize = 3;

/// A draft that an earlier backup could not complete. Without it, transactions that overlap each other and outlast every
/// backup would hold the offsets back forever.
pub(super) struct Pending {
    draft: Draft,
    pub(super) begun_at_ms: i64,
}

/// A backup that only lacks the snapshot of `state`.
pub(super) struct Assembled {
    pub(super) backup: Backup,
    pub(super) state: Arc<State>,
    pub(super) pending: Option<Pending>,
    /// The partitions because of which the backup has older progress.
    pub(super) lacking: Vec<RaftGroupId>,
}

/// Waits for the leaders' uploads and copies for about `patience`.
pub(super) async fn assemble(
    collector: &Collector<'_>,
    store: BackupStore<'_>,
    mut pending: Option<Pending>,
    patience: Duration,
) -> Result<Assembled, Failure> {
    let core = &collector.backups.core;
    let mut previous = Draft::continuing(collector.previous, previous_shares(collector).await?);

    let mut progress = Box::pin(read_progress(collector, patience / 2)).await;
    let state = core.confirmer.confirm(METADATA_TIMEOUT).await?;
    let has_all_offsets = progress.offsets.len() == offsets_groups(&state).len();
    for group in covered_groups(&state) {
        progress.starts.entry(group).or_default();
    }
    let mut newest = previous.advanced(progress, state.next_raft_group());

    let (reports, state) = Box::pin(save_partitions(collector, state, patience)).await?;
    if !collector.supports_cuts {
        newest.absorb(&reports, &BTreeSet::new());
        return Ok(finish(newest, state, None));
    }

    let covered = covered_groups(&state).collect();
    let waiting = pending.as_mut().map(|pending| &mut pending.draft);
    for draft in [&mut previous, &mut newest].into_iter().chain(waiting) {
        draft.absorb(&reports, &covered);
    }

    let lacking = newest.lacking(&covered);
    let newest_offsets = newest.offsets.clone();
    let newest = Pending {
        draft: newest,
        begun_at_ms: collector.round.stamp.at_ms,
    };
    let (mut chosen, pending) = match pending {
        _ if lacking.is_empty() => (newest.draft, None),
        Some(older) if older.draft.lacking(&covered).is_empty() => (older.draft, Some(newest)),
        older => {
            let older = older.filter(|older| older.draft.can_complete(&covered));
            let pending = older.unwrap_or(newest);
            // A first backup has no progress to keep. Its cut shows a restore which records are missing.
            let is_first = previous.offsets.is_empty();
            (
                if is_first {
                    pending.draft.clone()
                } else {
                    previous
                },
                Some(pending),
            )
        }
    };

    Box::pin(note_new_readers(
        store,
        &state,
        &mut chosen,
        &newest_offsets,
    ))
    .await?;

    let mut unanswered = partition_groups(&state);
    unanswered.retain(|group| reports.get(group).is_none_or(|report| report.end.is_none()));
    let details = BackupDetails {
        is_current: has_all_offsets && lacking.is_empty(),
        unanswered,
        cut: chosen.cut.take(),
    };
    Ok(Assembled {
        pending,
        lacking,
        ..finish(chosen, state, Some(details))
    })
}

async fn previous_shares(collector: &Collector<'_>) -> Result<ShareStarts, Error> {
    let core = &collector.backups.core;
    if core.metadata.state().shares().is_unused() {
        return Ok(ShareStarts::new());
    }

    // Without a previous backup, a queue that does not report starts again at its first record.
    let snapshot = collector.previous.metadata.clone();
    let decode = move || {
        State::from_snapshot(&snapshot)
            .map(|state| saved_share_starts(&state))
            .unwrap_or_default()
    };
    core.env
        .spawn
        .blocking(decode)
        .await
        .map_err(|_| Error::ShuttingDown)
}

/// The queues come last, because the records that a redrive reopens in them are the output of another reader.
async fn read_progress(collector: &Collector<'_>, patience: Duration) -> ConsumerProgress {
    let backups = collector.backups;
    let mut progress = ConsumerProgress::default();

    let groups = offsets_groups(&backups.core.metadata.state());
    for (group, report) in collector.collect(groups, patience).await {
        progress
            .offsets
            .extend(report.saved.map(|saved| (group, saved)));
    }

    let state = backups.core.metadata.state();
    if collector.supports_cuts {
        let covered = covered_groups(&state).collect();
        for (group, position) in positions(backups, &covered, Request::Starts).await {
            progress
                .starts
                .insert(group, Some(position.log_start_offset));
        }
    }

    progress.shares = backups.queues.share_starts(&state).await;
    progress
}

/// Returns the reports, and metadata that is newer than all of them.
async fn save_partitions(
    collector: &Collector<'_>,
    mut state: Arc<State>,
    mut patience: Duration,
) -> Result<(Reports, Arc<State>), Error> {
    let mut asked = BTreeSet::new();
    let mut reports = Reports::new();

    for _ in 0..=LATE_PASSES_MAX {
        let groups = &partition_groups(&state) - &asked;
        if groups.is_empty() {
            break;
        }

        asked.extend(groups.iter().copied());
        reports.extend(collector.collect(groups, patience).await);
        state = collector
            .backups
            .core
            .confirmer
            .confirm(METADATA_TIMEOUT)
            .await?;
        patience = collector.grace;
    }

    Ok((reports, state))
}

fn finish(draft: Draft, state: Arc<State>, details: Option<BackupDetails>) -> Assembled {
    let select = |groups: BTreeSet<RaftGroupId>,
                  mut entries: BTreeMap<RaftGroupId, GroupBackup>| {
        let entry = |group| (group, entries.remove(&group).unwrap_or_default());
        groups.into_iter().map(entry).collect()
    };

    let backup = Backup {
        metadata: bytes::Bytes::new(),
        next_group: state.next_raft_group(),
        partitions: select(partition_groups(&state), draft.partitions),
        offsets: select(offsets_groups(&state), draft.offsets),
        details,
    };
    Assembled {
        backup,
        state: with_share_starts(state, &draft.shares),
        pending: None,
        lacking: Vec::new(),
    }
}

pub(super) fn partition_groups(state: &State) -> BTreeSet<RaftGroupId> {
    state.topics().flat_map(groups_of).collect()
}

fn offsets_groups(state: &State) -> BTreeSet<RaftGroupId> {
    state
        .offsets_partitions()
        .map(|partition| partition.replica_set.raft_group)
        .collect()
}
