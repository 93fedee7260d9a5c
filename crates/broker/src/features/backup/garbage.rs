//! The objects that one sweep may delete, and those that it finds to be missing.
//!
//! Invariant: the newest backup nominates objects, and the other kept backups can only spare them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_env::UNFINISHED_SUFFIX;
use floe_metadata::State;
use floe_model::{ClusterId, Offset, RaftGroupId};
use floe_remote::{
    BACKUPS_FOLDER, Backup, CHUNKS_FOLDER, Chunk, GroupBackup, ObjectName, RemoteObject, Stamp,
    Verdict, group_folder,
};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use crate::core::remote::store::{BackupError, BackupStore, DELETE_BATCH_OBJECTS};

/// How many partitions are examined at a time. Each holds its listing in memory.
const CONCURRENT_PARTITIONS: usize = 8;
/// How many copy indexes are read at a time. Each kept backup has one for every compacted partition that has changed.
const CONCURRENT_INDEXES: usize = 32;

/// What the newest backup refers to, and the bucket lacks.
#[derive(Default)]
pub(super) struct Missing {
    pub(super) objects: BTreeMap<RaftGroupId, MissingObjects>,
    /// The Raft groups whose copy lacks a chunk.
    pub(super) copies: BTreeSet<RaftGroupId>,
}

/// The missing objects of one partition.
pub(super) struct MissingObjects {
    pub(super) first_name: String,
    /// From the start of the first one to the end of the last one.
    pub(super) offsets: Range<Offset>,
}

impl MissingObjects {
    /// The object's footer lists those before it, so these are lost too.
    fn up_to(name: &str) -> Self {
        let object = name.rsplit('/').next().and_then(ObjectName::parse);
        Self {
            first_name: name.to_owned(),
            offsets: Offset::ZERO..object.map_or(Offset(i64::MAX), |object| object.next_offset),
        }
    }
}

/// The folder that holds the objects of a partition which one cluster has uploaded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PartitionFolder {
    cluster: ClusterId,
    group: RaftGroupId,
}

/// The candidates for deletion.
#[derive(Default)]
pub(super) struct Garbage {
    objects: BTreeMap<PartitionFolder, Vec<ObjectName>>,
    chunks: BTreeSet<Stamp>,
    /// For each partition, the last copy index whose chunks have been spared.
    indexes: BTreeMap<RaftGroupId, Vec<Chunk>>,
    /// The partitions that have left tiering, so that none of their old objects can still enter a manifest.
    untiered: BTreeSet<RaftGroupId>,
    /// The objects that no backup of this cluster can refer to.
    others: Vec<String>,
}

impl Garbage {
    pub(super) fn new(state: &State, newest: &Backup, before_ms: i64) -> Self {
        let has_no_objects = |group: &RaftGroupId| {
            let saved = newest.partitions.get(group);
            saved.is_some_and(|saved| saved.manifest.is_none() && saved.at_ms >= before_ms)
        };
        let untiered = state
            .topics()
            .filter(|topic| !topic.config.is_tiered())
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.replica_set.raft_group)
            .filter(has_no_objects)
            .collect();

