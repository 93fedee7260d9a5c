//! Authorizes, checks, proposes and audits the changes of the registry.
//!
//! Invariants:
//! - A change that the state machine refuses as outdated is checked again from the start.
//! - The audit log gets one line for each change that was proposed, and never the text of a schema.

use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_access::{Operation, Principal};
use floe_metadata::{
    Command, MetadataEffect, NewVersion, SchemaEdit, Schemas, State, StoredSchema, VersionRecord,
};
use floe_model::schema::{RegistryError, RegistryErrorKind as Kind, RegistryMode, Schema, Subject};
use floe_rpc::{
    CheckedVersions, RegisteredSchema, SchemaChange, SchemaImport, SchemaReply, SchemaVersion,
};

use super::access::is_shared;
use super::identity::{LookedUp, fingerprinted};
use super::queries::{settings_of, version_of};
use super::{Registry, RegistryFailure};
use crate::error::Error;
use crate::features::security::audit::AuditedChange;
use crate::metadata::METADATA_TIMEOUT;

/// How long a change is repeated while other changes of its subject overtake it.
const CONTENTION_LIMIT: Duration = Duration::from_secs(10);

fn is_outdated<T>(outcome: &Result<T, RegistryFailure>) -> bool {
    matches!(outcome, Err(RegistryFailure::Refused(refusal)) if refusal.kind == Kind::Outdated)
}

/// Whether a change has had no effect, and would be refused again.
fn is_final(failure: &RegistryFailure) -> bool {
    match failure {
        RegistryFailure::Refused(refusal) => {
            matches!(refusal.kind, Kind::Forbidden | Kind::Incompatible)
        }
        RegistryFailure::Node(error) => matches!(error, Error::Denied(_)),
    }
}

fn new_version(schemas: &Schemas, subject: &Subject, schema: StoredSchema) -> NewVersion {
    let references = &schema.schema.references;
    let referenced = references
        .iter()
        .filter_map(|reference| schemas.version(&reference.subject, reference.version))
        .map(|record| record.id)
        .collect();

    NewVersion {
        subject: subject.clone(),
        referenced,
        schema,
    }
}

fn check_import_mode(schemas: &Schemas, subject: &Subject) -> Result<(), RegistryFailure> {
    if schemas.mode(Some(subject)) != RegistryMode::Import {
        return Err(Kind::Forbidden
            .because("a version with a given id requires the mode IMPORT")
            .into());
    }
    Ok(())
}

fn check_references_are_live(schemas: &Schemas, schema: &Schema) -> Result<(), RegistryFailure> {
    for reference in &schema.references {
        let live_version = schemas.find(&reference.subject, Some(reference.version), false);
        if live_version.is_err() {
            let why = format!(
                "Invalid schema: the reference '{}' names a deleted version",
                reference.name
            );
            return Err(Kind::InvalidSchema.because(why).into());
        }
    }
    Ok(())
}

fn begin_audit(principal: &Principal, edit: &SchemaEdit) -> AuditedChange {
    let begin = |action, subject: Option<&Subject>| {
        let resource = subject.map(|subject| format!("subject {subject}"));
        AuditedChange::begin(
            principal,
            action,
            resource.as_deref().unwrap_or("schema registry"),
        )
    };

    match edit {
        SchemaEdit::Register { new, .. } => begin("register_schema", Some(&new.subject)),
        SchemaEdit::Import { new, .. } => begin("import_schema", Some(&new.subject)),
        SchemaEdit::Undelete { subject, .. } => begin("import_schema", Some(subject)),
        SchemaEdit::ReserveIds(highest) => begin("reserve_schema_ids", None).with("id", highest.0),
        SchemaEdit::Delete {
            subject,
            version,
            is_permanent,
            ..
        } => begin("delete_schema", Some(subject))
            .with_some("version", *version)
            .with("permanent", is_permanent),
        SchemaEdit::SetCompatibility { subject, level } => {
            begin("set_schema_compatibility", subject.as_ref())
                .with_some("level", level.map(|level| level.to_string()))
        }
        SchemaEdit::SetMode { subject, mode, .. } => begin("set_schema_mode", subject.as_ref())
            .with_some("mode", mode.map(|mode| mode.to_string())),
    }
}

/// Refuses to delete a schema permanently if the records of a protected topic may need it.
fn check_unprotected(state: &State, subject: &Subject) -> Result<(), RegistryError> {
    let mut protected = state.topics().filter(|topic| topic.config.is_protected());
    let user = protected.find(|it| {
        it.config
            .may_use_subject(it.name.as_str(), subject.as_str())
    });

    match user {
        Some(topic) => Err(Kind::Forbidden.because(format!(
            "the topic '{}' is protected, and its records may need this schema; first set deletion.protection=false on it",
            topic.name
        ))),
        None => Ok(()),
    }
}

