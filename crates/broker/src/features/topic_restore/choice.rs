//! Lists the topics that have had a name in the kept backups, and chooses one of them and its backup.
//!
//! The backups of the clusters from which this one was restored follow its own. This only reads the bucket.
//!
//! Invariants:
//! - A topic that clients may have created in the place of a larger one is restored only if the request names it, or a
//!   time.
//! - A restored topic that no backup has yet stands for its predecessor, and not for a topic that had the name in between.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use floe_metadata::{State, Topic};
use floe_model::ClusterId;
use floe_remote::{BACKUPS_FOLDER, Backup, GroupBackup, Stamp};
use floe_rpc::{BackedUpTopic, EarlierRecords, RestoreTopicWith};

use super::deletion_losses::explain_absence;
use super::final_error;
use super::lineage::{Identity, Lineage};
use crate::core::Core;
use crate::core::remote::restore::{LoadError, unusable};
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;

/// A topic's time of creation is that of a proposal, which is applied or abandoned well within this time.
const CREATION_DELAY_MAX_MS: i64 = 60_000;

/// The chosen backup.
pub(super) struct Source {
    /// The cluster that wrote it.
    pub(super) cluster: ClusterId,
    pub(super) stamp: Stamp,
    pub(super) backup: Backup,
    pub(super) state: State,
    pub(super) topic: Topic,
    /// The newer backups that cannot be read.
    pub(super) losses: Vec<String>,
    /// Every topic that has had the name, newest first.
    pub(super) history: Vec<BackedUpTopic>,
    /// Whether the request is a dry run that would otherwise have been refused as ambiguous.
    pub(super) is_ambiguous: bool,
}

/// A backup in the folder of some cluster.
#[derive(Clone, Copy)]
struct Listed {
    cluster: ClusterId,
    stamp: Stamp,
}

/// The newest of some backups that has one topic.
struct Sighting {
    listed: Listed,
    topic: BackedUpTopic,
    identity: Identity,
    may_be_auto_created: bool,
    /// The errors of the backups just after it, which may have more of the topic.
    unreadable: Vec<String>,
}

/// What some backups have under one name.
#[derive(Default)]
struct Scan {
    /// One for each topic, newest first.
    sightings: Vec<Sighting>,
    /// The errors of the backups before the last sighting.
    unreadable: Vec<String>,
}

/// Finds the newest readable backup of the wanted topic that has not expired, and is not later than the requested time.
pub(super) async fn find(
    core: &Core,
    store: BackupStore<'_>,
    request: &RestoreTopicWith,
) -> Result<Source, Error> {
    let all = list(core, store).await.map_err(final_error)?;
    let latest_ms = request.at_ms.unwrap_or(i64::MAX);
    let (usable, later): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| it.stamp.at_ms <= latest_ms);

    let later = scan(core, store, request, later).await?;
    let usable = scan(core, store, request, usable).await?;
    let mut history: Vec<BackedUpTopic> = Vec::new();
    for sighting in later.sightings.iter().chain(&usable.sightings) {
        if history
            .iter()
            .all(|it| it.topic_id != sighting.topic.topic_id)
        {
            history.push(sighting.topic.clone());
        }
    }

    let candidates = Vec::from_iter(usable.sightings.iter().filter(|it| it.fits(request)));
    let Some(&newest) = candidates.first() else {
        return Err(absence(core, request, &usable));
    };

    let (chosen, rival) = if is_specific(request) {
        (newest, None)
    } else {
        let lineage = Lineage::read(&core.metadata.state(), store, &request.name).await;
        let identities = Vec::from_iter(candidates.iter().map(|it| it.identity));
        match lineage.continued(&identities) {
            Some(index) => (candidates[index], None),
            None => (newest, rival_of_newest(&candidates)),
        }
    };

    let mut losses = Vec::new();
    if let Some(rival) = rival {
        let reason = describe_ambiguity(&chosen.topic, &rival.topic);
        if !request.is_dry_run {
            return Err(Error::invalid_request(reason));
        }
        // A client of an earlier release learns of the refusal only in this way.
        losses.push(reason);
    }
    for error in &chosen.unreadable {
        losses.push(format!("a newer backup is unreadable: {error}"));
    }

    let (backup, state) = load(core, store, chosen.listed)
        .await
        .map_err(final_error)?;
    let topic = state.topic(&chosen.topic.topic_id).ok_or(Error::Internal)?;

    Ok(Source {
        cluster: chosen.listed.cluster,
        stamp: chosen.listed.stamp,
        backup,
        topic: topic.clone(),
        state,
        losses,
        history,
        is_ambiguous: rival.is_some(),
    })
}