        Self {
            untiered,
            ..Self::default()
        }
    }

    /// Nominates the old objects in the cluster's own folder that `newest` does not need.
    pub(super) async fn find(
        &mut self,
        store: BackupStore<'_>,
        newest: &Backup,
        before_ms: i64,
        missing: &mut Missing,
    ) -> Result<(), BackupError> {
        // The backups are listed only for their interrupted uploads.
        self.list(store, BACKUPS_FOLDER, before_ms).await?;
        let names = self.list(store, CHUNKS_FOLDER, before_ms).await?;
        let chunks: BTreeSet<_> = names.iter().filter_map(|name| Stamp::parse(name)).collect();

        let groups: Vec<_> = newest.partitions.keys().copied().collect();
        let lost: Vec<_> = stream::iter(groups)
            .map(|group| lost_copy(store, group, &newest.partitions[&group], &chunks))
            .buffer_unordered(CONCURRENT_INDEXES)
            .try_collect()
            .await?;
        missing.copies.extend(lost.into_iter().flatten());

        self.chunks = chunks
            .into_iter()
            .filter(|chunk| chunk.at_ms < before_ms)
            .collect();
        self.find_objects(store, newest, before_ms, missing).await
    }

    /// Like [`Self::find`], for the folder of a cluster from which this one was restored.
    pub(super) async fn find_inherited(
        &mut self,
        store: BackupStore<'_>,
        newest: &Backup,
        before_ms: i64,
        missing: &mut Missing,
    ) -> Result<(), BackupError> {
        // A restore has downloaded the chunks that it needed.
        let chunks = self.list(store, CHUNKS_FOLDER, before_ms).await?;
        let chunks = chunks.iter().filter_map(|name| Stamp::parse(name));
        self.others
            .extend(chunks.map(|chunk| chunk.name(store.cluster, CHUNKS_FOLDER)));

        self.find_objects(store, newest, before_ms, missing).await
    }

    /// Lists a folder, and nominates what interrupted uploads have left there.
    async fn list(
        &mut self,
        store: BackupStore<'_>,
        folder: &str,
        before_ms: i64,
    ) -> Result<Vec<String>, BackupError> {
        let names = store.list(folder).await?.objects;
        self.nominate_unfinished(store.cluster, folder, &names, before_ms);
        Ok(names)
    }

    fn nominate_unfinished(
        &mut self,
        cluster: ClusterId,
        folder: &str,
        names: &[String],
        before_ms: i64,
    ) {
        for name in names {
            let Some(stem) = name.strip_suffix(UNFINISHED_SUFFIX) else {
                continue;
            };

            let stamp =
                Stamp::parse(stem).or_else(|| ObjectName::parse(stem).map(|object| object.stamp));
            if stamp.is_some_and(|stamp| stamp.at_ms < before_ms) {
                self.others.push(format!("{cluster}/{folder}/{name}"));
            }
        }
    }

    /// Nominates the old objects of partitions that `newest` does not need, and notes the needed ones that are missing.
    async fn find_objects(
        &mut self,
        store: BackupStore<'_>,
        newest: &Backup,
        before_ms: i64,
        missing: &mut Missing,
    ) -> Result<(), BackupError> {
        let folders = store.list("").await?.folders;
        let ids = folders
            .iter()
            .filter_map(|folder| u64::from_str_radix(folder, 16).ok());
        let mut groups: BTreeSet<_> = ids.map(RaftGroupId).collect();

        // A partition that has lost all its objects has no folder.
        for (&group, saved) in &newest.partitions {
            if saved.manifest.is_some() {
                groups.insert(group);
            }
        }

        let mut surveys = stream::iter(groups)
            .map(|group| Survey::of(store, newest, group))
            .buffer_unordered(CONCURRENT_PARTITIONS);
        while let Some(survey) = surveys.try_next().await? {
            let Survey {
                group,
                names,
                listed,
                absent,
            } = survey;
            self.nominate_unfinished(store.cluster, &group_folder(group), &names, before_ms);
            if let Some(absent) = absent {
                missing.objects.insert(group, absent);
            }

            let mut stored = sorted_objects(&names);
            stored.retain(|object| object.stamp.at_ms < before_ms);
            keep_dead(
                &mut stored,
                newest,
                group,
                listed.as_deref(),
                &self.untiered,
            );
            if !stored.is_empty() {
                let folder = PartitionFolder {
                    cluster: store.cluster,
                    group,
                };
                self.objects.insert(folder, stored);
            }
        }
        Ok(())
    }

    /// Withdraws everything that `backup` needs.
    pub(super) async fn spare(
        &mut self,
        store: BackupStore<'_>,
        backup: &Backup,
    ) -> Result<(), BackupError> {
        for chunk in backup.offsets.values().flat_map(|saved| &saved.file) {
            self.chunks.remove(&chunk.stamp);
        }

        self.spare_copies(store, backup).await?;

        let untiered = &self.untiered;
        let needless = |(folder, mut objects): (PartitionFolder, Vec<ObjectName>)| async move {
            let group = folder.group;
            let listed = listed_among(store, backup, group, &objects).await?;
            keep_dead(&mut objects, backup, group, listed.as_deref(), untiered);
            Ok::<_, BackupError>((folder, objects))
        };
        self.objects = stream::iter(std::mem::take(&mut self.objects))
            .map(needless)
            .buffer_unordered(CONCURRENT_PARTITIONS)
            .try_collect()
            .await?;
        Ok(())
    }

    async fn spare_copies(
        &mut self,
        store: BackupStore<'_>,
        backup: &Backup,
    ) -> Result<(), BackupError> {
        if self.chunks.is_empty() {
            return Ok(());
        }

        let mut changed = Vec::new();
        for (&group, saved) in &backup.partitions {
            if self.indexes.get(&group) != Some(&saved.file) {
                self.indexes.insert(group, saved.file.clone());
                changed.push(group);
            }
        }

        let mut copies = stream::iter(changed)
            .map(|group| chunks_of(store, &backup.partitions[&group]))
            .buffer_unordered(CONCURRENT_INDEXES);
        while let Some(chunks) = copies.try_next().await? {
            for chunk in chunks {
                self.chunks.remove(&chunk.stamp);
            }
        }
        Ok(())
    }

    /// Returns the number of deleted objects.
    pub(super) async fn delete(mut self, store: BackupStore<'_>) -> Result<usize, BackupError> {
        let chunks = self.chunks.iter();
        self.others
            .extend(chunks.map(|chunk| chunk.name(store.cluster, CHUNKS_FOLDER)));

        // Partitions share requests, but only a few names are built at a time.
        let mut names = self.others;
        let mut count = names.len();
        for (PartitionFolder { cluster, group }, objects) in self.objects {
            names.extend(objects.iter().map(|object| object.name(cluster, group)));
            count += objects.len();

            if names.len() >= DELETE_BATCH_OBJECTS {
                store.delete(&names).await?;
                names.clear();
            }
        }

        store.delete(&names).await?;
        Ok(count)
    }
}