impl Registry {
    /// Authorizes and makes a change. If a concurrent change overtakes it, it is checked and proposed again.
    pub(crate) async fn change(
        &self,
        principal: &Principal,
        change: SchemaChange,
    ) -> Result<SchemaReply, RegistryFailure> {
        let (operation, subject) = match &change {
            // Serializers register all imports of their schema. That needs Write only if it adds a version.
            SchemaChange::Register(subject, _) if is_shared(subject) => {
                (Operation::Describe, Some(subject))
            }
            SchemaChange::Register(subject, _) => (Operation::Write, Some(subject)),
            SchemaChange::Delete { subject, .. } => (Operation::Delete, Some(subject)),
            SchemaChange::SetCompatibility(subject, _) | SchemaChange::SetMode { subject, .. } => {
                (Operation::AlterConfigs, subject.as_ref())
            }
            // An import takes an id from all subjects.
            _ => (Operation::Alter, None),
        };
        self.authorize(principal, operation, subject).await?;

        let clock = &self.core.env.clock;
        let deadline = clock.now() + CONTENTION_LIMIT;
        loop {
            let schemas = self.confirmed().await?;
            let outcome = Box::pin(self.try_change(principal, &schemas, change.clone())).await;
            if !is_outdated(&outcome) || clock.now() > deadline {
                return outcome;
            }
        }
    }

    /// Checks a change against `schemas`, and proposes it once. A change of settings returns the former ones.
    async fn try_change(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        change: SchemaChange,
    ) -> Result<SchemaReply, RegistryFailure> {
        let (reply, edit) = match change {
            SchemaChange::Register(subject, schema) => {
                let version = self.register(principal, schemas, &subject, schema).await?;
                return Ok(SchemaReply::Version(version));
            }
            SchemaChange::Import(import) => {
                // `floe schema import` needs no mode. It is repeated, and must not undo this cluster's deletions.
                let must_be_live = import.needs_mode && !import.is_deleted;
                let mut version = self.import(principal, schemas, import).await?;
                if must_be_live && version.is_deleted {
                    version = self.undelete(principal, schemas, version).await?;
                }
                return Ok(SchemaReply::Version(version));
            }
            SchemaChange::Delete {
                subject,
                version,
                is_permanent,
            } => {
                let numbers = schemas.plan_deletion(&subject, version, is_permanent)?;
                if is_permanent {
                    check_unprotected(&self.core.metadata.state(), &subject)?;
                }
                let edit = SchemaEdit::Delete {
                    revision: schemas.revision(&subject),
                    subject,
                    version,
                    is_permanent,
                };
                (SchemaReply::Numbers(numbers), edit)
            }
            SchemaChange::ReserveIds(highest) => {
                (settings_of(schemas, None), SchemaEdit::ReserveIds(highest))
            }
            SchemaChange::SetCompatibility(subject, level) => {
                let former = settings_of(schemas, subject.as_ref());
                (former, SchemaEdit::SetCompatibility { subject, level })
            }
            SchemaChange::SetMode {
                subject,
                mode,
                force,
            } => {
                let former = settings_of(schemas, subject.as_ref());
                let edit = SchemaEdit::SetMode {
                    subject,
                    mode,
                    force,
                };
                (former, edit)
            }
            _ => {
                return Err(Kind::Forbidden
                    .because("this node does not support the request")
                    .into());
            }
        };

        self.propose(principal, edit).await?;
        Ok(reply)
    }

    async fn propose(
        &self,
        principal: &Principal,
        edit: SchemaEdit,
    ) -> Result<MetadataEffect, RegistryFailure> {
        let audited = begin_audit(principal, &edit);

        let command = Command::EditSchemas(Box::new(edit));
        let outcome = self.core.propose_once(&command, METADATA_TIMEOUT).await;
        let outcome = outcome.map_err(|error| RegistryFailure::from(Error::from(error)));

        match &outcome {
            Ok(MetadataEffect::SchemaRegistered { version, id }) => {
                audited
                    .with("version", version)
                    .with("id", id.0)
                    .succeeded();
            }
            Ok(_) => audited.succeeded(),
            Err(RegistryFailure::Node(error)) => audited.left_unknown(error),
            Err(refusal) => audited.unless(is_outdated(&outcome)).failed(refusal),
        }
        outcome
    }

    /// Proposes the edit that adds `new`, and describes the resulting version.
    async fn propose_version(
        &self,
        principal: &Principal,
        new: NewVersion,
        edit: impl FnOnce(NewVersion) -> SchemaEdit,
    ) -> Result<SchemaVersion, RegistryFailure> {
        let effect = self.propose(principal, edit(new.clone())).await?;
        let MetadataEffect::SchemaRegistered { version, id } = effect else {
            return Err(Error::Internal.into());
        };

        // The version may have been deleted since.
        let schemas = self.local();
        let stored = schemas.get(id).unwrap_or(&new.schema);
        let record = schemas.version(&new.subject, version);

        Ok(SchemaVersion {
            version,
            is_deleted: record.is_none_or(|record| record.is_deleted),
            registered: RegisteredSchema {
                id,
                guid: Some(stored.guid()),
                schema: stored.schema.clone(),
            },
            subject: new.subject,
        })
    }

