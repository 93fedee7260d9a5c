//! Answers the requests that do not change the registry.

use std::sync::Arc;

use floe_access::{Operation, Principal};
use floe_metadata::{Schemas, VersionRecord};
use floe_model::schema::{
    JobOutput, RegistryError, RegistryErrorKind as Kind, SchemaId, SchemaJob, SchemaType, Subject,
};
use floe_rpc::{
    Liveness, RegisteredSchema, SchemaKey, SchemaQuery, SchemaReply, SchemaVersion,
    SubjectSettings, SubjectSummary,
};

use super::checks::{resolve, unexpected_output};
use super::identity::{LookedUp, NewSchema};
use super::{Registry, RegistryFailure};
use crate::error::Error;

/// The size limit of a list of versions. Many versions can share one large schema.
const LIST_BYTES_MAX: usize = 8 << 20;
/// The memory for cached Protobuf descriptors.
const DESCRIPTORS_BYTES_MAX: usize = 2 << 20;

fn unknown_schema(key: SchemaKey) -> RegistryError {
    Kind::UnknownSchema.because(match key {
        SchemaKey::Id(id) => format!("Schema {id} not found"),
        SchemaKey::Guid(guid) => format!("Schema {guid} not found"),
    })
}

fn not_found(new: &NewSchema) -> RegistryError {
    Kind::UnknownSchema.because(match new.difference() {
        None => "Schema not found".to_owned(),
        Some(difference) => format!("Schema not found; {difference}"),
    })
}

fn registered(schemas: &Schemas, id: SchemaId) -> Result<RegisteredSchema, RegistryError> {
    let stored = schemas
        .get(id)
        .ok_or_else(|| unknown_schema(SchemaKey::Id(id)))?;
    Ok(RegisteredSchema {
        id,
        guid: Some(stored.guid()),
        schema: stored.schema.clone(),
    })
}

pub(super) fn version_of(
    schemas: &Schemas,
    subject: &Subject,
    (version, record): (u32, VersionRecord),
) -> Result<SchemaVersion, RegistryError> {
    Ok(SchemaVersion {
        subject: subject.clone(),
        version,
        is_deleted: record.is_deleted,
        registered: registered(schemas, record.id)?,
    })
}

pub(super) fn settings_of(schemas: &Schemas, subject: Option<&Subject>) -> SchemaReply {
    let own = schemas.settings(subject);
    let applied = subject.map(|subject| schemas.compatibility(subject));
    SchemaReply::Settings(SubjectSettings {
        own,
        compatibility: applied.or(own.compatibility).unwrap_or_default(),
        mode: schemas.mode(subject),
    })
}

fn summary_of(schemas: &Schemas, subject: &Subject) -> Option<SubjectSummary> {
    let live = schemas.versions(subject).rfind(|(_, it)| !it.is_deleted);
    let (version, record) = live.or_else(|| schemas.versions(subject).next_back())?;
    Some(SubjectSummary {
        subject: subject.clone(),
        version,
        id: record.id,
        schema_type: schemas.get(record.id)?.schema.schema_type,
        compatibility: schemas.compatibility(subject),
        is_deleted: record.is_deleted,
    })
}

/// Whether a version exists and belongs into a list.
fn is_listed(schemas: &Schemas, (subject, version): (&Subject, u32), liveness: Liveness) -> bool {
    let record = schemas.version(subject, version);
    record.is_some_and(|it| liveness.includes(it.is_deleted))
}

/// The subject whose ACLs decide on a query, if it has one.
fn subject_of(query: &SchemaQuery) -> Option<&Subject> {
    match query {
        SchemaQuery::Versions(subject, _)
        | SchemaQuery::Version { subject, .. }
        | SchemaQuery::Referrers(subject, _)
        | SchemaQuery::LookUp { subject, .. }
        | SchemaQuery::Check(subject, ..) => Some(subject),
        _ => None,
    }
}

