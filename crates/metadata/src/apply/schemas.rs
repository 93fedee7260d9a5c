//! Applies the changes of the schema registry.
//!
//! Applying never parses a schema, so the versions of the parsers cannot make replicas diverge. The proposing node has
//! checked the schema, and its command states what that check was based on.
//!
//! Invariant: a new version is refused as outdated if its subject, its compatibility level or one of its references has
//! changed since the check.

use std::sync::Arc;

use floe_model::Level;
use floe_model::schema::{
    Compatibility, REGISTRY_BYTES_MAX, RegistryError, RegistryErrorKind as Kind, RegistryMode,
    RegistrySettings, SchemaId, Subject, VERSIONS_MAX,
};
use serde::{Deserialize, Serialize};

use super::{Change, Reach};
use crate::state::schemas::RECOVERED_IDS_FROM;
use crate::{MetadataEffect, MetadataRefusal, Schemas, State, StoredSchema, VersionRecord};

/// The highest id or version. Clients store both in signed 32-bit integers.
const NUMBER_MAX: u32 = i32::MAX as u32;
/// The highest id or version that an import may bring, so that it leaves room for new ones.
const IMPORTED_MAX: u32 = 2_000_000_000;

/// A schema that is about to become a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewVersion {
    /// The subject.
    pub subject: Subject,
    /// The schema.
    pub schema: StoredSchema,
    /// The id that each of the schema's references had when the fingerprint was computed.
    pub referenced: Vec<SchemaId>,
}

/// One change of the schema registry. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaEdit {
    /// Adds a version, unless a live version of the subject has the same fingerprint.
    Register {
        /// The version.
        new: NewVersion,
        /// The revision of the subject that the schema was compared with.
        revision: u64,
        /// The level that the schema satisfies.
        compatibility: Compatibility,
    },
    /// Adds a version of another registry with its id, in any mode. It may be repeated.
    Import {
        /// The version.
        new: NewVersion,
        /// Its number. `None` is the next one, unless the subject has a version with this id.
        number: Option<u32>,
        /// Its id, and whether it is soft-deleted.
        record: VersionRecord,
    },
    /// Deletes one version, or a whole subject with its settings.
    Delete {
        /// The subject.
        subject: Subject,
        /// The version, or `None` for all.
        version: Option<u32>,
        /// Whether soft-deleted versions are removed, instead of live ones being soft-deleted.
        is_permanent: bool,
        /// The revision of the subject that the proposer has seen.
        revision: u64,
    },
    /// Sets or removes a compatibility level.
    SetCompatibility {
        /// The subject, or `None` for the global level.
        subject: Option<Subject>,
        /// The level.
        level: Option<Compatibility>,
    },
    /// Sets or removes a mode.
    SetMode {
        /// The subject, or `None` for the global mode.
        subject: Option<Subject>,
        /// The mode.
        mode: Option<RegistryMode>,
        /// Whether the mode IMPORT is accepted although there are live versions.
        force: bool,
    },
    /// Keeps the registry from allocating any id up to this one, because another registry has used them.
    ReserveIds(SchemaId),
    /// Makes a soft-deleted version live again. It may be repeated.
    Undelete {
        /// The subject.
        subject: Subject,
        /// The version.
        version: u32,
        /// The id that the version must have.
        id: SchemaId,
    },
}

impl SchemaEdit {
    /// The lowest feature level at which this edit may be written to the log.
    pub(crate) fn level(&self) -> Level {
        match self {
            Self::Undelete { .. } => Level::SCHEMA_UNDELETION,
            _ => Level::SCHEMAS,
        }
    }
}

