//! Decides whether a schema that a client sent is one that the registry has.
//!
//! Invariants:
//! - All spellings of a schema have one *plain* fingerprint, which also covers the content of everything that the schema
//!   imports. Changing how it is computed requires a feature level.
//! - Protobuf texts that give a message different indexes do not share an id, because Java's deserializer counts the
//!   messages in the text of the id. The *numbered* fingerprint of such a schema also covers its indexes.
//! - Below [`Level::NUMBERED_FINGERPRINTS`], the first of those texts gets the plain fingerprint, by which older nodes find it. A plain
//!   fingerprint therefore says nothing about the indexes, and the stored text decides.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use floe_access::{Operation, Principal};
use floe_metadata::{Schemas, StoredSchema, VersionRecord};
use floe_model::Level;
use floe_model::schema::{
    JobOutput, RegistryError, RegistryErrorKind as Kind, SCHEMA_BYTES_MAX, Schema, SchemaId,
    SchemaJob, SchemaType, Subject,
};
use sha2::{Digest as _, Sha256};

use super::checks::{COMPARISONS_LIMIT, resolve, unexpected_output};
use super::{Registry, RegistryFailure};

/// A version with its number.
type Version = (u32, VersionRecord);

/// The result of looking for a schema among the versions of a subject.
pub(super) enum LookedUp {
    /// A live version has the schema.
    Live(Version),
    /// The schema is valid, and would be a new version.
    New(NewSchema),
}

/// A valid schema that no live version of a subject has.
pub(super) struct NewSchema {
    pub(super) stored: StoredSchema,
    /// A soft-deleted version that has the schema.
    pub(super) deleted: Option<Version>,
    /// A live version that differs only in its message indexes.
    renumbered: Option<Version>,
    /// The version to use if none can be added. Below [`Level::NUMBERED_FINGERPRINTS`], a descriptor gets the one that older nodes
    /// return, so that its producer survives a rolling upgrade.
    pub(super) substitute: Option<Version>,
    is_descriptor: bool,
}

impl NewSchema {
    /// Why a version that looks equal does not count.
    pub(super) fn difference(&self) -> Option<String> {
        let (number, _) = self.renumbered?;
        let remedy = if self.is_descriptor {
            "Let this client register its schema once, or set use.latest.version=true if it writes only top-level messages"
        } else {
            "Register this spelling too, or set normalize.schemas=true exactly if that version has map<> fields"
        };

        Some(format!(
            "version {number} spells its maps differently, so consumers would confuse its nested messages. {remedy}"
        ))
    }
}

/// What the parsers have found out about a valid schema.
struct Identity {
    /// The text to store, with the plain fingerprint.
    plain: StoredSchema,
    digest: [u8; 32],
    /// The numbered fingerprint, if the message indexes depend on the spelling.
    numbered: Option<[u8; 32]>,
    is_descriptor: bool,
}

impl Identity {
    /// Whether this is a descriptor, and `stored` has the text that older nodes print for it.
    fn is_printed_as(&self, stored: &StoredSchema) -> bool {
        self.is_descriptor
            && <[u8; 32]>::from(Sha256::digest(stored.schema.text.as_bytes())) == self.digest
    }
}

/// Gives a schema its fingerprint. `digest` stands for its text.
pub(super) fn fingerprinted(schemas: &Schemas, schema: Schema, digest: &[u8]) -> StoredSchema {
    let mut hash = Sha256::new();
    let mut add = |part: &[u8]| {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    };

    add(schema.schema_type.to_string().as_bytes());
    add(digest);

    for reference in BTreeSet::from_iter(&schema.references) {
        add(reference.name.as_bytes());
        add(reference.subject.as_str().as_bytes());
        add(&reference.version.to_be_bytes());

        let imported = schemas.referenced(reference);
        add(&imported
            .map(|stored| stored.fingerprint)
            .unwrap_or_default());
    }

    StoredSchema {
        schema,
        fingerprint: hash.finalize().into(),
        imported_guid: None,
    }
}

fn is_live((_, record): Version) -> bool {
    !record.is_deleted
}

/// Orders versions so that live ones come first, and then newer ones.
fn preference((number, record): &Version) -> (bool, Reverse<u32>) {
    (record.is_deleted, Reverse(*number))
}

/// The versions of a subject whose schemas meet a condition, in the order of preference.
fn candidates<'a>(
    schemas: &'a Schemas,
    subject: &Subject,
    condition: impl Fn(&StoredSchema) -> bool,
) -> Vec<(Version, &'a StoredSchema)> {
    let mut found = Vec::new();
    for (number, record) in schemas.versions(subject) {
        if let Some(stored) = schemas.get(record.id)
            && condition(stored)
        {
            found.push(((number, record), stored));
        }
    }

    found.sort_by_key(|(version, _)| preference(version));
    found
}

/// The versions of a subject that have a schema in some spelling.
#[derive(Default)]
struct Matches {
    equal: Option<Version>,
    renumbered: Option<Version>,
}