impl Registry {
    pub(crate) async fn query(
        self: &Arc<Self>,
        principal: &Principal,
        query: SchemaQuery,
    ) -> Result<SchemaReply, RegistryFailure> {
        match query {
            SchemaQuery::Schema(key) => {
                return Ok(SchemaReply::Schema(self.schema(principal, key).await?));
            }
            SchemaQuery::Serialized(id) => {
                return Ok(SchemaReply::Schema(self.serialized(principal, id).await?));
            }
            SchemaQuery::Uses(id, _) => drop(self.schema(principal, SchemaKey::Id(id)).await?),
            SchemaQuery::Settings(ref subject) => {
                self.authorize_settings(principal, subject.as_ref()).await?
            }
            SchemaQuery::Subjects(..) | SchemaQuery::Summaries(..) | SchemaQuery::List { .. } => {}
            _ => {
                self.authorize(principal, Operation::Describe, subject_of(&query))
                    .await?
            }
        }
        let schemas = self.confirmed().await?;
        match query {
            SchemaQuery::LookUp {
                subject,
                schema,
                deleted,
            } => {
                schemas.find(&subject, None, deleted)?;
                let schema = self.admit(principal, &schemas, schema).await?;
                let found = match self.look_up(principal, &schemas, &subject, schema).await? {
                    LookedUp::Live(version) => version,
                    LookedUp::New(NewSchema {
                        deleted: Some(version),
                        ..
                    }) if deleted => version,
                    LookedUp::New(new) => new.substitute.ok_or_else(|| not_found(&new))?,
                };
                Ok(SchemaReply::Version(version_of(&schemas, &subject, found)?))
            }
            SchemaQuery::Check(subject, versions, schema) => {
                let schema = self.admit(principal, &schemas, schema).await?;
                let found = self
                    .check(principal, &schemas, &subject, versions, schema)
                    .await?;
                Ok(SchemaReply::Incompatibilities(found))
            }
            SchemaQuery::Subjects(..)
            | SchemaQuery::Summaries(..)
            | SchemaQuery::List { .. }
            | SchemaQuery::Uses(..) => {
                // Going through a full registry takes long enough to delay producers and heartbeats.
                let turn = Arc::clone(&self.listing).acquire_owned().await;
                let (registry, principal) = (Arc::clone(self), principal.clone());
                let listing = self.core.env.spawn.blocking(move || {
                    let _turn = turn;
                    registry.read(&principal, &schemas, query)
                });
                Ok(listing.await.map_err(|_| Error::ShuttingDown)??)
            }
            query => Ok(self.read(principal, &schemas, query)?),
        }
    }

    async fn schema(
        &self,
        principal: &Principal,
        key: SchemaKey,
    ) -> Result<RegisteredSchema, RegistryFailure> {
        let ids = |schemas: &Schemas| match key {
            SchemaKey::Id(id) => Vec::from_iter(schemas.get(id).map(|_| id)),
            SchemaKey::Guid(guid) => schemas.with_guid(guid).collect(),
        };
        let visible = |schemas: &Schemas| {
            let id = ids(schemas)
                .into_iter()
                .find(|id| self.sees_id(principal, schemas, *id))?;
            registered(schemas, id).ok()
        };
        let known = visible(&self.local());

        // After a restart, the local users and ACLs may be stale.
        let is_trusted =
            self.security.access_phase().is_some() || self.security.allows_anonymous_describe();
        if is_trusted && let Some(known) = known {
            return Ok(known);
        }
        let schemas = self.confirmed().await?;
        visible(&schemas).ok_or_else(|| match ids(&schemas).first() {
            Some(id) => self.deny_id(principal, *id),
            None => unknown_schema(key).into(),
        })
    }

    /// A readable version that has a schema, by the local metadata. One of `preferred` comes first.
    pub(crate) fn place(
        &self,
        principal: &Principal,
        id: SchemaId,
        preferred: Option<Subject>,
    ) -> Option<(Subject, u32)> {
        let schemas = self.local();

        if let Some(subject) = preferred.filter(|it| self.sees(principal, it)) {
            let versions = schemas.versions(&subject).filter(|(_, it)| it.id == id);
            if let Some((number, _)) = versions.max_by_key(|(_, it)| !it.is_deleted) {
                return Some((subject, number));
            }
        }

        let (subject, number) = schemas
            .uses(id)
            .find(|(subject, _)| self.sees(principal, subject))?;
        Some((subject.clone(), number))
    }

    async fn serialized(
        &self,
        principal: &Principal,
        id: SchemaId,
    ) -> Result<RegisteredSchema, RegistryFailure> {
        let mut found = self.schema(principal, SchemaKey::Id(id)).await?;
        if found.schema.schema_type != SchemaType::Protobuf {
            return Ok(found);
        }
        let cached = self.descriptors.lock().0.get(&id).cloned();
        if let Some(text) = cached {
            found.schema.text = text;
            return Ok(found);
        }
        let job = SchemaJob::Serialize(resolve(&self.local(), &found.schema)?);
        let JobOutput::Serialized(text) = self.run(job).await? else {
            return Err(unexpected_output().into());
        };
        found.schema.text = text.into();
        let (texts, bytes) = &mut *self.descriptors.lock();
        if *bytes > DESCRIPTORS_BYTES_MAX {
            (*texts, *bytes) = Default::default();
        }
        *bytes += found.schema.text.len();
        texts.insert(id, found.schema.text.clone());
        Ok(found)
    }

