//! Answers the requests that do not change the registry.

use std::collections::BTreeMap;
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

/// The serialized descriptors of recently requested Protobuf schemas.
#[derive(Default)]
pub(super) struct DescriptorCache {
    texts: BTreeMap<SchemaId, Arc<str>>,
    bytes: usize,
}

impl DescriptorCache {
    /// Adds a descriptor. A full cache is emptied first.
    fn insert(&mut self, id: SchemaId, text: Arc<str>) {
        if self.bytes > DESCRIPTORS_BYTES_MAX {
            *self = Self::default();
        }

        self.bytes += text.len();
        self.texts.insert(id, text);
    }
}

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
    let compatibility = match subject {
        Some(subject) => schemas.compatibility(subject),
        None => own.compatibility.unwrap_or_default(),
    };

    SchemaReply::Settings(SubjectSettings {
        own,
        compatibility,
        mode: schemas.mode(subject),
    })
}

/// Describes a subject by its latest live version, or by its latest one if all are deleted.
fn summary_of(schemas: &Schemas, subject: &Subject) -> Option<SubjectSummary> {
    let live = schemas
        .versions(subject)
        .rfind(|(_, record)| !record.is_deleted);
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

/// Whether a version exists and has the requested liveness.
fn is_listed(schemas: &Schemas, subject: &Subject, version: u32, liveness: Liveness) -> bool {
    let record = schemas.version(subject, version);
    record.is_some_and(|record| liveness.includes(record.is_deleted))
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
    /// Authorizes and answers a query.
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
            _ => self.authorize_query(principal, &query).await?,
        }

        let schemas = self.confirmed().await?;
        match query {
            SchemaQuery::LookUp {
                subject,
                schema,
                deleted,
            } => {
                // An unknown subject is reported before the schema is parsed.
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
                let permit = Arc::clone(&self.listing).acquire_owned().await;
                let registry = Arc::clone(self);
                let principal = principal.clone();

                let listing = self.core.env.spawn.blocking(move || {
                    let _permit = permit;
                    registry.read(&principal, &schemas, query)
                });
                Ok(listing.await.map_err(|_| Error::ShuttingDown)??)
            }
            query => Ok(self.read(principal, &schemas, query)?),
        }
    }

    async fn authorize_query(
        &self,
        principal: &Principal,
        query: &SchemaQuery,
    ) -> Result<(), RegistryFailure> {
        match query {
            SchemaQuery::Uses(id, _) => {
                self.schema(principal, SchemaKey::Id(*id)).await?;
                Ok(())
            }
            SchemaQuery::Settings(subject) => {
                self.authorize_settings(principal, subject.as_ref()).await
            }
            // Lists omit what the principal may not read.
            SchemaQuery::Subjects(..) | SchemaQuery::Summaries(..) | SchemaQuery::List { .. } => {
                Ok(())
            }
            _ => {
                self.authorize(principal, Operation::Describe, subject_of(query))
                    .await
            }
        }
    }

    /// Finds a schema that the principal may read. It is reported as missing or denied only from confirmed metadata.
    async fn schema(
        &self,
        principal: &Principal,
        key: SchemaKey,
    ) -> Result<RegisteredSchema, RegistryFailure> {
        let ids = |schemas: &Schemas| match key {
            SchemaKey::Id(id) if schemas.get(id).is_some() => vec![id],
            SchemaKey::Id(_) => Vec::new(),
            SchemaKey::Guid(guid) => schemas.with_guid(guid).collect(),
        };
        let visible = |schemas: &Schemas| {
            let id = ids(schemas)
                .into_iter()
                .find(|id| self.may_read_id(principal, schemas, *id))?;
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

        if let Some(subject) = preferred
            && self.may_read(principal, &subject)
        {
            let versions = schemas
                .versions(&subject)
                .filter(|(_, record)| record.id == id);
            // Live versions are preferred, and then newer ones.
            if let Some((number, _)) = versions.max_by_key(|(_, record)| !record.is_deleted) {
                return Some((subject, number));
            }
        }

        let (subject, number) = schemas
            .uses(id)
            .find(|(subject, _)| self.may_read(principal, subject))?;
        Some((subject.clone(), number))
    }

    /// Returns a Protobuf schema as a descriptor in base64, and any other schema unchanged.
    async fn serialized(
        &self,
        principal: &Principal,
        id: SchemaId,
    ) -> Result<RegisteredSchema, RegistryFailure> {
        let mut found = self.schema(principal, SchemaKey::Id(id)).await?;
        if found.schema.schema_type != SchemaType::Protobuf {
            return Ok(found);
        }

        let cached = self.descriptors.lock().texts.get(&id).cloned();
        if let Some(text) = cached {
            found.schema.text = text;
            return Ok(found);
        }

        let job = SchemaJob::Serialize(resolve(&self.local(), &found.schema)?);
        let JobOutput::Serialized(text) = self.run_job(job).await? else {
            return Err(unexpected_output().into());
        };

        found.schema.text = text.into();
        self.descriptors
            .lock()
            .insert(id, found.schema.text.clone());
        Ok(found)
    }

    /// Answers an authorized query that needs no parser.
    fn read(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        query: SchemaQuery,
    ) -> Result<SchemaReply, RegistryError> {
        let visible_subjects = |prefix: String| {
            schemas
                .subjects()
                .filter(move |subject| subject.as_str().starts_with(&prefix))
                .filter(|subject| self.may_read(principal, subject))
        };
        let summaries = |prefix, liveness: Liveness| {
            visible_subjects(prefix)
                .filter_map(|subject| summary_of(schemas, subject))
                .filter(move |summary| liveness.includes(summary.is_deleted))
        };

        Ok(match query {
            SchemaQuery::Uses(id, liveness) => {
                let uses = schemas
                    .uses(id)
                    .filter(|(subject, number)| is_listed(schemas, subject, *number, liveness))
                    .filter(|(subject, _)| self.may_read(principal, subject))
                    .map(|(subject, number)| (subject.clone(), number));
                SchemaReply::Uses(uses.collect())
            }
            SchemaQuery::Subjects(prefix, liveness) => {
                let subjects = summaries(prefix, liveness).map(|summary| summary.subject);
                SchemaReply::Subjects(subjects.collect())
            }
            SchemaQuery::Summaries(prefix, liveness) => {
                SchemaReply::Summaries(summaries(prefix, liveness).collect())
            }
            SchemaQuery::Versions(subject, liveness) => {
                schemas.find(&subject, None, liveness != Liveness::Live)?;
                let listed = schemas
                    .versions(&subject)
                    .filter(|(_, record)| liveness.includes(record.is_deleted));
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
                let page = visible_subjects(prefix)
                    .flat_map(|subject| listed_versions(schemas, subject, liveness, latest_only))
                    .skip(offset as usize)
                    .take(limit as usize);
                versions_reply(schemas, page)?
            }
            SchemaQuery::Referrers(subject, version) => {
                let (number, _) = schemas.find(&subject, version, true)?;
                SchemaReply::Numbers(self.visible_referrers(principal, schemas, &subject, number))
            }
            SchemaQuery::Settings(subject) => settings_of(schemas, subject.as_ref()),
            _ => return Err(Kind::Forbidden.because("this node does not support the request")),
        })
    }

    /// The ids of the live schemas that reference a version, and that the principal may read.
    fn visible_referrers(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        subject: &Subject,
        version: u32,
    ) -> Vec<u32> {
        let has_live_version = |id: &SchemaId| {
            schemas
                .uses(*id)
                .any(|(subject, number)| is_listed(schemas, subject, number, Liveness::Live))
        };

        schemas
            .referrers(subject, version)
            .filter(has_live_version)
            .filter(|id| self.may_read_id(principal, schemas, *id))
            .map(|id| id.0)
            .collect()
    }
}

