//! Copies the versions and the compatibility level of one subject.
//!
//! Invariants:
//! - No id, version or level of this cluster is overwritten. A conflict is reported instead.
//! - A version is copied after those that it references, and not without them.
//! - A refused version is proposed again only after one of the registries has changed.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};

use floe_access::Principal;
use floe_metadata::Schemas;
use floe_model::schema::{IMPORT_DEPTH_MAX, RegistryErrorKind as Kind, SchemaId, Subject};
use floe_model::{MirrorName, TopicName};
use floe_rpc::{RegisteredSchema, SchemaChange, SchemaImport, SchemaReply};
use futures::future::BoxFuture;

use super::Known;
use super::errors::{CopyError, Refusal, VersionName};
use crate::config::registries::SourceRegistry;
use crate::features::mirror::Mirroring;
use crate::features::schemas::RegistryFailure;

/// This cluster allocates no id that is closer than this above one of the source, which will use those next.
const IDS_RESERVED: u32 = 5_000;

/// The number that a version has in this cluster, or why it cannot have one.
type Placed = Result<u32, Refusal>;

/// The latest attempt to copy a version.
pub(super) struct Attempt {
    id: SchemaId,
    placed: Placed,
    /// This cluster's registry before the attempt, because a change during it may remove the reason for a refusal.
    local: Weak<Schemas>,
}

impl Attempt {
    /// Why the version is not copied.
    pub(super) fn refusal(&self) -> Option<&Refusal> {
        self.placed.as_ref().err()
    }
}

/// A version of the source.
#[derive(Clone, Copy)]
struct Wanted<'a> {
    subject: &'a Subject,
    number: u32,
    is_deleted: bool,
    /// How many references have led to it.
    depth: usize,
}

impl Wanted<'_> {
    fn name(self) -> VersionName {
        VersionName {
            subject: self.subject.clone(),
            number: self.number,
        }
    }
}

/// The errors of its methods are failures that may pass by themselves.
pub(super) struct Pass<'a> {
    pub(super) mirroring: &'a Mirroring,
    pub(super) name: &'a MirrorName,
    pub(super) source: &'a dyn SourceRegistry,
    pub(super) known: &'a mut Known,
}

