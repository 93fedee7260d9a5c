//! The schema registry: schemas by id, and subjects with their versions and settings.
//!
//! Invariants:
//! - An id never means two schemas. A permanently deleted id keeps its fingerprint, or lies below `forgotten_max`.
//! - A schema is stored exactly as long as a version names it, and every version that it references exists.
//! - The index follows from the other fields, so a snapshot omits it.

use std::sync::Arc;

use floe_model::schema::{
    Compatibility, RegistryError, RegistryMode, RegistrySettings, Schema, SchemaGuid, SchemaId,
    SchemaReference, Subject,
};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use crate::State;

/// What a subject or a reference costs besides its names.
const ENTRY_BYTES: usize = 32;
/// The permanently deleted ids whose fingerprints are kept, so that the same schema can be imported again. The limit
/// keeps deletions from growing the metadata forever.
const RETIRED_MAX: usize = 10_000;
/// The ids that disaster recovery skips, because lost commands may have allocated them.
const IDS_AHEAD: u32 = 100_000;
/// A recovery skips fewer than this many further ids at random. A wider range would use up the ids after fewer recoveries.
const SPREAD_IDS: u32 = 10_000_000;
/// A recovered cluster allocates ids above this one. A lost import can have brought ids that lie far beyond the
/// counter, such as those of Confluent Cloud, which start at 100,001.
pub(crate) const RECOVERED_IDS_FROM: u32 = 100_000_000;

/// A schema with what identifies it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchema {
    /// The first text that was registered.
    pub schema: Schema,
    /// The SHA-256 of the type, the references, the normal form, and message indexes that depend on the spelling.
    pub fingerprint: [u8; 32],
    /// The GUID that the schema had in another registry.
    pub imported_guid: Option<SchemaGuid>,
}

impl StoredSchema {
    /// The imported GUID, or else the start of the fingerprint.
    #[must_use]
    pub fn guid(&self) -> SchemaGuid {
        self.imported_guid
            .unwrap_or_else(|| guid_of(&self.fingerprint))
    }

    /// The size of the text and the references.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let size = |it: &SchemaReference| ENTRY_BYTES + it.name.len() + it.subject.as_str().len();
        self.schema.text.len() + self.schema.references.iter().map(size).sum::<usize>()
    }
}

fn guid_of(fingerprint: &[u8; 32]) -> SchemaGuid {
    SchemaGuid(std::array::from_fn(|index| fingerprint[index]))
}

/// One version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    /// The schema.
    pub id: SchemaId,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
}

/// A subject that has versions or settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SubjectRecord {
    pub(crate) versions: RedBlackTreeMapSync<u32, VersionRecord>,
    pub(crate) settings: RegistrySettings,
    revision: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Index {
    /// Each schema under the start of its fingerprint, and under its imported GUID.
    guids: RedBlackTreeSetSync<(SchemaGuid, SchemaId)>,
    /// The versions that name each schema. `None` only serves as the bound of a range.
    uses: RedBlackTreeSetSync<(SchemaId, Option<(Subject, u32)>)>,
    /// The schemas that reference each version.
    referrers: RedBlackTreeSetSync<(Subject, u32, SchemaId)>,
    bytes: usize,
}

/// The schema registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schemas {
    schemas: RedBlackTreeMapSync<SchemaId, StoredSchema>,
    subjects: RedBlackTreeMapSync<Subject, SubjectRecord>,
    pub(crate) settings: RegistrySettings,
    /// The fingerprints of permanently deleted schemas.
    pub(crate) retired: RedBlackTreeMapSync<SchemaId, [u8; 32]>,
    /// The highest id that was dropped from `retired`.
    pub(crate) forgotten_max: u32,
    /// The highest id that was allocated, imported or skipped.
    pub(crate) last_id: u32,
    /// Counts the changes of subjects.
    revision: u64,
    #[serde(skip)]
    index: Index,
}

impl State {
    /// The schema registry.
    #[must_use]
    pub fn schemas(&self) -> &Arc<Schemas> {
        &self.schemas
    }
}

impl Schemas {
    /// The schema with this id.
    #[must_use]
    pub fn get(&self, id: SchemaId) -> Option<&StoredSchema> {
        self.schemas.get(&id)
    }

    /// The fingerprint that a permanently deleted id had.
    #[must_use]
    pub fn retired_fingerprint(&self, id: SchemaId) -> Option<[u8; 32]> {
        self.retired.get(&id).copied()
    }

    /// The ids of the schemas with this GUID, in ascending order. Only imports give one schema several ids.
    pub fn with_guid(&self, guid: SchemaGuid) -> impl Iterator<Item = SchemaId> {
        let all = (guid, SchemaId(0))..=(guid, SchemaId(u32::MAX));
        self.index.guids.range(all).map(|(_, id)| *id)
    }

