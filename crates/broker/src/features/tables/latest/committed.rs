//! Finds the newest committed record of each key, by combining the key index with the log beyond it.
//!
//! Invariants:
//! - The log is searched before the index, so a record that becomes stable meanwhile is found in one of them.
//! - The end of a result is that of the index. A watch therefore never passes a transaction that may still commit.
//! - A read waits for the marker of a committed transaction, but not for a transaction that is still running.
//! - A linearizable read of named keys is complete or fails. So is that of a watched prefix. Other reads use the index
//!   alone if the scan would be long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Level, Offset, ProducerId};
use floe_rpc::{KeySelection, Latest, Payload};
use futures::future::try_join_all;

use super::changes::Found;
use super::tail::TailSearch;
use super::{CATCH_UP_LIMIT, changes, confirm_leadership};
use crate::core::Core;
use crate::error::Error;
use crate::features::tables::Tables;
use crate::features::tables::replica::IndexedReplica;
use crate::features::tables::searches::TailKeys;

/// How many open transactions one request asks about at a time.
const CONCURRENT_QUESTIONS: usize = 64;
/// How long a read that is not linearizable waits for coordinators before it treats their transactions as open.
const OPTIONAL_QUESTIONS_LIMIT: Duration = Duration::from_millis(500);
/// The most offsets that are scanned for each page of a prefix, or for a read that is not linearizable.
const SCANNED_OFFSETS_MAX: i64 = 50_000;

/// Whether the request must also search the log between the last stable offset and the high watermark.
fn searches_tail(replica: &IndexedReplica, request: &Latest) -> bool {
    let view = replica.partition.stable_view();
    let offsets = view.high_watermark - view.last_stable_offset;

    match &request.selection {
        KeySelection::Keys(keys) => offsets > 0 && !keys.is_empty(),
        KeySelection::Prefix(_) => (1..=SCANNED_OFFSETS_MAX).contains(&offsets),
    }
}

/// Fails if a watch wants to confirm that its prefix is current, and the tail is too long to search.
fn check_confirmable(replica: &IndexedReplica, request: &Latest) -> Result<(), Error> {
    // Only a watch waits for changes.
    let is_confirmation = request.is_linearizable && request.wait_ms_max > 0;
    if !is_confirmation || !matches!(request.selection, KeySelection::Prefix(_)) {
        return Ok(());
    }

    let view = replica.partition.stable_view();
    if view.high_watermark - view.last_stable_offset > SCANNED_OFFSETS_MAX {
        return Err(Error::BehindTransaction(view.last_stable_offset));
    }
    Ok(())
}

fn is_too_long(request: &Latest, search: &TailSearch<'_>) -> bool {
    !request.is_linearizable && search.unsummarized_offsets() > SCANNED_OFFSETS_MAX
}

/// Finds the keys of one page.
pub(super) async fn find(
    tables: &Tables,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
) -> Result<Found, Error> {
    if !searches_tail(replica, request) {
        check_confirmable(replica, request)?;
        changes::find(&tables.core, replica, request).await
    } else if request.from.is_some() && !request.is_linearizable {
        Box::pin(find_stable_changes(tables, replica, request)).await
    } else {
        Box::pin(find_after_commits(tables, replica, request)).await
    }
}

/// Like [`find`] for named keys, but returns `None` if it would have to ask a coordinator.
pub(super) async fn find_locally(
    tables: &Tables,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
) -> Option<Found> {
    let core = &tables.core;
    if !searches_tail(replica, request) {
        return changes::find(core, replica, request).await.ok();
    }

    let planning = Box::pin(TailSearch::plan(tables, replica, request));
    let search = planning.await.ok()?;
    if !search.open_writers().is_empty() {
        return None;
    }

    Box::pin(combine(core, replica, request, search)).await.ok()
}