/// Applies an edit to a copy of the registry, so that a refused one changes nothing.
pub(super) fn edit(state: &mut State, edit: SchemaEdit) -> Change {
    let mut schemas = Schemas::clone(&state.schemas);
    // A cluster that was recovered below this feature level has skipped no ids, although lost commands may have raised it.
    if state.was_recovered() {
        schemas.last_id = schemas.last_id.max(RECOVERED_IDS_FROM);
    }

    let effect = schemas.apply(edit).map_err(MetadataRefusal::Schemas)?;
    if schemas.version_count() > VERSIONS_MAX || schemas.size_bytes() > REGISTRY_BYTES_MAX {
        return Err(MetadataRefusal::Schemas(Kind::Forbidden.because(format!(
            "the registry is full, at {VERSIONS_MAX} versions or {REGISTRY_BYTES_MAX} bytes; \
             delete unused subjects permanently"
        ))));
    }

    state.schemas = Arc::new(schemas);
    Ok((effect, Reach::Facts))
}

fn outdated() -> RegistryError {
    Kind::Outdated.because("the subject was changed by another request; try again")
}

fn registered(version: u32, id: SchemaId) -> MetadataEffect {
    MetadataEffect::SchemaRegistered { version, id }
}

/// The refusal to delete a live version or subject permanently, or to soft-delete one twice.
fn deletion_out_of_order(version: Option<u32>, is_live: bool) -> RegistryError {
    let kind = match (version, is_live) {
        (Some(_), true) => Kind::VersionNotDeleted,
        (Some(_), false) => Kind::VersionDeleted,
        (None, true) => Kind::SubjectNotDeleted,
        (None, false) => Kind::SubjectDeleted,
    };
    let what = if version.is_some() {
        "version"
    } else {
        "subject"
    };

    let why = if is_live {
        format!("the {what} must be soft-deleted before it is deleted permanently")
    } else {
        format!("the {what} is soft-deleted already, and can be deleted permanently")
    };
    kind.because(why)
}

impl Schemas {
    fn apply(&mut self, edit: SchemaEdit) -> Result<MetadataEffect, RegistryError> {
        match edit {
            SchemaEdit::Register {
                new,
                revision,
                compatibility,
            } => return self.register(new, revision, compatibility),
            SchemaEdit::Import {
                new,
                number,
                record,
            } => return self.import(new, number, record),
            SchemaEdit::Delete {
                subject,
                version,
                is_permanent,
                revision,
            } => {
                if self.revision(&subject) != revision {
                    return Err(outdated());
                }
                self.delete(&subject, version, is_permanent)?;
            }
            SchemaEdit::Undelete {
                subject,
                version,
                id,
            } => return self.undelete(&subject, version, id),
            SchemaEdit::ReserveIds(highest) => {
                self.last_id = self.last_id.max(highest.0.min(IMPORTED_MAX))
            }
            SchemaEdit::SetCompatibility { subject, level } => {
                self.change_settings(subject.as_ref(), |settings| settings.compatibility = level);
            }
            SchemaEdit::SetMode {
                subject,
                mode,
                force,
            } => {
                if mode == Some(RegistryMode::Import) && !force {
                    self.check_importable(subject.as_ref())?;
                }
                self.change_settings(subject.as_ref(), |settings| settings.mode = mode);
            }
        }

        Ok(MetadataEffect::Done)
    }

    fn change_settings(
        &mut self,
        subject: Option<&Subject>,
        change: impl FnOnce(&mut RegistrySettings),
    ) {
        match subject {
            Some(subject) => self.change_subject(subject, |entry| change(&mut entry.settings)),
            None => change(&mut self.settings),
        }
    }

    fn check_writable(&self, subject: &Subject) -> Result<(), RegistryError> {
        match self.mode(Some(subject)) {
            RegistryMode::ReadOnly => Err(Kind::Forbidden
                .because("the mode READONLY forbids this change; set the mode to READWRITE first")),
            RegistryMode::ReadWrite | RegistryMode::Import => Ok(()),
        }
    }

    /// Checks that the mode of a subject lets the registry allocate an id.
    ///
    /// # Errors
    /// The mode is not READWRITE.
    pub fn check_registrable(&self, subject: &Subject) -> Result<(), RegistryError> {
        self.check_writable(subject)?;

        match self.mode(Some(subject)) {
            RegistryMode::Import => {
                Err(Kind::Forbidden.because("in the mode IMPORT, a new version needs an id"))
            }
            RegistryMode::ReadWrite | RegistryMode::ReadOnly => Ok(()),
        }
    }