    /// Returns the live version that has the schema, and adds one if there is none.
    async fn register(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        subject: &Subject,
        schema: Schema,
    ) -> Result<SchemaVersion, RegistryFailure> {
        let schema = self.admit(principal, schemas, schema).await?;
        let new = match self.look_up(principal, schemas, subject, schema).await? {
            LookedUp::Live(version) => return Ok(version_of(schemas, subject, version)?),
            LookedUp::New(new) => new,
        };

        let substitute = new.substitute;
        let difference = new.difference();
        let failure = match self
            .add_checked(principal, schemas, subject, new.stored)
            .await
        {
            Ok(added) => return Ok(added),
            Err(failure) => failure,
        };

        if let Some(version) = substitute
            && is_final(&failure)
        {
            return Ok(version_of(schemas, subject, version)?);
        }

        if let RegistryFailure::Refused(refusal) = &failure
            && let Some(difference) = difference
        {
            let why = format!("{refusal}; {difference}");
            return Err(refusal.kind.because(why).into());
        }
        Err(failure)
    }

    /// Adds a version if the ACLs, the mode and the compatibility level allow it.
    async fn add_checked(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        subject: &Subject,
        stored: StoredSchema,
    ) -> Result<SchemaVersion, RegistryFailure> {
        if is_shared(subject) {
            self.authorize(principal, Operation::Write, Some(subject))
                .await?;
        }
        schemas.check_registrable(subject)?;
        check_references_are_live(schemas, &stored.schema)?;

        let revision = schemas.revision(subject);
        let compatibility = schemas.compatibility(subject);
        let incompatibilities = self
            .compare(
                principal,
                schemas,
                subject,
                CheckedVersions::Required,
                &stored.schema,
            )
            .await?;
        if !incompatibilities.is_empty() {
            let why = format!(
                "Schema being registered is incompatible with an earlier schema for the subject '{subject}', whose level is {compatibility}: {}",
                incompatibilities.join("; ")
            );
            return Err(Kind::Incompatible.because(why).into());
        }

        self.spread_ids(principal).await?;

        let edit = |new| SchemaEdit::Register {
            new,
            revision,
            compatibility,
        };
        self.propose_version(principal, new_version(schemas, subject, stored), edit)
            .await
    }

    /// Makes the first id after a recovery random, because another recovery of the same data may have allocated ids.
    async fn spread_ids(&self, principal: &Principal) -> Result<(), RegistryFailure> {
        let random = self.core.env.rng.next_u64();
        let reserved = self.core.metadata.state().schema_id_to_reserve(random);

        if let Some(id) = reserved
            && !self.has_spread_ids.load(Ordering::Relaxed)
        {
            self.propose(principal, SchemaEdit::ReserveIds(id)).await?;
            self.has_spread_ids.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn undelete(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        version: SchemaVersion,
    ) -> Result<SchemaVersion, RegistryFailure> {
        check_import_mode(schemas, &version.subject)?;

        let edit = SchemaEdit::Undelete {
            subject: version.subject.clone(),
            version: version.version,
            id: version.registered.id,
        };
        self.propose(principal, edit).await?;
        Ok(SchemaVersion {
            is_deleted: false,
            ..version
        })
    }

    /// Adds a version with the id that another registry gave it, unless the subject has that version already.
    async fn import(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        import: SchemaImport,
    ) -> Result<SchemaVersion, RegistryFailure> {
        let SchemaImport {
            subject,
            version: number,
            id,
            is_deleted,
            ..
        } = import;
        let schema = self.admit(principal, schemas, import.schema).await?;

        let known = schemas.get(id).filter(|known| known.schema == schema);
        let mut stored = match known {
            Some(known) => known.clone(),
            None => match self.identify_import(schemas, id, schema.clone()).await {
                Err(error) if error.kind == Kind::InvalidSchema && import.keeps_invalid => {
                    let text = [b"unparsed ", schema.text.as_bytes()].concat();
                    fingerprinted(schemas, schema, &text)
                }
                identified => identified?,
            },
        };
        stored.imported_guid = import.guid.or(stored.imported_guid);

        let id_has_schema = schemas
            .get(id)
            .is_some_and(|known| known.fingerprint == stored.fingerprint);
        let existing = match number {
            Some(number) => schemas
                .version(&subject, number)
                .map(|record| (number, record)),
            None => schemas.version_with(&subject, stored.fingerprint),
        };
        if let Some((number, record)) = existing {
            let needs_deletion = is_deleted && !record.is_deleted;
            if id_has_schema && record.id == id && !needs_deletion {
                return Ok(version_of(schemas, &subject, (number, record))?);
            }
        }

        if import.needs_mode {
            check_import_mode(schemas, &subject)?;
        }

        let record = VersionRecord { id, is_deleted };
        let edit = |new| SchemaEdit::Import {
            new,
            number,
            record,
        };
        self.propose_version(principal, new_version(schemas, &subject, stored), edit)
            .await
    }
}