/// The largest topic in whose place clients may have created the first of the `candidates`. A topic that a later
/// candidate continues does not count.
fn rival_of_newest<'a>(candidates: &[&'a Sighting]) -> Option<&'a Sighting> {
    let newest = candidates.first().filter(|it| it.may_be_auto_created)?;

    let mut groups = BTreeSet::new();
    candidates
        .iter()
        .copied()
        .filter(|it| groups.insert((it.listed.cluster, it.identity.first_group)))
        .filter(|it| it.topic.records > newest.topic.records)
        .min_by_key(|it| Reverse(it.topic.records))
}

/// The cluster's own backups, and then those of its ancestors, each newest first.
async fn list(core: &Core, own: BackupStore<'_>) -> Result<Vec<Listed>, BackupError> {
    let state = core.metadata.state();
    let mut all = Vec::new();

    for cluster in [state.ancestors(), &[own.cluster]].concat() {
        let mut stamps = BackupStore { cluster, ..own }
            .stamps(BACKUPS_FOLDER)
            .await?;
        if cluster == own.cluster {
            stamps.retain(|stamp| stamp.at_ms >= state.restores().expired_before_ms());
        }
        all.extend(stamps.into_iter().map(|stamp| Listed { cluster, stamp }));
    }

    all.reverse();
    Ok(all)
}

async fn load(
    core: &Core,
    own: BackupStore<'_>,
    listed: Listed,
) -> Result<(Backup, State), LoadError> {
    let store = BackupStore {
        cluster: listed.cluster,
        ..own
    };
    let backup = store.backup(listed.stamp).await?;

    let snapshot = backup.metadata.clone();
    let decode = move || State::from_snapshot(&snapshot);
    let state = core.env.spawn.blocking(decode).await?.map_err(unusable)?;
    Ok((backup, state))
}

/// Reads the `backups`, except for those that a topic which has been found must fill.
async fn scan(
    core: &Core,
    store: BackupStore<'_>,
    request: &RestoreTopicWith,
    backups: Vec<Listed>,
) -> Result<Scan, Error> {
    let mut found = Scan::default();

    for listed in backups {
        if found.sightings.last().is_some_and(|it| it.spans(listed)) {
            continue;
        }

        let (backup, state) = match load(core, store, listed).await {
            Ok(loaded) => loaded,
            Err(LoadError::Bucket(error)) if !error.is_of_object() => {
                return Err(final_error(error));
            }
            Err(error) => {
                found.unreadable.push(error.to_string());
                continue;
            }
        };
        let Some(topic) = state.topic_named(&request.name) else {
            continue;
        };

        let is_restored = state.restores().is_restored(&topic.topic_id);
        found.sightings.push(Sighting {
            listed,
            topic: BackedUpTopic {
                topic_id: topic.topic_id,
                created_at_ms: topic.created_at_ms,
                backup_at_ms: listed.stamp.at_ms,
                records: entries_of(topic, &backup)
                    .map(GroupBackup::restored_count)
                    .sum(),
                exists: core.metadata.state().topic(&topic.topic_id).is_some(),
            },
            identity: Identity::of(topic),
            may_be_auto_created: topic.config.may_be_auto_created() && !is_restored,
            unreadable: std::mem::take(&mut found.unreadable),
        });
    }

    found.sightings.dedup_by_key(|it| it.topic.topic_id);
    Ok(found)
}

impl Sighting {
    /// A replacement means a deleted topic, unless the request says otherwise.
    fn fits(&self, request: &RestoreTopicWith) -> bool {
        match request.source_id {
            Some(id) => id == self.topic.topic_id,
            None => !(self.topic.exists && request.replaces && request.at_ms.is_none()),
        }
    }

    /// Whether the topic already had the name when an `older` backup was written.
    fn spans(&self, older: Listed) -> bool {
        let named_since_ms = self.topic.created_at_ms + CREATION_DELAY_MAX_MS;
        older.cluster == self.listed.cluster && older.stamp.at_ms > named_since_ms
    }
}

fn entries_of<'a>(topic: &'a Topic, backup: &'a Backup) -> impl Iterator<Item = &'a GroupBackup> {
    let groups = topic.partitions.iter().map(|it| it.replica_set.raft_group);
    groups.filter_map(|group| backup.partitions.get(&group))
}