    /// The ids of the schemas with this fingerprint, in ascending order.
    pub fn with_fingerprint(&self, fingerprint: [u8; 32]) -> impl Iterator<Item = SchemaId> {
        self.with_guid(guid_of(&fingerprint)).filter(move |id| {
            self.get(*id)
                .is_some_and(|it| it.fingerprint == fingerprint)
        })
    }

    /// The subjects and versions that name a schema, including those that are soft-deleted.
    pub fn uses(&self, id: SchemaId) -> impl Iterator<Item = (&Subject, u32)> {
        let from = self.index.uses.range((id, None)..);
        from.map_while(move |(of, place)| place.as_ref().filter(|_| *of == id))
            .map(|(subject, version)| (subject, *version))
    }

    /// The first subject from `lowest` on that has a schema, even as a soft-deleted version.
    #[must_use]
    pub fn first_subject_from(&self, id: SchemaId, lowest: &Subject) -> Option<&Subject> {
        let from = (id, Some((lowest.clone(), 0)));
        let (found, place) = self.index.uses.range(from..).next()?;
        let (subject, _) = place.as_ref()?;
        (*found == id).then_some(subject)
    }

    /// The schemas that reference a version.
    pub fn referrers(&self, subject: &Subject, version: u32) -> impl Iterator<Item = SchemaId> {
        let at = |id| (subject.clone(), version, SchemaId(id));
        self.index
            .referrers
            .range(at(0)..=at(u32::MAX))
            .map(|it| it.2)
    }

