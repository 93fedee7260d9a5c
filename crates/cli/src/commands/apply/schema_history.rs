//! A copy of the registry's versions, to which `floe apply` adds those that it plans.
//!
//! The cluster cannot check a schema whose imports or compatibility level arrive in the same file, so it is checked here.
//!
//! Invariant: a planned version has a provisional number above those of all stored and earlier planned versions.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::SchemaParsers;
use floe_client::schema::{Compatibility, Schema, Subject};
use floe_model::schema::{JobError, JobOutput, ResolvedSchema, SchemaJob};
use floe_process::failure::CommandError;

use crate::commands::schema::listing::all_versions;
use crate::connect::connection::Connection;

/// The numbers of stored versions fit into 31 bits.
const FIRST_PROVISIONAL: u32 = 1 << 31;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VersionKey {
    pub(super) subject: Subject,
    pub(super) number: u32,
}

impl VersionKey {
    pub(super) fn new(subject: &Subject, number: u32) -> Self {
        Self {
            subject: subject.clone(),
            number,
        }
    }
}

pub(super) fn is_provisional(number: u32) -> bool {
    number >= FIRST_PROVISIONAL
}

#[derive(Default)]
pub(super) struct History {
    pub(super) live: BTreeMap<VersionKey, Schema>,
    /// An imported version can reference these.
    deleted: BTreeMap<VersionKey, Schema>,
    planned: u32,
}

impl History {
    pub(super) async fn load(connection: &Connection) -> Result<Self, CommandError> {
        let mut history = Self::default();
        for version in all_versions(connection).await? {
            let versions = if version.is_deleted {
                &mut history.deleted
            } else {
                &mut history.live
            };
            versions.insert(
                VersionKey::new(&version.subject, version.version),
                version.registered.schema,
            );
        }
        Ok(history)
    }

    /// The live versions of a subject, newest first.
    pub(super) fn versions(
        &self,
        subject: &Subject,
    ) -> impl Iterator<Item = (&VersionKey, &Schema)> {
        self.live
            .range(VersionKey::new(subject, 0)..=VersionKey::new(subject, u32::MAX))
            .rev()
    }

    pub(super) fn latest(&self, subject: &Subject) -> Option<u32> {
        self.versions(subject).next().map(|(key, _)| key.number)
    }

    /// Adds a planned version, and returns its provisional number.
    pub(super) fn add(&mut self, subject: &Subject, schema: Schema) -> u32 {
        let number = FIRST_PROVISIONAL + self.planned;
        self.planned += 1;
        self.live.insert(VersionKey::new(subject, number), schema);
        number
    }

    /// Refuses a schema that is invalid, or that `level` forbids as the next version of the subject.
    pub(super) async fn check(
        &self,
        parsers: &dyn SchemaParsers,
        subject: &Subject,
        schema: &Schema,
        level: Compatibility,
    ) -> Result<(), CommandError> {
        let new = self.resolve(schema)?;
        run(parsers, SchemaJob::Normalize(new.clone())).await?;

        let count = match level {
            Compatibility::None => 0,
            _ if level.is_transitive() => usize::MAX,
            _ => 1,
        };
        for (key, old) in self.versions(subject).take(count) {
            let old = self.resolve(old)?;
            let mut found = Vec::new();
            if level.is_backward() {
                found.extend(incompatibilities(parsers, &new, &old).await?);
            }
            if level.is_forward() {
                found.extend(incompatibilities(parsers, &old, &new).await?);
            }

            if !found.is_empty() {
                let other = if is_provisional(key.number) {
                    "an earlier entry".to_owned()
                } else {
                    format!("version {}", key.number)
                };
                let what = format!(
                    "the schema is incompatible with {other} of '{subject}', whose level is {level}"
                );
                return Err(CommandError::usage(what).at(found.join("\n  ")));
            }
        }
        Ok(())
    }

    fn resolve(&self, schema: &Schema) -> Result<ResolvedSchema, CommandError> {
        let resolved = schema.resolve(|reference| {
            let key = VersionKey::new(&reference.subject, reference.version);
            self.live.get(&key).or(self.deleted.get(&key))
        });
        resolved.map_err(|why| CommandError::usage(why.to_string()))
    }

    /// The latest version of each subject, all that those import, and the versions in between, because a version may be
    /// compatible only with its predecessor. A version follows its imports and its predecessors.
    pub(super) fn in_use(&self) -> Vec<&VersionKey> {
        let mut pending = Vec::from_iter(
            self.live
                .keys()
                .filter(|it| self.latest(&it.subject) == Some(it.number)),
        );
        let mut unvisited = BTreeSet::new();
        while let Some(key) = pending.pop() {
            if unvisited.insert(key) {
                pending.extend(self.imports(key));
                pending.extend(self.successor(key));
            }
        }

        let mut ordered = Vec::new();
        while let Some(key) = pending.pop().or_else(|| unvisited.pop_first()) {
            let predecessors = self
                .versions(&key.subject)
                .map(|(it, _)| it)
                .filter(|it| it.number < key.number);
            match self
                .imports(key)
                .chain(predecessors)
                .find(|it| unvisited.contains(it))
            {
                Some(needed) => {
                    unvisited.remove(needed);
                    pending.extend([key, needed]);
                }
                None => ordered.push(key),
            }
        }
        ordered
    }

    fn successor(&self, key: &VersionKey) -> Option<&VersionKey> {
        let (next, _) = self.live.range::<VersionKey, _>(key..).nth(1)?;
        (next.subject == key.subject).then_some(next)
    }

    /// The live versions that a live version references.
    pub(super) fn imports(&self, key: &VersionKey) -> impl Iterator<Item = &VersionKey> {
        let references = self.live[key].references.iter();
        references.filter_map(|it| {
            Some(
                self.live
                    .get_key_value(&VersionKey::new(&it.subject, it.version))?
                    .0,
            )
        })
    }
}

async fn incompatibilities(
    parsers: &dyn SchemaParsers,
    reader: &ResolvedSchema,
    writer: &ResolvedSchema,
) -> Result<Vec<String>, CommandError> {
    if reader.schema_type != writer.schema_type {
        return Ok(vec![format!(
            "{} cannot read {}",
            reader.schema_type, writer.schema_type
        )]);
    }

    match run(
        parsers,
        SchemaJob::Compare {
            reader: reader.clone(),
            writer: writer.clone(),
        },
    )
    .await?
    {
        JobOutput::Compared(found) => Ok(found),
        _ => Err(CommandError::failed(
            "the schema parser returned the result of another job",
        )),
    }
}

async fn run(parsers: &dyn SchemaParsers, job: SchemaJob) -> Result<JobOutput, CommandError> {
    parsers.run(job).await.map_err(|error| match error {
        JobError::Invalid(why) | JobError::Aborted(why) => {
            CommandError::usage(format!("invalid schema: {why}"))
        }
        JobError::Unavailable(why) => CommandError::failed(why),
    })
}