/// What one cluster's folder and the newest backup have of a partition.
struct Survey {
    group: RaftGroupId,
    /// Everything in the partition's folder.
    names: Vec<String>,
    /// The objects that the backup lists, unless a footer is lost.
    listed: Option<Vec<RemoteObject>>,
    absent: Option<MissingObjects>,
}

impl Survey {
    async fn of(
        store: BackupStore<'_>,
        newest: &Backup,
        group: RaftGroupId,
    ) -> Result<Self, BackupError> {
        let names = store.list(&group_folder(group)).await?.objects;
        let listed = listed_by(store, newest, group, Offset::ZERO..Offset(i64::MAX)).await?;
        let (listed, absent) = match listed {
            Ok(listed) => {
                let absent = absent(store, group, &listed, &names).await?;
                (Some(listed), absent)
            }
            Err(missing) => (None, Some(missing)),
        };

        Ok(Self {
            group,
            names,
            listed,
            absent,
        })
    }
}

fn sorted_objects(names: &[String]) -> Vec<ObjectName> {
    let mut objects: Vec<_> = names
        .iter()
        .filter_map(|name| ObjectName::parse(name))
        .collect();
    objects.sort();
    objects
}

/// Returns `group` if its copy lacks a chunk. The listing `stored` may be stale, so it asks again.
async fn lost_copy(
    store: BackupStore<'_>,
    group: RaftGroupId,
    saved: &GroupBackup,
    stored: &BTreeSet<Stamp>,
) -> Result<Option<RaftGroupId>, BackupError> {
    let needed = match chunks_of(store, saved).await {
        Err(error) if error.is_of_object() => saved.file.clone(),
        needed => needed?,
    };

    for chunk in &needed {
        if !stored.contains(&chunk.stamp)
            && let Err(error) = store.chunk(chunk).await
            && error.is_of_object()
        {
            return Ok(Some(group));
        }
    }
    Ok(None)
}