impl Registry {
    /// Respells the explicit map entries of a Protobuf schema as `map<>`. Any other schema stays as it is.
    pub(crate) async fn normalized(
        &self,
        principal: &Principal,
        subject: &Subject,
        schema: Schema,
    ) -> Result<Schema, RegistryFailure> {
        // A descriptor in base64 has no braces.
        let may_have_entries = schema.text.contains("map_entry") || !schema.text.contains('{');
        if schema.schema_type != SchemaType::Protobuf || !may_have_entries {
            return Ok(schema);
        }

        self.authorize(principal, Operation::Describe, Some(subject))
            .await?;
        let schemas = self.confirmed().await?;
        let schema = self.admit(principal, &schemas, schema).await?;

        let job = SchemaJob::Print(resolve(&schemas, &schema)?);
        match self.run_job(job).await {
            Ok(JobOutput::Printed(text)) => Ok(Schema {
                text: text.into(),
                ..schema
            }),
            Ok(_) => Err(unexpected_output().into()),
            // An imported version may have this very text.
            Err(error) if error.kind == Kind::InvalidSchema => Ok(schema),
            Err(error) => Err(error.into()),
        }
    }

    /// Validates an admitted schema, and computes its fingerprints.
    async fn identify(
        &self,
        schemas: &Schemas,
        mut schema: Schema,
    ) -> Result<Identity, RegistryError> {
        let job = SchemaJob::Normalize(resolve(schemas, &schema)?);
        let JobOutput::Normalized {
            digest,
            numbering,
            printed,
        } = self.run_job(job).await?
        else {
            return Err(unexpected_output());
        };

        let is_descriptor = schema.schema_type == SchemaType::Protobuf && printed.is_some();
        if let Some(printed) = printed {
            schema.text = printed.into();
        }
        if schema.text.len() > SCHEMA_BYTES_MAX {
            let why = format!("as text, the schema has more than {SCHEMA_BYTES_MAX} bytes");
            return Err(Kind::TooLarge.because(why));
        }

        let numbered = numbering.map(|numbering| {
            let content = [digest, numbering].concat();
            fingerprinted(schemas, schema.clone(), &content).fingerprint
        });
        Ok(Identity {
            plain: fingerprinted(schemas, schema, &digest),
            digest,
            numbered,
            is_descriptor,
        })
    }

    /// Identifies the text of a stored schema, unless it was imported although the parsers reject it.
    async fn reidentify(
        &self,
        schemas: &Schemas,
        stored: &StoredSchema,
    ) -> Result<Option<Identity>, RegistryError> {
        match self.identify(schemas, stored.schema.clone()).await {
            Err(error) if error.kind == Kind::InvalidSchema => Ok(None),
            identified => identified.map(Some),
        }
    }

    /// Gives a schema the fingerprint under which it shares an id only with texts that have its message indexes.
    async fn storable(
        &self,
        schemas: &Schemas,
        identity: Identity,
    ) -> Result<StoredSchema, RegistryError> {
        let Some(numbered) = identity.numbered else {
            return Ok(identity.plain);
        };

        let holders = schemas.with_fingerprint(identity.plain.fingerprint);
        let holders = Vec::from_iter(holders.filter_map(|id| schemas.get(id)));
        let is_numbered_in_use = schemas.with_fingerprint(numbered).next().is_some();

        // The plain fingerprint can be shared only if every text that has it also has these message indexes.
        let mut is_plain =
            !is_numbered_in_use && (!holders.is_empty() || self.may_have_older_nodes());
        for holder in holders {
            let held = self.reidentify(schemas, holder).await?;
            is_plain &= held.is_some_and(|held| held.numbered == identity.numbered);
        }

        if is_plain {
            return Ok(identity.plain);
        }
        Ok(StoredSchema {
            fingerprint: numbered,
            ..identity.plain
        })
    }

    /// Validates an admitted schema that is imported as `id`. If that id has or had the schema, it keeps its fingerprint.
    pub(super) async fn identify_import(
        &self,
        schemas: &Schemas,
        id: SchemaId,
        schema: Schema,
    ) -> Result<StoredSchema, RegistryError> {
        let identity = self.identify(schemas, schema).await?;

        if let Some(known) = schemas.get(id)
            && let Some(held) = self.reidentify(schemas, known).await?
            && held.plain.fingerprint == identity.plain.fingerprint
            && (held.numbered == identity.numbered || identity.is_printed_as(known))
        {
            return Ok(known.clone());
        }

        if let Some(fingerprint) = schemas.retired_fingerprint(id)
            && (fingerprint == identity.plain.fingerprint || Some(fingerprint) == identity.numbered)
        {
            return Ok(StoredSchema {
                fingerprint,
                ..identity.plain
            });
        }

        self.storable(schemas, identity).await
    }