    /// The subjects that have versions or settings, in ascending order.
    pub fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.subjects.keys()
    }

    /// The versions of a subject in ascending order, including those that are soft-deleted.
    pub fn versions(
        &self,
        subject: &Subject,
    ) -> impl DoubleEndedIterator<Item = (u32, VersionRecord)> + use<'_> {
        let record = self.subjects.get(subject).into_iter();
        record
            .flat_map(|it| it.versions.iter())
            .map(|(number, version)| (*number, *version))
    }

    /// One version, which may be soft-deleted.
    #[must_use]
    pub fn version(&self, subject: &Subject, version: u32) -> Option<VersionRecord> {
        self.subjects.get(subject)?.versions.get(&version).copied()
    }

    /// A version of a subject, or its latest one for `None`.
    ///
    /// # Errors
    /// The subject or the version does not exist, or is soft-deleted while `deleted` is false.
    pub fn find(
        &self,
        subject: &Subject,
        version: Option<u32>,
        deleted: bool,
    ) -> Result<(u32, VersionRecord), RegistryError> {
        let counts = |record: &VersionRecord| deleted || !record.is_deleted;
        let latest = self.versions(subject).rfind(|(_, record)| counts(record));
        let latest = latest.ok_or_else(|| RegistryError::unknown_subject(subject))?;
        let Some(number) = version else {
            return Ok(latest);
        };
        let record = self.version(subject, number).filter(counts);
        Ok((
            number,
            record.ok_or_else(|| RegistryError::unknown_version(number))?,
        ))
    }

    /// The version of a subject that has this fingerprint. A live version is preferred, and then the newest.
    #[must_use]
    pub fn version_with(
        &self,
        subject: &Subject,
        fingerprint: [u8; 32],
    ) -> Option<(u32, VersionRecord)> {
        let in_subject = |id| {
            let at = |version| (id, Some((subject.clone(), version)));
            self.index.uses.range(at(0)..=at(u32::MAX))
        };
        self.with_fingerprint(fingerprint)
            .flat_map(in_subject)
            .filter_map(|(_, place)| place.as_ref().map(|(_, number)| *number))
            .filter_map(|number| Some((number, self.version(subject, number)?)))
            .max_by_key(|(number, record)| (!record.is_deleted, *number))
    }

    /// The schema that a reference names.
    #[must_use]
    pub fn referenced(&self, reference: &SchemaReference) -> Option<&StoredSchema> {
        self.get(self.version(&reference.subject, reference.version)?.id)
    }

    /// The settings of a subject, or the global ones for `None`.
    #[must_use]
    pub fn settings(&self, subject: Option<&Subject>) -> RegistrySettings {
        match subject.map(|name| self.subjects.get(name)) {
            Some(record) => record.map(|it| it.settings).unwrap_or_default(),
            None => self.settings,
        }
    }

    /// The compatibility level that applies to a subject.
    #[must_use]
    pub fn compatibility(&self, subject: &Subject) -> Compatibility {
        let own = self.settings(Some(subject)).compatibility;
        own.or(self.settings.compatibility).unwrap_or_default()
    }

    /// The mode that applies to a subject, or to the global settings for `None`.
    #[must_use]
    pub fn mode(&self, subject: Option<&Subject>) -> RegistryMode {
        let own = self.settings(subject).mode;
        own.or(self.settings.mode).unwrap_or_default()
    }

    /// A number that differs after every change of a subject. It is 0 while the subject does not exist.
    #[must_use]
    pub fn revision(&self, subject: &Subject) -> u64 {
        self.subjects.get(subject).map_or(0, |it| it.revision)
    }

    /// The highest id that was allocated, imported or skipped.
    #[must_use]
    pub fn last_id(&self) -> SchemaId {
        SchemaId(self.last_id)
    }

    /// The number of versions of all subjects.
    #[must_use]
    pub fn version_count(&self) -> usize {
        self.index.uses.size()
    }

    /// The size of all schemas, subjects and references.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.index.bytes
    }

    /// Changes a subject, which is created or removed as needed.
    pub(crate) fn change_subject(
        &mut self,
        subject: &Subject,
        change: impl FnOnce(&mut SubjectRecord),
    ) {
        let (former, bytes) = (self.subjects.get(subject).cloned(), subject_bytes(subject));
        self.index.bytes -= former.as_ref().map_or(0, |_| bytes);
        let mut record = former.unwrap_or_default();
        change(&mut record);
        self.revision += 1;
        record.revision = self.revision;
        if record.versions.is_empty() && record.settings == RegistrySettings::default() {
            self.subjects.remove_mut(subject);
        } else {
            self.index.bytes += bytes;
            self.subjects.insert_mut(subject.clone(), record);
        }
    }

    /// Adds a version, and its schema unless that id is stored already.
    pub(crate) fn insert(
        &mut self,
        (subject, number): (&Subject, u32),
        version: VersionRecord,
        schema: StoredSchema,
    ) {
        let id = version.id;
        if self.get(id).is_none() {
            self.index.add(id, &schema);
            self.schemas.insert_mut(id, schema);
            self.retired.remove_mut(&id);
            self.last_id = self.last_id.max(id.0);
        }
        self.index
            .uses
            .insert_mut((id, Some((subject.clone(), number))));
        self.change_subject(subject, |it| it.versions.insert_mut(number, version));
    }

    /// Removes a version, and its schema unless another version names it.
    pub(crate) fn remove(&mut self, subject: &Subject, number: u32) {
        let Some(VersionRecord { id, .. }) = self.version(subject, number) else {
            return;
        };
        self.change_subject(subject, |it| _ = it.versions.remove_mut(&number));
        self.index
            .uses
            .remove_mut(&(id, Some((subject.clone(), number))));
        let is_unused = self.uses(id).next().is_none();
        let Some(schema) = self.get(id).filter(|_| is_unused).cloned() else {
            return;
        };
        self.index.remove(id, &schema);
        self.schemas.remove_mut(&id);
        self.retired.insert_mut(id, schema.fingerprint);
        if self.retired.size() > RETIRED_MAX
            && let Some((&lowest, _)) = self.retired.first()
        {
            self.retired.remove_mut(&lowest);
            self.forgotten_max = self.forgotten_max.max(lowest.0);
        }
    }

    /// Skips the ids that lost commands may have used.
    pub(crate) fn prepare_for_recovery(&mut self) {
        self.last_id = self
            .last_id
            .max(RECOVERED_IDS_FROM)
            .saturating_add(IDS_AHEAD);
    }

    pub(crate) fn skip_random_ids(&mut self, random: u64) {
        self.last_id = self.random_later_id(random).0;
    }

    pub(crate) fn random_later_id(&self, random: u64) -> SchemaId {
        let skipped = (random % u64::from(SPREAD_IDS)) as u32;
        SchemaId(self.last_id.max(RECOVERED_IDS_FROM).saturating_add(skipped))
    }

    /// Whether the highest id has had a schema, as opposed to being skipped or reserved.
    pub(crate) fn has_used_last_id(&self) -> bool {
        let id = SchemaId(self.last_id);
        self.schemas.contains_key(&id) || self.retired.contains_key(&id)
    }

    /// Rebuilds the index after a snapshot was decoded.
    pub(crate) fn indexed(mut self) -> Self {
        for (id, schema) in &self.schemas {
            self.index.add(*id, schema);
        }
        for (subject, record) in &self.subjects {
            self.index.bytes += subject_bytes(subject);
            for (number, version) in &record.versions {
                let place = Some((subject.clone(), *number));
                self.index.uses.insert_mut((version.id, place));
            }
        }
        self
    }
}

fn subject_bytes(subject: &Subject) -> usize {
    ENTRY_BYTES + subject.as_str().len()
}

impl Index {
    fn add(&mut self, id: SchemaId, stored: &StoredSchema) {
        self.bytes += stored.size_bytes();
        self.guids.insert_mut((guid_of(&stored.fingerprint), id));
        self.guids.insert_mut((stored.guid(), id));
        for it in &stored.schema.references {
            self.referrers
                .insert_mut((it.subject.clone(), it.version, id));
        }
    }

    fn remove(&mut self, id: SchemaId, stored: &StoredSchema) {
        self.bytes -= stored.size_bytes();
        self.guids.remove_mut(&(guid_of(&stored.fingerprint), id));
        self.guids.remove_mut(&(stored.guid(), id));
        for it in &stored.schema.references {
            self.referrers
                .remove_mut(&(it.subject.clone(), it.version, id));
        }
    }
}
