//! The objects of the simulated store. Every change is checked against these invariants:
//! - A name is never used for two different objects.
//! - Everything that a backup refers to exists when that backup arrives, and for as long as it stays.
//! - Nothing is deleted before the delay has passed, or by a node that has seen a foreign backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use floe_env::Listing;
use floe_model::{ClusterId, Offset, RaftGroupId, versioned};
use floe_remote::{
    BACKUPS_FOLDER, Backup, CHUNKS_FOLDER, CLAIMS_FOLDER, Chunk, CopyIndex, Footer, GroupBackup,
    Manifest, ObjectName, RemoteObject, Row, Stamp, Verdict,
};

use super::DELETE_DELAY;
use crate::book::{Book, now};
use crate::cluster::wall_now_ms;
use crate::signals::Signals;

/// A sweep lists the backups twice, and only the first listing decides whether it proceeds.
const LISTINGS_PER_SWEEP: u32 = 2;

/// The objects, and what the checks remember. A clone is a snapshot.
#[derive(Clone)]
pub struct Contents {
    /// Each object, with the time of its arrival.
    objects: BTreeMap<String, (Bytes, Duration)>,
    late: Vec<(Duration, String, Bytes)>,
    /// The names that each backup needs.
    needs: BTreeMap<String, BTreeSet<String>>,
    /// The objects of each fold that has been read, by its newest one.
    folds: BTreeMap<RemoteObject, Vec<RemoteObject>>,
    newest: Option<(String, Backup)>,
    foreign: Option<String>,
    /// How often each node has listed the foreign backup.
    foreign_sightings: BTreeMap<u32, u32>,
    has_skew: bool,
    book: Book,
    signals: Signals,
}

/// The cluster, the folder and the rest of a name.
fn split(name: &str) -> Option<(ClusterId, &str, &str)> {
    let (cluster, rest) = name.split_once('/')?;
    let (folder, rest) = rest.split_once('/')?;
    Some((ClusterId::parse(cluster)?, folder, rest))
}

fn partition_object(name: &str) -> Option<(RaftGroupId, ObjectName)> {
    let (_, folder, rest) = split(name)?;
    Some((
        RaftGroupId(u64::from_str_radix(folder, 16).ok()?),
        ObjectName::parse(rest)?,
    ))
}

fn stamp_of(name: &str) -> Option<Stamp> {
    Stamp::parse(split(name)?.2).or_else(|| Some(partition_object(name)?.1.stamp))
}

impl Contents {
    pub(super) fn new(book: &Book, signals: &Signals, has_skew: bool) -> Self {
        Self {
            objects: BTreeMap::new(),
            late: Vec::new(),
            needs: BTreeMap::new(),
            folds: BTreeMap::new(),
            newest: None,
            foreign: None,
            foreign_sightings: BTreeMap::new(),
            has_skew,
            book: book.clone(),
            signals: signals.clone(),
        }
    }

    /// An object's bytes.
    pub fn get(&self, name: &str) -> Option<Bytes> {
        self.objects.get(name).map(|(bytes, _)| bytes.clone())
    }

    /// The backup with the latest time.
    pub fn newest_backup(&self) -> Option<&Backup> {
        self.newest.as_ref().map(|(_, backup)| backup)
    }

    /// Whether a clock is wrong at some time of the run, so that the times in names may be.
    pub fn has_skew(&self) -> bool {
        self.has_skew
    }

    pub(super) fn put_at(&mut self, name: String, bytes: Bytes, at: Duration) {
        self.late.push((at, name, bytes));
    }

    pub(super) fn complete_puts(&mut self) {
        let due: Vec<_> = self.late.extract_if(.., |(at, ..)| *at <= now()).collect();
        due.into_iter()
            .for_each(|(_, name, bytes)| self.put(name, bytes));
    }