struct ListedVersion<'a> {
    subject: &'a Subject,
    number: u32,
    record: VersionRecord,
}

fn listed_versions<'a>(
    schemas: &'a Schemas,
    subject: &'a Subject,
    liveness: Liveness,
    latest_only: bool,
) -> Vec<ListedVersion<'a>> {
    let mut versions = schemas
        .versions(subject)
        .filter(|(_, record)| liveness.includes(record.is_deleted))
        .map(|(number, record)| ListedVersion {
            subject,
            number,
            record,
        });

    if latest_only {
        Vec::from_iter(versions.next_back())
    } else {
        versions.collect()
    }
}

/// Adds each version's schema. Fails if the reply would exceed [`LIST_BYTES_MAX`].
fn versions_reply<'a>(
    schemas: &Schemas,
    page: impl Iterator<Item = ListedVersion<'a>>,
) -> Result<SchemaReply, RegistryError> {
    let mut versions = Vec::new();
    let mut bytes = 0;

    for ListedVersion {
        subject,
        number,
        record,
    } in page
    {
        let schema_bytes = schemas
            .get(record.id)
            .map_or(0, |stored| stored.size_bytes());
        bytes += subject.as_str().len() + schema_bytes;
        if bytes > LIST_BYTES_MAX {
            return Err(Kind::TooLarge.because(format!(
                "the list exceeds {LIST_BYTES_MAX} bytes after {} versions; request it in pages with offset and limit",
                versions.len()
            )));
        }

        versions.push(version_of(schemas, subject, (number, record))?);
    }

    Ok(SchemaReply::Versions(versions))
}
