//! Assembles one backup as a consistent cut (ADR 118).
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
use crate::features::queues::{
    ShareStarts, include_reopened, saved_share_starts, with_share_starts,
};
use crate::metadata::METADATA_TIMEOUT;

/// How often a backup goes back for the partitions that were created while it waited.
const LATE_PASSES_MAX: usize = 3;

/// A draft that an earlier backup could not complete. Without it, transactions that overlap each other and outlast every
/// backup would hold the offsets back forever.
#[derive(Clone)]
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

/// Collects the content of one backup. Waits for the leaders' uploads and copies for about `patience`.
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

    // This is the last chance for a closed partition's records, so a client's trim of it counts like retention.
    let covered: BTreeSet<_> = covered_groups(&state).collect();
    let mut keeps_trimmed = covered.clone();
    keeps_trimmed.retain(|group| !collector.is_closed(*group));

    let waiting = pending.as_mut().map(|pending| &mut pending.draft);
    for draft in [&mut previous, &mut newest].into_iter().chain(waiting) {
        draft.absorb(&reports, &keeps_trimmed);
    }

    let lacking = newest.lacking(&covered);
    let newest_offsets = newest.offsets.clone();
    let newest_shares = newest.shares.clone();
    let newest = Pending {
        draft: newest,
        begun_at_ms: collector.round.stamp.at_ms,
    };
    let Choice {
        mut chosen,
        pending,
    } = if lacking.is_empty() {
        Choice {
            chosen: newest.draft,
            pending: None,
        }
    } else {
        choose_fallback(newest, pending, previous, &covered)
    };

    include_reopened(&state, &mut chosen.shares, &newest_shares);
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

/// The draft that a backup stores, and the one that a later backup may complete.
struct Choice {
    chosen: Draft,
    pending: Option<Pending>,
}

/// Decides what to store if the `newest` draft is incomplete. `previous` has the progress of the previous backup.
fn choose_fallback(
    newest: Pending,
    older: Option<Pending>,
    previous: Draft,
    covered: &BTreeSet<RaftGroupId>,
) -> Choice {
    let pending = match older {
        Some(older) if older.draft.lacking(covered).is_empty() => {
            return Choice {
                chosen: older.draft,
                pending: Some(newest),
            };
        }
        Some(older) if older.draft.can_complete(covered) => older,
        Some(_) | None => newest,
    };

    // A first backup has no progress to keep. Its cut shows a restore which records are missing.
    let chosen = if previous.offsets.is_empty() {
        pending.draft.clone()
    } else {
        previous
    };
    Choice {
        chosen,
        pending: Some(pending),
    }
}

/// The start offsets of the queues in the previous backup.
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

    // A final backup accepts older copies of other partitions, so that frequent deletions cannot starve a long copy.
    let mut of_offsets = *collector;
    of_offsets.round.needs_new_copies |= collector.closed.is_some();

    let groups = offsets_groups(&backups.core.metadata.state());
    for (group, report) in of_offsets.collect(groups, patience).await {
        if let Some(saved) = report.saved {
            progress.offsets.insert(group, saved);
        }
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
    let core = &collector.backups.core;
    let mut asked = BTreeSet::new();
    let mut reports = Reports::new();

    for _ in 0..=LATE_PASSES_MAX {
        let groups = &partition_groups(&state) - &asked;
        if groups.is_empty() {
            break;
        }

        asked.extend(groups.iter().copied());
        reports.extend(collector.collect(groups, patience).await);

        // Partitions that were created meanwhile get a shorter pass.
        state = core.confirmer.confirm(METADATA_TIMEOUT).await?;
        patience = collector.grace;
    }

    Ok((reports, state))
}

fn finish(draft: Draft, state: Arc<State>, details: Option<BackupDetails>) -> Assembled {
    let backup = Backup {
        metadata: bytes::Bytes::new(),
        next_group: state.next_raft_group(),
        partitions: entries_for(partition_groups(&state), draft.partitions),
        offsets: entries_for(offsets_groups(&state), draft.offsets),
        details,
    };

    Assembled {
        backup,
        state: with_share_starts(state, &draft.shares),
        pending: None,
        lacking: Vec::new(),
    }
}

/// One entry for each of `groups`, which is empty if no leader has reported the Raft group.
fn entries_for(
    groups: BTreeSet<RaftGroupId>,
    mut reported: BTreeMap<RaftGroupId, GroupBackup>,
) -> BTreeMap<RaftGroupId, GroupBackup> {
    let entry = |group| (group, reported.remove(&group).unwrap_or_default());
    groups.into_iter().map(entry).collect()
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