    pub(super) fn put(&mut self, name: String, bytes: Bytes) {
        let earlier = self.objects.insert(name.clone(), (bytes.clone(), now()));
        if earlier.is_some_and(|(earlier, _)| earlier != bytes) {
            self.book
                .trouble(format!("the object {name} was overwritten"));
        }
        match split(&name) {
            Some((cluster, BACKUPS_FOLDER, _)) => self.admit_backup(cluster, name, &bytes),
            Some((_, CLAIMS_FOLDER, _)) => {
                (self.foreign, self.foreign_sightings) = Default::default()
            }
            Some(_) => self.signals.count_effect("objects-stored", 1),
            None => {}
        }
    }

    /// Stores a copy of the newest backup under a name that the cluster does not know.
    pub fn plant_foreign_backup(&mut self) {
        let newest = self.newest.as_ref().map(|(name, _)| name.clone());
        if let Some((name, bytes)) = newest.and_then(|name| Some((name.clone(), self.get(&name)?)))
        {
            let name = format!("{}{:016x}", &name[..name.len() - 16], 0);
            self.put(name.clone(), bytes);
            self.foreign = Some(name);
            self.signals.count_effect("foreign-backups", 1);
        }
    }

    fn admit_backup(&mut self, cluster: ClusterId, name: String, bytes: &[u8]) {
        let Ok(backup) = Backup::decode(bytes) else {
            return self
                .book
                .trouble(format!("the backup {name} is unreadable"));
        };
        // A sweep that began before an overtaken backup arrived cannot know of it.
        if self.newest.as_ref().is_some_and(|(newest, _)| {
            stamp_of(newest) > stamp_of(&name) && split(newest).is_some_and(|it| it.0 == cluster)
        }) {
            return;
        }
        let mut needs = BTreeSet::new();
        for (group, saved) in backup.partitions.iter().chain(&backup.offsets) {
            let is_partition = backup.partitions.contains_key(group);
            match self.needed_by(cluster, *group, saved, is_partition) {
                Ok(names) => needs.extend(names),
                Err(lacking) => self.book.trouble(format!(
                    "the backup {name} refers to {lacking}, which is missing or wrong"
                )),
            }
        }
        self.needs.insert(name.clone(), needs);
        self.newest = Some((name, backup));
    }

    /// Fails with the name of an object that is missing.
    fn needed_by(
        &mut self,
        cluster: ClusterId,
        group: RaftGroupId,
        saved: &GroupBackup,
        is_partition: bool,
    ) -> Result<Vec<String>, String> {
        let name_of = |chunk: &Chunk| chunk.stamp.name(cluster, CHUNKS_FOLDER);
        let mut names: Vec<_> = saved.file.iter().map(name_of).collect();
        if is_partition && !names.is_empty() {
            let parts: Result<Vec<_>, _> = names
                .iter()
                .map(|name| self.get(name).ok_or_else(|| name.clone()))
                .collect();
            let index: CopyIndex =
                versioned::decode_any_size(&parts?.concat()).map_err(|_| names[0].clone())?;
            names.extend(index.chunks().map(name_of));
        }
        if let Some(end) = saved.manifest {
            let mut manifest = self.footer(group, &end.newest)?.manifest;
            manifest.trim_before(saved.log_start_offset);
            if !manifest.add(end.newest, end.ends_fold, saved.log_start_offset) {
                return Err(end.newest.name(group));
            }
            let objects = self.objects_from(group, &manifest, saved.log_start_offset)?;
            names.extend(objects.iter().map(|object| object.name(group)));
        }
        match names.iter().find(|name| !self.objects.contains_key(*name)) {
            Some(name) => Err(name.clone()),
            None => Ok(names),
        }
    }

    fn footer(&self, group: RaftGroupId, object: &RemoteObject) -> Result<Footer, String> {
        let name = object.name(group);
        self.get(&name)
            .and_then(|bytes| Footer::decode_of(group, object, &bytes).ok())
            .ok_or(name)
    }