/// Finds the keys after the markers of the committed transactions that may have written them have arrived.
async fn find_after_commits(
    tables: &Tables,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
) -> Result<Found, Error> {
    let mut search = TailSearch::plan(tables, replica, request).await?;
    if is_too_long(request, &search) {
        return changes::find(&tables.core, replica, request).await;
    }

    let writers = search.open_writers();
    if !writers.is_empty() && tables.core.feature_level() >= Level::TOPIC_DEFAULTS {
        let give_up_at = if request.is_linearizable {
            None
        } else {
            Some(tables.core.env.clock.now() + OPTIONAL_QUESTIONS_LIMIT)
        };

        for chunk in writers.chunks(CONCURRENT_QUESTIONS) {
            let mut waits = Vec::with_capacity(chunk.len());
            for &(id, first) in chunk {
                waits.push(await_commit(tables, replica, id, first, give_up_at));
            }
            try_join_all(waits).await?;
        }

        // A coordinator may have delivered its marker to a newer leader.
        if request.is_linearizable {
            confirm_leadership(replica).await?;
        }
        search = TailSearch::plan(tables, replica, request).await?;
    }

    combine(&tables.core, replica, request, search).await
}

/// Waits for the marker of the transaction that begins at `first`, if its coordinator has committed it. With
/// `give_up_at`, the transaction counts as open if the coordinator has not responded by then.
async fn await_commit(
    tables: &Tables,
    replica: &IndexedReplica,
    id: ProducerId,
    first: Offset,
    give_up_at: Option<Duration>,
) -> Result<(), Error> {
    let partition = &replica.partition;
    let mut high_watermark = partition.log().watch_high_watermark();

    let waiting = async {
        let asking = Box::pin(tables.transactions.is_committing(id));
        let is_committing = match give_up_at {
            None => asking.await?,
            Some(at) => {
                let left = at.saturating_sub(tables.core.env.clock.now());
                tokio::time::timeout(left, asking).await == Ok(Some(true))
            }
        };

        while is_committing && partition.open_since(id) == Some(first) {
            high_watermark.changed().await.ok()?;
        }
        Some(())
    };

    match tokio::time::timeout(CATCH_UP_LIMIT, waiting).await {
        Ok(Some(())) => Ok(()),
        Ok(None) | Err(_) => Err(Error::BehindTransaction(first)),
    }
}

/// Finds the keys that have changed below the last stable offset. Each has its newest committed record, because the
/// watch may have received that record when it began, and should not go back to an older one. Behind a very long
/// transaction, only the client's memory of delivered keys prevents that.
async fn find_stable_changes(
    tables: &Tables,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
) -> Result<Found, Error> {
    let core = &tables.core;
    let mut found = changes::find(core, replica, request).await?;
    if found.keys.is_empty() {
        return Ok(found);
    }

    let keys = found.keys.iter().map(|(key, _)| Payload(key.clone()));
    let query = Latest {
        from: Some(found.end),
        ..Latest::new(request.key, KeySelection::Keys(keys.collect()))
    };
    let search = TailSearch::plan(tables, replica, &query).await?;
    if is_too_long(request, &search) {
        return Ok(found);
    }

    let newer = combine(core, replica, &query, search).await?;
    let keys: BTreeMap<_, _> = found.keys.drain(..).chain(newer.keys).collect();
    Ok(found.with_keys(keys, newer.resume_after))
}

/// Finishes the search of the log's tail, and merges its keys into those of the index.
async fn combine(
    core: &Core,
    replica: &Arc<IndexedReplica>,
    request: &Latest,
    search: TailSearch<'_>,
) -> Result<Found, Error> {
    let TailKeys {
        keys: newer,
        resume_after,
        ..
    } = search.finish().await?;
    let mut found = changes::find(core, replica, request).await?;

    let omits_deleted =
        request.from.is_none() && matches!(request.selection, KeySelection::Prefix(_));
    let mut keys: BTreeMap<_, _> = found.keys.drain(..).collect();
    for (key, position) in newer {
        // Below its end, the index is at least as recent as the search.
        if position.offset < found.end {
            continue;
        }

        if position.is_tombstone && omits_deleted {
            keys.remove(&key);
        } else {
            keys.insert(key, position.offset);
        }
    }

    Ok(found.with_keys(keys, resume_after))
}