    fn check_importable(&self, subject: Option<&Subject>) -> Result<(), RegistryError> {
        let is_live = |subject: &Subject| self.find(subject, None, false).is_ok();
        let is_in_use = match subject {
            Some(subject) => is_live(subject),
            None => self.subjects().any(is_live),
        };

        if is_in_use && self.mode(subject) != RegistryMode::Import {
            let why = "there are versions already; to import beside them, pass force=true";
            return Err(Kind::Forbidden.because(why));
        }
        Ok(())
    }

    /// Checks that each reference still has the id that it had when the proposer computed the fingerprint.
    fn check_references(
        &self,
        new: &NewVersion,
        allows_deleted: bool,
    ) -> Result<(), RegistryError> {
        let references = &new.schema.schema.references;
        if references.len() != new.referenced.len() {
            return Err(outdated());
        }

        for (reference, expected_id) in references.iter().zip(&new.referenced) {
            let record = self
                .version(&reference.subject, reference.version)
                .ok_or_else(outdated)?;
            if record.id != *expected_id || (record.is_deleted && !allows_deleted) {
                return Err(outdated());
            }
        }
        Ok(())
    }

    fn next_version(&self, subject: &Subject) -> u32 {
        let last = self.versions(subject).next_back();
        last.map_or(1, |(number, _)| number + 1)
    }

    fn register(
        &mut self,
        new: NewVersion,
        revision: u64,
        compatibility: Compatibility,
    ) -> Result<MetadataEffect, RegistryError> {
        let subject = &new.subject;
        let fingerprint = new.schema.fingerprint;
        if let Some((number, existing)) = self.version_with(subject, fingerprint)
            && !existing.is_deleted
        {
            return Ok(registered(number, existing.id));
        }

        self.check_registrable(subject)?;
        let level = self.compatibility(subject);
        let is_current = level == compatibility && self.revision(subject) == revision;
        if !is_current && level != Compatibility::None {
            return Err(outdated());
        }
        self.check_references(&new, false)?;

        // A schema has the same id in every subject.
        let known_id = self.with_fingerprint(fingerprint).next();
        let id = known_id.unwrap_or(SchemaId(self.last_id.saturating_add(1)));
        let number = self.next_version(subject);
        if id.0.max(number) > NUMBER_MAX {
            return Err(Kind::Forbidden.because("the registry has no unused id or version left"));
        }

        let record = VersionRecord {
            id,
            is_deleted: false,
        };
        self.insert((subject, number), record, new.schema);
        Ok(registered(number, id))
    }

    /// Checks that an imported id and GUID mean no other schema, and never did.
    fn check_id_and_guid(&self, id: SchemaId, new: &StoredSchema) -> Result<(), RegistryError> {
        let is_same = |old: &StoredSchema| old.fingerprint == new.fingerprint;
        let is_free = match (self.get(id), self.retired.get(&id)) {
            (Some(old), _) => is_same(old),
            (None, Some(fingerprint)) => *fingerprint == new.fingerprint,
            (None, None) => id.0 > self.forgotten_max,
        };
        if !is_free {
            return Err(Kind::Forbidden.because(format!(
                "the id {id} belongs to another schema in this registry, or did before it was deleted"
            )));
        }

        let guid = new.guid();
        let is_guid_free = self
            .with_guid(guid)
            .all(|other| self.get(other).is_some_and(is_same));
        if !is_guid_free {
            let why = format!("the GUID {guid} belongs to another schema");
            return Err(Kind::Forbidden.because(why));
        }
        Ok(())
    }