impl Pass<'_> {
    fn local(&self) -> Arc<Schemas> {
        Arc::clone(self.mirroring.core.metadata.state().schemas())
    }

    /// Once all topics, or the subject's own, are writable here, schemas are only added. Cleaning up the source then
    /// breaks no application.
    fn is_standby(&self, subject: Option<&Subject>) -> bool {
        let state = self.mirroring.core.metadata.state();
        let own = subject
            .and_then(|subject| subject.as_str().rsplit_once('-'))
            .and_then(|(name, _)| state.topic_named(&TopicName::new(name).ok()?));

        match own {
            Some(topic) => state
                .mirrors()
                .topic(&topic.topic_id)
                .is_some_and(|record| !record.is_promoted()),
            None => state
                .mirrored_topics(self.name)
                .any(|(_, record)| !record.is_promoted()),
        }
    }

    async fn change(&self, change: SchemaChange) -> Result<SchemaReply, RegistryFailure> {
        // Whoever has written the source's file has access to the node.
        let principal = Principal {
            is_local_administrator: true,
            ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
        };
        Box::pin(self.mirroring.registry.change(&principal, change)).await
    }

    /// Returns the subject's conflicts.
    pub(super) async fn copy_subject(
        &mut self,
        subject: &Subject,
    ) -> Result<Vec<String>, CopyError> {
        // Versions that are added between the two lists must not look deleted.
        let all = BTreeSet::from_iter(self.source.numbers(subject, true).await?);
        let live = BTreeSet::from_iter(self.source.numbers(subject, false).await?);
        self.forget_replaced(subject, &all).await?;

        // The newest version comes first, so that one which needs another number takes none of the source's.
        let mut problems = Vec::new();
        for &number in all.iter().rev() {
            // After the cutover, a deletion at the source no longer applies to a version that is already here.
            let is_deleted = !live.contains(&number)
                && (self.local().version(subject, number).is_none()
                    || self.is_standby(Some(subject)));
            let wanted = Wanted {
                subject,
                number,
                is_deleted,
                depth: 0,
            };

            match self.copy_version(wanted).await? {
                Ok(here) if here == number => {}
                Ok(here) => problems.push(format!(
                    "a schema conflicts: {} has another id in this cluster; the source's id resolves, as the soft-deleted version {here}; to take the source's versions, delete the subject here permanently",
                    wanted.name()
                )),
                Err(why) => problems.push(format!("a schema is not copied: {why}")),
            }
        }

        if problems.is_empty() && self.is_standby(Some(subject)) {
            problems = self.deletion_conflicts(subject, &live);
        }
        if !live.is_empty()
            && let Err(error) = self.copy_level(Some(subject)).await
        {
            problems.push(format!(
                "the compatibility level of '{subject}' is not copied: {error}"
            ));
        }
        Ok(problems)
    }

    /// Names the versions that are soft-deleted on only one side. `live` has the source's other versions.
    fn deletion_conflicts(&self, subject: &Subject, live: &BTreeSet<u32>) -> Vec<String> {
        let mut conflicts = Vec::new();

        for (number, record) in self.local().versions(subject) {
            let is_live_here = !record.is_deleted;
            if is_live_here == live.contains(&number) {
                continue;
            }

            let place = if is_live_here {
                "in this cluster"
            } else {
                "at the source"
            };
            conflicts.push(format!(
                "a schema conflicts: version {number} of '{subject}' is live only {place}"
            ));
        }
        conflicts
    }

    /// After a permanent deletion, the source uses the highest version numbers again.
    async fn forget_replaced(
        &mut self,
        subject: &Subject,
        numbers: &BTreeSet<u32>,
    ) -> Result<(), CopyError> {
        let versions = &mut self.known.subject(subject).versions;
        versions.retain(|number, _| numbers.contains(number));

        if let Some((&number, attempt)) = versions.last_key_value()
            && self.source.read(subject, number).await?.id != attempt.id
        {
            versions.clear();
        }
        Ok(())
    }

    /// The outcome of the latest attempt, if it still holds.
    fn remembered(&self, wanted: Wanted<'_>) -> Option<Placed> {
        let attempt = self
            .known
            .subjects
            .get(wanted.subject)?
            .versions
            .get(&wanted.number)?;
        let local = self.local();

        let version = |number| local.version(wanted.subject, number);
        let holds = match attempt.placed {
            Ok(number) if number == wanted.number => version(number)
                .is_some_and(|it| it.id == attempt.id && (it.is_deleted || !wanted.is_deleted)),
            // A repeated import could overlap the deletion that frees the number, and take it as a deleted version.
            Ok(number) => {
                version(number).is_some_and(|it| it.id == attempt.id)
                    && version(wanted.number).is_some_and(|it| it.id != attempt.id)
            }
            Err(_) => attempt.local.ptr_eq(&Arc::downgrade(&local)),
        };
        if holds {
            Some(attempt.placed.clone())
        } else {
            None
        }
    }

    fn copy_version<'a>(
        &'a mut self,
        wanted: Wanted<'a>,
    ) -> BoxFuture<'a, Result<Placed, CopyError>> {
        Box::pin(async move {
            if let Some(placed) = self.remembered(wanted) {
                return Ok(placed);
            }
            if wanted.depth > IMPORT_DEPTH_MAX {
                return Err(CopyError::TooDeep(wanted.name()));
            }

            let found = self.source.read(wanted.subject, wanted.number).await?;
            self.reserve_ids(found.id).await?;

            let local = Arc::downgrade(&self.local());
            let placed = match found.content {
                Ok(content) => self.import(wanted, content).await?,
                Err(why) => Err(Refusal::Source(why)),
            };

            let attempt = Attempt {
                id: found.id,
                placed: placed.clone(),
                local,
            };
            self.known.highest_id = self.known.highest_id.max(found.id.0);
            self.known
                .subject(wanted.subject)
                .versions
                .insert(wanted.number, attempt);
            Ok(placed)
        })
    }

    async fn reserve_ids(&self, id: SchemaId) -> Result<(), CopyError> {
        let local = self.local();
        if local.get(id).is_some() || local.last_id().0 >= id.0.saturating_add(IDS_RESERVED) {
            return Ok(());
        }

        let highest = SchemaId(id.0.saturating_add(2 * IDS_RESERVED));
        self.change(SchemaChange::ReserveIds(highest)).await?;
        Ok(())
    }

    /// Copies the versions that `content` references, and then registers it under the source's id.
    async fn import(
        &mut self,
        wanted: Wanted<'_>,
        mut content: RegisteredSchema,
    ) -> Result<Placed, CopyError> {
        for reference in &mut content.schema.references {
            let subject = reference.subject.clone();
            let referenced = Wanted {
                subject: &subject,
                number: reference.version,
                is_deleted: false,
                depth: wanted.depth + 1,
            };

            match self.copy_version(referenced).await? {
                Ok(number) => reference.version = number,
                Err(_) => {
                    return Ok(Err(Refusal::MissingReference {
                        version: wanted.name(),
                        referenced: referenced.name(),
                    }));
                }
            }
        }

        // Records need the id even if the number is taken.
        let present = self.local().version(wanted.subject, wanted.number);
        let is_taken = present.is_some_and(|version| version.id != content.id);
        let import = SchemaImport {
            subject: wanted.subject.clone(),
            version: if is_taken { None } else { Some(wanted.number) },
            id: content.id,
            guid: content.guid,
            schema: content.schema,
            is_deleted: wanted.is_deleted || is_taken,
            needs_mode: false,
            keeps_invalid: true,
        };

        match self.change(SchemaChange::Import(import)).await {
            Ok(reply) => Ok(Ok(reply
                .into_version()
                .map_or(wanted.number, |version| version.version))),
            Err(RegistryFailure::Refused(why))
                if !matches!(why.kind, Kind::ParsersUnavailable | Kind::Outdated) =>
            {
                Ok(Err(Refusal::Conflict(wanted.name(), why)))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Copies the compatibility level of a subject, or the global one, unless it was set here.
    pub(super) async fn copy_level(&mut self, subject: Option<&Subject>) -> Result<(), CopyError> {
        let level = self.source.level(subject).await?;
        let local = self.local().settings(subject).compatibility;
        let agreed = match subject {
            Some(subject) => self.known.subject(subject).level,
            None => self.known.global_level,
        };

        if level != local {
            let is_standby = self.is_standby(subject);
            match local {
                Some(_) if !is_standby => return Ok(()),
                Some(own) if local != agreed => {
                    return Err(CopyError::LevelConflict(own));
                }
                _ => {}
            }

            let change = SchemaChange::SetCompatibility(subject.cloned(), level);
            self.change(change).await?;
        }

        match subject {
            Some(subject) => self.known.subject(subject).level = level,
            None => self.known.global_level = level,
        }
        Ok(())
    }
}