/// The chunks of a partition's copy, including those of its index.
async fn chunks_of(store: BackupStore<'_>, saved: &GroupBackup) -> Result<Vec<Chunk>, BackupError> {
    let index = store.copy_index(&saved.file).await?.unwrap_or_default();
    Ok(saved.file.iter().chain(index.chunks()).copied().collect())
}

/// The objects within `offsets` that the backup lists, sorted. The inner error means that a footer is lost.
async fn listed_by(
    store: BackupStore<'_>,
    backup: &Backup,
    group: RaftGroupId,
    offsets: Range<Offset>,
) -> Result<Result<Vec<RemoteObject>, MissingObjects>, BackupError> {
    let Some(saved) = backup.partitions.get(&group) else {
        return Ok(Ok(Vec::new()));
    };

    match store.objects(group, saved, offsets).await {
        Err(error) if error.is_of_object() => Ok(Err(MissingObjects::up_to(error.name()))),
        listed => listed.map(Ok),
    }
}

/// As much of the backup's list as its verdicts on `objects` depend on. It is `None` if none does, or a footer is lost.
async fn listed_among(
    store: BackupStore<'_>,
    backup: &Backup,
    group: RaftGroupId,
    objects: &[ObjectName],
) -> Result<Option<Vec<RemoteObject>>, BackupError> {
    let bases: BTreeSet<_> = objects
        .iter()
        .filter(|object| backup.judge(group, object) == Verdict::DeadUnlessListed)
        .map(|object| object.base_offset)
        .collect();
    let Some((&first, &last)) = bases.first().zip(bases.last()) else {
        return Ok(None);
    };

    Ok(listed_by(store, backup, group, first..last + 1).await?.ok())
}

/// Removes the objects that `backup` may need. `listed` is `None` if its objects are not known.
fn keep_dead(
    objects: &mut Vec<ObjectName>,
    backup: &Backup,
    group: RaftGroupId,
    listed: Option<&[RemoteObject]>,
    untiered: &BTreeSet<RaftGroupId>,
) {
    objects.retain(|object| match backup.judge(group, object) {
        Verdict::Dead => true,
        Verdict::Alive => untiered.contains(&group),
        Verdict::DeadUnlessListed => listed.is_some_and(|listed| !is_listed(object, listed)),
    });
}

fn is_listed(name: &ObjectName, listed: &[RemoteObject]) -> bool {
    let index = listed.binary_search_by_key(&name.base_offset, |object| object.base_offset);
    index.is_ok_and(|index| ObjectName::of(&listed[index]) == *name)
}

/// The `listed` objects that do not exist, given the `names` in the folder of `store`. A listing may be stale, so it asks
/// again for the first one.
async fn absent(
    store: BackupStore<'_>,
    group: RaftGroupId,
    listed: &[RemoteObject],
    names: &[String],
) -> Result<Option<MissingObjects>, BackupError> {
    // A restored cluster has inherited objects in the folders of its ancestors.
    let mut stored = BTreeMap::from([(store.cluster, sorted_objects(names))]);
    let mut others: BTreeSet<_> = listed.iter().map(|object| object.cluster).collect();
    others.remove(&store.cluster);
    for cluster in others {
        let other = BackupStore { cluster, ..store };
        let listing = other.list(&group_folder(group)).await?;
        stored.insert(cluster, sorted_objects(&listing.objects));
    }

    let is_absent = |object: &&RemoteObject| {
        let name = ObjectName::of(object);
        stored[&object.cluster].binary_search(&name).is_err()
    };
    let absent: Vec<_> = listed.iter().filter(is_absent).collect();
    let Some(last) = absent.last() else {
        return Ok(None);
    };

    for object in &absent {
        match store.footer(group, object).await {
            Ok(_) => {}
            Err(error) if error.is_of_object() => {
                return Ok(Some(MissingObjects {
                    first_name: object.name(group),
                    offsets: object.base_offset..last.next_offset,
                }));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
