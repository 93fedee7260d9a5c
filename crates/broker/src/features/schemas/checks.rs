//! Admits a schema that a client sent, and compares it with a subject's versions.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_access::{Operation, Principal};
use floe_metadata::Schemas;
use floe_model::schema::{
    JobError, JobOutput, REFERENCES_MAX, RegistryError, RegistryErrorKind as Kind, ResolvedSchema,
    SCHEMA_BYTES_MAX, SUBJECT_BYTES_MAX, Schema, SchemaJob, Subject,
};
use floe_rpc::CheckedVersions;

use super::identity::LookedUp;
use super::{Registry, RegistryFailure};

/// The time limit of all comparisons of one schema.
pub(super) const COMPARISONS_LIMIT: Duration = Duration::from_secs(30);

fn invalid(why: impl std::fmt::Display) -> RegistryError {
    Kind::InvalidSchema.because(format!("Invalid schema: {why}"))
}

pub(super) fn unexpected_output() -> RegistryError {
    Kind::ParsersUnavailable.because("the schema parser returned the result of another job")
}

pub(super) fn resolve(schemas: &Schemas, schema: &Schema) -> Result<ResolvedSchema, RegistryError> {
    schema
        .resolve(|reference| Some(&schemas.referenced(reference)?.schema))
        .map_err(invalid)
}

fn check_reference_names_are_unique(schema: &Schema) -> Result<(), RegistryError> {
    let references = BTreeSet::from_iter(&schema.references);
    let names = BTreeSet::from_iter(references.iter().map(|reference| &reference.name));
    if names.len() < references.len() {
        return Err(invalid(
            "two references have the same name but different versions",
        ));
    }
    Ok(())
}

impl Registry {
    pub(super) async fn run_job(&self, job: SchemaJob) -> Result<JobOutput, RegistryError> {
        let Some(parsers) = &self.core.config.schema_parsers else {
            return Err(Kind::Forbidden.because("this node has no schema parsers"));
        };

        parsers.run(job).await.map_err(|error| match error {
            JobError::Invalid(why) | JobError::Aborted(why) => invalid(why),
            JobError::Unavailable(why) => Kind::ParsersUnavailable.because(why),
        })
    }

    /// Checks the limits of a schema, and that the principal may read all its imports. References to the latest
    /// version get that version's number.
    pub(super) async fn admit(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        mut schema: Schema,
    ) -> Result<Schema, RegistryFailure> {
        if schema.text.len() > SCHEMA_BYTES_MAX || schema.references.len() > REFERENCES_MAX {
            let why = format!(
                "a schema has at most {SCHEMA_BYTES_MAX} bytes and {REFERENCES_MAX} references"
            );
            return Err(Kind::TooLarge.because(why).into());
        }

        for reference in &mut schema.references {
            if !(1..=SUBJECT_BYTES_MAX).contains(&reference.name.len()) {
                let why = format!("the name of a reference has 1 to {SUBJECT_BYTES_MAX} bytes");
                return Err(invalid(why).into());
            }
            self.authorize(principal, Operation::Describe, Some(&reference.subject))
                .await?;

            if reference.version == 0 {
                let (latest, _) = schemas
                    .find(&reference.subject, None, false)
                    .map_err(invalid)?;
                reference.version = latest;
            }
        }
        check_reference_names_are_unique(&schema)?;

        // Indirect imports are authorized before an error can reveal anything about them.
        let mut subjects = BTreeSet::new();
        let resolved = schema.resolve(|reference| {
            subjects.insert(reference.subject.clone());
            Some(&schemas.referenced(reference)?.schema)
        });
        for subject in &subjects {
            self.authorize(principal, Operation::Describe, Some(subject))
                .await?;
        }
        resolved.map_err(invalid)?;

        Ok(schema)
    }

    /// Validates an admitted schema, and returns its incompatibilities.
    pub(super) async fn check(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        subject: &Subject,
        versions: CheckedVersions,
        schema: Schema,
    ) -> Result<Vec<String>, RegistryError> {
        let looked_up = self
            .look_up(principal, schemas, subject, schema.clone())
            .await?;
        // Registering a schema that the subject already has always succeeds.
        if matches!(looked_up, LookedUp::Live(_)) && versions == CheckedVersions::Required {
            return Ok(Vec::new());
        }

        self.compare(principal, schemas, subject, versions, &schema)
            .await
    }

    /// The incompatibilities of a valid schema with the newest version that has any.
    pub(super) async fn compare(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        subject: &Subject,
        versions: CheckedVersions,
        schema: &Schema,
    ) -> Result<Vec<String>, RegistryError> {
        let level = schemas.compatibility(subject);
        let live = schemas
            .versions(subject)
            .rev()
            .filter(|(_, record)| !record.is_deleted);
        let earlier: Vec<_> = match versions {
            CheckedVersions::Required if level.is_transitive() => live.collect(),
            CheckedVersions::Required | CheckedVersions::Latest => live.take(1).collect(),
            CheckedVersions::Number(number) => vec![schemas.find(subject, Some(number), false)?],
        };

        let new = resolve(schemas, schema)?;
        let clock = &self.core.env.clock;
        let deadline = clock.now() + COMPARISONS_LIMIT;

        for (number, record) in earlier {
            if clock.now() > deadline {
                return Err(Kind::ParsersUnavailable.because(
                    "the comparison with all versions takes too long; delete old versions, or use a level that is not transitive",
                ));
            }
            let Some(old) = schemas.get(record.id) else {
                continue;
            };

            let mut is_visible = true;
            let old = old.schema.resolve(|reference| {
                is_visible &= self.may_read(principal, &reference.subject);
                Some(&schemas.referenced(reference)?.schema)
            });
            let old = old.map_err(invalid)?;

            let mut found = Vec::new();
            if level.is_backward() {
                let roles = format!("the new schema cannot read records of version {number}");
                found.extend(self.incompatibilities(&new, &old, &roles).await?);
            }
            if level.is_forward() {
                let roles = format!("version {number} cannot read records of the new schema");
                found.extend(self.incompatibilities(&old, &new, &roles).await?);
            }
            if found.is_empty() {
                continue;
            }

            if !is_visible {
                return Ok(vec![format!(
                    "version {number} is incompatible; the details are hidden, because it imports a subject that you may not read"
                )]);
            }
            return Ok(found);
        }

        Ok(Vec::new())
    }

    /// Compares two schemas, and starts each message with `roles`.
    async fn incompatibilities(
        &self,
        reader: &ResolvedSchema,
        writer: &ResolvedSchema,
        roles: &str,
    ) -> Result<Vec<String>, RegistryError> {
        if reader.schema_type != writer.schema_type {
            return Ok(vec![format!(
                "{roles}: the schema type is {} instead of {}",
                reader.schema_type, writer.schema_type
            )]);
        }

        let job = SchemaJob::Compare {
            reader: reader.clone(),
            writer: writer.clone(),
        };
        let found = match self.run_job(job).await {
            Ok(JobOutput::Compared(found)) => found,
            Ok(_) => return Err(unexpected_output()),
            // The new schema is valid, so the parsers reject an imported version, or the comparison exceeds a limit.
            Err(error) if error.kind == Kind::InvalidSchema => {
                vec![format!(
                    "they cannot be compared, so only the level NONE accepts the change ({error})"
                )]
            }
            Err(error) => return Err(error),
        };

        Ok(found.iter().map(|why| format!("{roles}: {why}")).collect())
    }
}