    /// Looks for an admitted schema in a subject.
    pub(super) async fn look_up(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        subject: &Subject,
        schema: Schema,
    ) -> Result<LookedUp, RegistryError> {
        // An identical text needs no parser, which also finds the imported schemas that the parsers reject.
        let is_identical = |id| {
            schemas
                .get(id)
                .is_some_and(|stored| stored.schema == schema)
        };
        let identical = schemas
            .versions(subject)
            .rfind(|(_, record)| !record.is_deleted && is_identical(record.id));
        if let Some(version) = identical {
            return Ok(LookedUp::Live(version));
        }

        let identity = self.identify(schemas, schema).await?;
        let fingerprint = identity.numbered.unwrap_or(identity.plain.fingerprint);
        let exact = schemas.version_with(subject, fingerprint);
        if let Some(version) = exact
            && is_live(version)
        {
            return Ok(LookedUp::Live(version));
        }

        let matches = match identity.plain.schema.schema_type {
            SchemaType::Protobuf => self.find_respelled(schemas, subject, &identity).await?,
            SchemaType::Avro => {
                self.find_expanded(principal, schemas, subject, &identity)
                    .await?
            }
            SchemaType::Json => Matches::default(),
        };
        if let Some(version) = matches.equal
            && is_live(version)
        {
            return Ok(LookedUp::Live(version));
        }

        let substitute = if identity.is_descriptor && self.may_have_older_nodes() {
            matches.renumbered
        } else {
            None
        };
        Ok(LookedUp::New(NewSchema {
            substitute,
            deleted: exact.or(matches.equal),
            renumbered: matches.renumbered,
            is_descriptor: identity.is_descriptor,
            stored: self.storable(schemas, identity).await?,
        }))
    }

    /// Compares a Protobuf schema whose message indexes depend on its spelling with the texts of a subject.
    async fn find_respelled(
        &self,
        schemas: &Schemas,
        subject: &Subject,
        identity: &Identity,
    ) -> Result<Matches, RegistryError> {
        let mut matches = Matches::default();
        if identity.numbered.is_none() {
            return Ok(matches);
        }

        // Serializers register each import under its file name. No record has the indexes of an import.
        let is_import = subject.as_str().ends_with(".proto");
        let is_protobuf = |stored: &StoredSchema| stored.schema.schema_type == SchemaType::Protobuf;
        let started = self.core.env.clock.now();

        for (version, stored) in candidates(schemas, subject, is_protobuf) {
            self.check_search_time(started)?;

            let Some(held) = self.reidentify(schemas, stored).await? else {
                continue;
            };
            if held.plain.fingerprint != identity.plain.fingerprint {
                continue;
            }

            // A descriptor keeps the id that older nodes give it until they are gone, although its indexes are wrong.
            let is_kept = self.may_have_older_nodes() && identity.is_printed_as(stored);
            if is_import || is_kept || held.numbered == identity.numbered {
                matches.equal = Some(version);
                break;
            }
            if is_live(version) {
                matches.renumbered.get_or_insert(version);
            }
        }
        Ok(matches)
    }

    /// Finds the Avro version whose referenced types a client has written out, as Java's serializer does.
    async fn find_expanded(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        subject: &Subject,
        identity: &Identity,
    ) -> Result<Matches, RegistryError> {
        let mut matches = Matches::default();
        if !identity.plain.schema.references.is_empty() {
            return Ok(matches);
        }

        let has_references = |stored: &StoredSchema| {
            stored.schema.schema_type == SchemaType::Avro && !stored.schema.references.is_empty()
        };
        let started = self.core.env.clock.now();

        for (version, stored) in candidates(schemas, subject, has_references) {
            self.check_search_time(started)?;

            // A match would reveal the content of the imports, and the serializer would fail to fetch them.
            let resolved = stored.schema.resolve(|reference| {
                let imported = &schemas.referenced(reference)?.schema;
                self.may_read(principal, &reference.subject)
                    .then_some(imported)
            });
            let Ok(resolved) = resolved else {
                continue;
            };

            match self.run_job(SchemaJob::Expand(resolved)).await {
                Ok(JobOutput::Expanded(digest)) if digest == identity.digest => {
                    matches.equal = Some(version);
                    break;
                }
                Err(error) if error.kind != Kind::InvalidSchema => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(matches)
    }

    fn may_have_older_nodes(&self) -> bool {
        self.core.metadata.state().level() < Level::NUMBERED_FINGERPRINTS
    }

    fn check_search_time(&self, started: Duration) -> Result<(), RegistryError> {
        if self.core.env.clock.now() > started + COMPARISONS_LIMIT {
            return Err(Kind::ParsersUnavailable.because(
                "the comparison with all versions takes too long; delete old versions permanently",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use floe_model::schema::SchemaReference;

    use super::*;

    #[test]
    fn the_fingerprint_is_stable_and_ignores_the_order_of_references() {
        let reference = |name: &str| SchemaReference {
            name: name.to_owned(),
            subject: "s".parse().unwrap(),
            version: 1,
        };
        for names in [["a", "b"], ["b", "a"]] {
            let schema = Schema {
                schema_type: SchemaType::Avro,
                text: "".into(),
                references: names.map(reference).into(),
            };
            let stored = fingerprinted(&Schemas::default(), schema, &[7; 32]);
            assert_eq!(
                floe_model::to_hex(&stored.fingerprint),
                "be21fcaf1cb8b1ba0c45e7a60ddb4a56dea854c8c2ebaf68fc851aacb0ad6af5"
            );
        }
    }
}