fn is_specific(request: &RestoreTopicWith) -> bool {
    request.source_id.is_some() || request.at_ms.is_some()
}

/// The error for a request that fits none of the `usable` backups.
fn absence(core: &Core, request: &RestoreTopicWith, usable: &Scan) -> Error {
    // An unreadable backup may be the only one with the topic.
    if let Some(error) = usable.unreadable.last() {
        return Error::invalid_request(error.clone());
    }

    let name = &request.name;
    let when = request.at_ms.map_or("", |_| " at or before that time");
    let wanted = match request.source_id {
        Some(id) => format!("the topic '{name}' with the id {id}"),
        None if usable.sightings.is_empty() => format!("the topic '{name}'"),
        None => format!("a deleted topic '{name}', and rewinding the existing one needs --at"),
    };

    // Otherwise, another request can still bring records back.
    let reason = if usable.sightings.is_empty() && request.at_ms.is_none() {
        explain_absence(&core.metadata.state(), name)
    } else {
        String::new()
    };

    Error::invalid_request(format!("no backup{when} has {wanted}{reason}"))
}

/// This fits into the 256 bytes that an error has on the wire.
fn describe_ambiguity(newest: &BackedUpTopic, earlier: &BackedUpTopic) -> String {
    format!(
        "clients may have created the topic again; pass --topic-id {} for an earlier one with {} records, or {} for the later one with {} (--dry-run lists all)",
        earlier.topic_id, earlier.records, newest.topic_id, newest.records
    )
}

/// The older backup with the most records that the `source` no longer has. After a wrong retention or an accidental
/// compaction, that is the last one before the change.
pub(super) async fn earlier_records(
    core: &Core,
    store: BackupStore<'_>,
    source: &Source,
) -> Result<Option<EarlierRecords>, LoadError> {
    let is_untrimmed = |saved: &GroupBackup| saved.restored_offsets().start.0 == 0;
    let mut may_be_compacted = source.topic.config.requires_keys();
    if !may_be_compacted && entries_of(&source.topic, &source.backup).all(is_untrimmed) {
        return Ok(None);
    }

    let mut stamps = store.stamps(BACKUPS_FOLDER).await?;
    stamps.retain(|stamp| *stamp < source.stamp);

    let mut best: Option<EarlierRecords> = None;
    while let Some(stamp) = stamps.pop() {
        let older = match store.backup(stamp).await {
            Err(error) if error.is_of_object() => continue,
            older => older?,
        };
        if entries_of(&source.topic, &older).next().is_none() {
            break;
        }

        // A backup may lack the partitions that were added later, which come last.
        let pairs =
            entries_of(&source.topic, &older).zip(entries_of(&source.topic, &source.backup));
        let mut records: u64 = pairs
            .map(|(older, chosen)| count_before(older, chosen))
            .sum();

        // Compaction leaves the offsets, so only the settings show which backup it has not touched.
        if may_be_compacted && was_compacted_later(core, source, &older).await {
            may_be_compacted = false;
            records = entries_of(&source.topic, &older)
                .map(GroupBackup::restored_count)
                .sum();
        }
        if records > best.as_ref().map_or(0, |it| it.records) {
            best = Some(EarlierRecords {
                backup_at_ms: stamp.at_ms,
                records,
            });
        }
    }
    Ok(best)
}

/// Whether the topic's compaction has begun, or has become stricter, between an `older` backup and the `source`.
async fn was_compacted_later(core: &Core, source: &Source, older: &Backup) -> bool {
    let snapshot = older.metadata.clone();
    let decoded = core
        .env
        .spawn
        .blocking(move || State::from_snapshot(&snapshot))
        .await;
    let Ok(Ok(state)) = decoded else {
        return false;
    };

    let earlier = state.topic(&source.topic.topic_id);
    earlier.is_some_and(|old| {
        source
            .state
            .earlier_deletion(old, &source.topic)
            .compacts_sooner
    })
}

/// How many of the offsets that `older` restores precede those of `chosen`.
fn count_before(older: &GroupBackup, chosen: &GroupBackup) -> u64 {
    let offsets = older.restored_offsets();
    let end = offsets.end.min(chosen.restored_offsets().start);

    (end.0 - offsets.start.0).max(0).unsigned_abs()
}
