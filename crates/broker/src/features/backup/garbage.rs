//! The objects that one sweep may delete, and those that it finds to be missing.
//!
//! Invariant: the newest backup nominates objects, and the other kept backups can only spare them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_env::UNFINISHED_SUFFIX;
use floe_model::{ClusterId, Offset, RaftGroupId};
use floe_remote::{
    BACKUPS_FOLDER, Backup, CHUNKS_FOLDER, Chunk, GroupBackup, ObjectName, RemoteObject, Stamp,
    Verdict, group_folder,
};

use crate::core::remote::store::{BackupError, BackupStore};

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
            offsets: Offset::ZERO..object.map_or(Offset(i64::MAX), |it| it.next_offset),
        }
    }
}

#[derive(Default)]
pub(super) struct Garbage {
    objects: BTreeMap<(ClusterId, RaftGroupId), Vec<ObjectName>>,
    chunks: BTreeSet<Stamp>,
    /// The copy indexes whose chunks have been spared.
    indexes: BTreeSet<Vec<Stamp>>,
    /// The objects that no backup of this cluster can refer to.
    others: Vec<String>,
}

impl Garbage {
    /// Nominates the old objects in the cluster's own folder that `newest` does not need.
    pub(super) async fn find(
        &mut self,
        store: BackupStore<'_>,
        newest: &Backup,
        before_ms: i64,
        missing: &mut Missing,
    ) -> Result<(), BackupError> {
        self.list(store, BACKUPS_FOLDER, before_ms).await?;
        let chunks = self.list(store, CHUNKS_FOLDER, before_ms).await?;
        let chunks: BTreeSet<_> = chunks.iter().filter_map(|it| Stamp::parse(it)).collect();
        for (group, saved) in &newest.partitions {
            let needed = match chunks_of(store, saved).await {
                Err(error) if error.is_of_object() => saved.file.clone(),
                needed => needed?,
            };
            for chunk in needed.iter().filter(|it| !chunks.contains(&it.stamp)) {
                if store.chunk(chunk).await.is_err_and(|it| it.is_of_object()) {
                    missing.copies.insert(*group);
                    break;
                }
            }
        }
        self.chunks = chunks
            .into_iter()
            .filter(|it| it.at_ms < before_ms)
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
            .extend(chunks.map(|it| it.name(store.cluster, CHUNKS_FOLDER)));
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
        let is_abandoned = |name: &&String| {
            let stem = name.strip_suffix(UNFINISHED_SUFFIX).unwrap_or_default();
            let stamp = Stamp::parse(stem).or_else(|| Some(ObjectName::parse(stem)?.stamp));
            stamp.is_some_and(|stamp| stamp.at_ms < before_ms)
        };
        let abandoned = names.iter().filter(is_abandoned);
        self.others
            .extend(abandoned.map(|name| format!("{}/{folder}/{name}", store.cluster)));
        Ok(names)
    }