    fn import(
        &mut self,
        new: NewVersion,
        number: Option<u32>,
        mut record: VersionRecord,
    ) -> Result<MetadataEffect, RegistryError> {
        let subject = &new.subject;
        let id = record.id;

        // Without this, repeating an import that has no number would add another version.
        if number.is_none()
            && let Some((_, existing)) = self.uses(id).find(|(user, _)| *user == subject)
        {
            self.check_id_and_guid(id, &new.schema)?;
            return Ok(registered(existing, id));
        }

        let number = number.unwrap_or_else(|| self.next_version(subject));
        let importable = 1..=IMPORTED_MAX;
        if !importable.contains(&id.0) || !importable.contains(&number) {
            return Err(Kind::Forbidden.because(format!(
                "an imported id or version must be from 1 to {IMPORTED_MAX}"
            )));
        }
        self.check_references(&new, true)?;
        self.check_id_and_guid(id, &new.schema)?;

        if let Some(old) = self.version(subject, number) {
            if old.id != id {
                return Err(Kind::Forbidden.because(format!(
                    "version {number} of this subject has the id {} already",
                    old.id
                )));
            }
            // A repeated import does not undo a deletion.
            record.is_deleted |= old.is_deleted;
        }

        self.insert((subject, number), record, new.schema);
        Ok(registered(number, id))
    }

    fn undelete(
        &mut self,
        subject: &Subject,
        number: u32,
        id: SchemaId,
    ) -> Result<MetadataEffect, RegistryError> {
        let existing = self.version(subject, number);
        if existing.is_none_or(|record| record.id != id) {
            return Err(outdated());
        }

        let record = VersionRecord {
            id,
            is_deleted: false,
        };
        self.change_subject(subject, |entry| entry.versions.insert_mut(number, record));
        Ok(registered(number, id))
    }

    /// The versions that a deletion affects, in ascending order.
    ///
    /// # Errors
    /// The deletion is not possible.
    pub fn plan_deletion(
        &self,
        subject: &Subject,
        version: Option<u32>,
        is_permanent: bool,
    ) -> Result<Vec<u32>, RegistryError> {
        let (_, found) = self.find(subject, version, true)?;
        self.check_writable(subject)?;

        // A soft deletion needs something live, and a permanent one something soft-deleted.
        let is_live = match version {
            Some(_) => !found.is_deleted,
            None => self.find(subject, None, false).is_ok(),
        };
        if is_live == is_permanent {
            return Err(deletion_out_of_order(version, is_live));
        }

        // A soft deletion ignores the versions that are soft-deleted already.
        let is_relevant = |record: VersionRecord| is_permanent || !record.is_deleted;
        let is_chosen = |number| version.is_none_or(|chosen| chosen == number);
        let numbers: Vec<u32> = self
            .versions(subject)
            .filter(|&(number, record)| is_chosen(number) && is_relevant(record))
            .map(|(number, _)| number)
            .collect();

        // No version that remains may reference a deleted one.
        let remains = |(referrer, number): (&Subject, u32)| {
            let is_deleted_too = referrer == subject && is_chosen(number);
            !is_deleted_too && self.version(referrer, number).is_some_and(is_relevant)
        };
        for &number in &numbers {
            let mut referrers = self.referrers(subject, number);
            if let Some(id) = referrers.find(|id| self.uses(*id).any(remains)) {
                return Err(Kind::Referenced.because(format!(
                    "the schema with the id {id} references version {number}; delete its versions first"
                )));
            }
        }

        Ok(numbers)
    }

    fn delete(
        &mut self,
        subject: &Subject,
        version: Option<u32>,
        is_permanent: bool,
    ) -> Result<(), RegistryError> {
        for number in self.plan_deletion(subject, version, is_permanent)? {
            if is_permanent {
                self.remove(subject, number);
                continue;
            }

            self.change_subject(subject, |entry| {
                if let Some(record) = entry.versions.get_mut(&number) {
                    record.is_deleted = true;
                }
            });
        }

        if version.is_none() {
            self.change_settings(Some(subject), |settings| {
                *settings = RegistrySettings::default()
            });
        }
        Ok(())
    }
}