    /// The objects of a manifest that end after `start`. Fails with the name of one whose footer is missing.
    pub fn objects_from(
        &mut self,
        group: RaftGroupId,
        manifest: &Manifest,
        start: Offset,
    ) -> Result<Vec<RemoteObject>, String> {
        let mut objects = Vec::new();
        for row in manifest.rows_from(start) {
            match row {
                Row::Object(object) => objects.push(object),
                Row::Fold(fold) => {
                    if !self.folds.contains_key(&fold.newest) {
                        let members = fold.members(&self.footer(group, &fold.newest)?.manifest);
                        self.folds.insert(fold.newest, members);
                        self.signals.count_effect("folds", 1);
                    }
                    objects.extend(&self.folds[&fold.newest]);
                }
            }
        }
        objects.retain(|object| object.next_offset > start);
        Ok(objects)
    }

    /// Lists the objects that had arrived at `at`.
    pub(super) fn list(&mut self, folder: &str, at: Duration, node: u32) -> Listing {
        let prefix = match folder.trim_end_matches('/') {
            "" => String::new(),
            folder => format!("{folder}/"),
        };
        let inside = self
            .objects
            .range(prefix.clone()..)
            .take_while(|(name, _)| name.starts_with(&prefix));
        let mut listing = Listing::default();
        for (name, _) in inside.filter(|(_, (_, arrived))| *arrived <= at) {
            match name[prefix.len()..].split_once('/') {
                Some((folder, _)) if listing.folders.last().is_some_and(|last| last == folder) => {}
                Some((folder, _)) => listing.folders.push(folder.to_owned()),
                None if self.foreign.as_ref() == Some(name) => {
                    *self.foreign_sightings.entry(node).or_default() += 1;
                    listing.objects.push(name[prefix.len()..].to_owned());
                }
                None => listing.objects.push(name[prefix.len()..].to_owned()),
            }
        }
        listing
    }

    pub(super) fn delete(&mut self, name: &str, node: u32) {
        if self.objects.remove(name).is_none() {
            return;
        }
        self.needs.remove(name);
        if let Some((backup, _)) = self.needs.iter().find(|(_, needs)| needs.contains(name)) {
            self.book.trouble(format!(
                "{name} was deleted, although the backup {backup} needs it"
            ));
        }
        let age_ms = stamp_of(name).map_or(0, |stamp| wall_now_ms() - stamp.at_ms);
        if !self.has_skew && u128::try_from(age_ms).unwrap_or(0) < DELETE_DELAY.as_millis() * 9 / 10
        {
            self.book
                .trouble(format!("{name} was deleted after only {age_ms} ms"));
        }
        if self.foreign_sightings.get(&node) >= Some(&LISTINGS_PER_SWEEP) {
            self.book
                .trouble(format!("{name} was deleted beside a foreign backup"));
        }
        let is_orphan = self.verdict_on(name) == Some(Verdict::DeadUnlessListed);
        self.signals.count_effect(
            if is_orphan {
                "orphans-swept"
            } else {
                "objects-swept"
            },
            1,
        );
    }

    fn verdict_on(&self, name: &str) -> Option<Verdict> {
        let (group, object) = partition_object(name)?;
        Some(self.newest_backup()?.judge(group, &object))
    }

    /// An object from before `before_ms` that the newest backup does not need. Objects beyond the end of a recovered
    /// partition are exempt, because they cannot be told from pending uploads.
    pub fn garbage(&self, before_ms: i64) -> Option<&str> {
        let needs = self.needs.get(&self.newest.as_ref()?.0)?;
        let is_garbage = |name: &&String| {
            stamp_of(name).is_some_and(|stamp| stamp.at_ms < before_ms)
                && split(name).is_some_and(|it| it.1 != CLAIMS_FOLDER)
                && !needs.contains(*name)
                && self.verdict_on(name) != Some(Verdict::Alive)
        };
        self.objects.keys().find(is_garbage).map(String::as_str)
    }
}