    async fn find_objects(
        &mut self,
        store: BackupStore<'_>,
        newest: &Backup,
        before_ms: i64,
        missing: &mut Missing,
    ) -> Result<(), BackupError> {
        let folders = store.list("").await?.folders;
        let groups = folders
            .iter()
            .filter_map(|it| u64::from_str_radix(it, 16).ok());
        let tiered = newest
            .partitions
            .iter()
            .filter(|(_, it)| it.manifest.is_some());
        let groups = groups
            .map(RaftGroupId)
            .chain(tiered.map(|(group, _)| *group));
        for group in groups.collect::<BTreeSet<_>>() {
            let names = self.list(store, &group_folder(group), before_ms).await?;
            let mut stored: Vec<_> = names
                .iter()
                .filter_map(|it| ObjectName::parse(it))
                .collect();
            stored.sort();
            let listed = listed_by(store, newest, group, Offset::ZERO..Offset(i64::MAX)).await?;
            let absent = match &listed {
                Ok(listed) => absent(store, group, listed, &stored).await,
                Err(name) => Some(MissingObjects::up_to(name)),
            };
            missing.objects.extend(absent.map(|it| (group, it)));
            stored.retain(|object| object.stamp.at_ms < before_ms);
            keep_dead(&mut stored, newest, group, listed.as_deref().ok());
            if !stored.is_empty() {
                self.objects.insert((store.cluster, group), stored);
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
        for saved in backup.partitions.values() {
            if self
                .indexes
                .insert(saved.file.iter().map(|it| it.stamp).collect())
            {
                for chunk in chunks_of(store, saved).await? {
                    self.chunks.remove(&chunk.stamp);
                }
            }
        }
        for (&(_, group), objects) in &mut self.objects {
            let doubtful = objects
                .iter()
                .filter(|it| backup.judge(group, it) == Verdict::DeadUnlessListed);
            let bases: BTreeSet<_> = doubtful.map(|it| it.base_offset).collect();
            let listed = match bases.first().zip(bases.last()) {
                Some((first, last)) => listed_by(store, backup, group, *first..*last + 1)
                    .await?
                    .ok(),
                None => None,
            };
            keep_dead(objects, backup, group, listed.as_deref());
        }
        Ok(())
    }

    /// Returns the number of deleted objects.
    pub(super) async fn delete(mut self, store: BackupStore<'_>) -> Result<usize, BackupError> {
        let chunks = self.chunks.iter();
        self.others
            .extend(chunks.map(|it| it.name(store.cluster, CHUNKS_FOLDER)));
        store.delete(&self.others).await?;
        let mut count = self.others.len();
        for ((cluster, group), objects) in self.objects {
            let names: Vec<_> = objects.iter().map(|it| it.name(cluster, group)).collect();
            store.delete(&names).await?;
            count += names.len();
        }
        Ok(count)
    }
}

/// The chunks of a partition's copy, including those of its index.
async fn chunks_of(store: BackupStore<'_>, saved: &GroupBackup) -> Result<Vec<Chunk>, BackupError> {
    let index = store.copy_index(&saved.file).await?.unwrap_or_default();
    Ok(saved.file.iter().chain(index.chunks()).copied().collect())
}

/// The objects within `offsets` that the backup lists, sorted. The inner error names an object whose footer is lost.
async fn listed_by(
    store: BackupStore<'_>,
    backup: &Backup,
    group: RaftGroupId,
    offsets: Range<Offset>,
) -> Result<Result<Vec<RemoteObject>, String>, BackupError> {
    let Some(saved) = backup.partitions.get(&group) else {
        return Ok(Ok(Vec::new()));
    };
    match store.objects(group, saved, offsets).await {
        Err(error) if error.is_of_object() => Ok(Err(error.name().to_owned())),
        listed => listed.map(Ok),
    }
}

/// Removes the objects that `backup` may need. `listed` is `None` if its objects are not known.
fn keep_dead(
    objects: &mut Vec<ObjectName>,
    backup: &Backup,
    group: RaftGroupId,
    listed: Option<&[RemoteObject]>,
) {
    objects.retain(|object| match backup.judge(group, object) {
        Verdict::Dead => true,
        Verdict::Alive => false,
        Verdict::DeadUnlessListed => listed.is_some_and(|listed| {
            let place = listed.binary_search_by_key(&object.base_offset, |it| it.base_offset);
            !place.is_ok_and(|place| ObjectName::of(&listed[place]) == *object)
        }),
    });
}

/// The `listed` objects of this folder that do not exist. A listing may be stale, so it asks again for the first one.
async fn absent(
    store: BackupStore<'_>,
    group: RaftGroupId,
    listed: &[RemoteObject],
    stored: &[ObjectName],
) -> Option<MissingObjects> {
    let is_absent = |it: &&RemoteObject| {
        it.cluster == store.cluster && stored.binary_search(&ObjectName::of(it)).is_err()
    };
    let absent: Vec<_> = listed.iter().filter(is_absent).collect();
    for object in &absent {
        if store
            .footer(group, object)
            .await
            .is_err_and(|it| it.is_of_object())
        {
            return Some(MissingObjects {
                first_name: object.name(group),
                offsets: object.base_offset..absent.last()?.next_offset,
            });
        }
    }
    None
}