    /// Answers an authorized query that needs no parser.
    fn read(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        query: SchemaQuery,
    ) -> Result<SchemaReply, RegistryError> {
        let visible = |prefix: String| {
            let named = schemas
                .subjects()
                .filter(move |it| it.as_str().starts_with(&prefix));
            named.filter(|subject| self.sees(principal, subject))
        };
        let summaries = |prefix, liveness: Liveness| {
            let all = visible(prefix).filter_map(|subject| summary_of(schemas, subject));
            all.filter(move |it| liveness.includes(it.is_deleted))
        };
        Ok(match query {
            SchemaQuery::Uses(id, liveness) => {
                let uses = schemas
                    .uses(id)
                    .filter(|it| is_listed(schemas, *it, liveness));
                let uses = uses.filter(|(subject, _)| self.sees(principal, subject));
                SchemaReply::Uses(
                    uses.map(|(subject, number)| (subject.clone(), number))
                        .collect(),
                )
            }
            SchemaQuery::Subjects(prefix, liveness) => {
                SchemaReply::Subjects(summaries(prefix, liveness).map(|it| it.subject).collect())
            }
            SchemaQuery::Summaries(prefix, liveness) => {
                SchemaReply::Summaries(summaries(prefix, liveness).collect())
            }
            SchemaQuery::Versions(subject, liveness) => {
                schemas.find(&subject, None, liveness != Liveness::Live)?;
                let listed = schemas
                    .versions(&subject)
                    .filter(|(_, it)| liveness.includes(it.is_deleted));
                SchemaReply::Numbers(listed.map(|(number, _)| number).collect())
            }
            SchemaQuery::Version {
                subject,
                version,
                deleted,
            } => {
                let found = schemas.find(&subject, version, deleted)?;
                SchemaReply::Version(version_of(schemas, &subject, found)?)
            }
            SchemaQuery::List {
                prefix,
                liveness,
                latest_only,
                offset,
                limit,
            } => {
                let listed =
                    visible(prefix).flat_map(|it| listed(schemas, it, liveness, latest_only));
                list(schemas, listed.skip(offset as usize).take(limit as usize))?
            }
            SchemaQuery::Referrers(subject, version) => {
                let (number, _) = schemas.find(&subject, version, true)?;
                let is_live = |id: &SchemaId| {
                    schemas
                        .uses(*id)
                        .any(|it| is_listed(schemas, it, Liveness::Live))
                };
                let ids = schemas
                    .referrers(&subject, number)
                    .filter(is_live)
                    .filter(|id| self.sees_id(principal, schemas, *id));
                SchemaReply::Numbers(ids.map(|id| id.0).collect())
            }
            SchemaQuery::Settings(subject) => settings_of(schemas, subject.as_ref()),
            _ => return Err(Kind::Forbidden.because("this node does not support the request")),
        })
    }
}

type Listed<'a> = (&'a Subject, (u32, VersionRecord));

fn listed<'a>(
    schemas: &'a Schemas,
    subject: &'a Subject,
    liveness: Liveness,
    latest_only: bool,
) -> Vec<Listed<'a>> {
    let versions = schemas
        .versions(subject)
        .filter(|(_, it)| liveness.includes(it.is_deleted));
    let mut versions = versions.map(|version| (subject, version));
    match latest_only {
        true => Vec::from_iter(versions.next_back()),
        false => versions.collect(),
    }
}

fn list<'a>(
    schemas: &Schemas,
    listed: impl Iterator<Item = Listed<'a>>,
) -> Result<SchemaReply, RegistryError> {
    let (mut versions, mut bytes) = (Vec::new(), 0);
    for (subject, version) in listed {
        bytes += subject.as_str().len() + schemas.get(version.1.id).map_or(0, |it| it.size_bytes());
        if bytes > LIST_BYTES_MAX {
            return Err(Kind::TooLarge.because(format!(
                "the list exceeds {LIST_BYTES_MAX} bytes after {} versions; request it in pages with offset and limit",
                versions.len()
            )));
        }
        versions.push(version_of(schemas, subject, version)?);
    }
    Ok(SchemaReply::Versions(versions))
}
