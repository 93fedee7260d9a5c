//! Copies the source's schema registry, with its ids (ADR 96).
//!
//! A registry has no feed of changes, and hosted ones limit the rate of requests. Each pass therefore reads the new
//! subjects, those that have the next ids, and only a few of the others in turn.
//!
//! Invariant: what is remembered here only saves requests, so a new controller starts without it.

mod errors;
mod subject;

use std::collections::BTreeMap;

use floe_model::schema::{Compatibility, SchemaId, Subject};
use floe_model::{Level, MirrorName};
use tokio::sync::Mutex;

use self::subject::{Attempt, Pass};
use crate::config::registries::SourceRegistryError;
use crate::features::mirror::Mirroring;
use crate::features::mirror::standby::MissingSchema;

/// How many subjects without a known change a pass reads.
const SUBJECTS_IN_TURN: usize = 20;
/// How many subjects a pass also reads because their last read has failed.
const RETRIES_MAX: usize = 5;
/// How many ids above the highest known one a pass tries at most, and after how many unknown ones it stops.
const PROBES_MAX: u32 = 100;
const MISSES_MAX: u32 = 3;

/// What is known of the source's registry.
#[derive(Default)]
struct Known {
    /// The problems of names that are no valid subjects, or `None` until the subjects have been listed.
    invalid_names: Option<Vec<String>>,
    subjects: BTreeMap<Subject, KnownSubject>,
    global_level: Option<Compatibility>,
    highest_id: u32,
    /// Counts the reads of subjects.
    turn: u64,
}

#[derive(Default)]
struct KnownSubject {
    versions: BTreeMap<u32, Attempt>,
    /// Its compatibility level when both sides last agreed.
    level: Option<Compatibility>,
    problems: Vec<String>,
    /// Whether its latest read has reached all versions.
    is_read: bool,
    /// When it was last read, or `None` if it is known to have changed since.
    turn: Option<u64>,
}

impl Known {
    fn subject(&mut self, subject: &Subject) -> &mut KnownSubject {
        self.subjects.entry(subject.clone()).or_default()
    }

    fn changed_count(&self) -> usize {
        self.subjects
            .values()
            .filter(|known| known.turn.is_none())
            .count()
    }

    /// Replaces the list of subjects, and returns the problems of their names.
    fn list(&mut self, names: Vec<String>) -> Vec<String> {
        let mut former = std::mem::take(&mut self.subjects);
        let mut problems = Vec::new();

        for name in names {
            match name.parse::<Subject>() {
                Ok(subject) => {
                    *self.subject(&subject) = former.remove(&subject).unwrap_or_default()
                }
                Err(why) => problems.push(format!("the schemas of {name:?} are not copied: {why}")),
            }
        }

        self.invalid_names = Some(problems.clone());
        problems
    }

    /// The schemas whose ids may not resolve here, or `None` until the subjects have been listed.
    fn missing(&self) -> Option<Vec<MissingSchema>> {
        let mut missing = Vec::new();
        for reason in self.invalid_names.clone()? {
            missing.push(MissingSchema {
                subject: None,
                reason,
            });
        }

        for (subject, known) in &self.subjects {
            let reason = match known.versions.values().find_map(Attempt::refusal) {
                Some(refusal) => refusal.to_string(),
                None if known.is_read && known.turn.is_some() => continue,
                None => format!("the subject '{subject}' is not copied yet"),
            };
            missing.push(MissingSchema {
                subject: Some(subject.to_string()),
                reason,
            });
        }
        Some(missing)
    }

    /// The subjects to read next, beginning with those that have changed.
    fn due(&self) -> Vec<Subject> {
        let mut all: Vec<_> = self.subjects.iter().collect();
        all.sort_by_key(|(_, known)| known.turn);

        // A failed read prevents a promotion, so it does not wait for its turn.
        let later = all.split_off(all.len().min(self.changed_count() + SUBJECTS_IN_TURN));
        let failed = later.into_iter().filter(|(_, known)| !known.is_read);
        all.extend(failed.take(RETRIES_MAX));

        all.into_iter()
            .map(|(subject, _)| subject.clone())
            .collect()
    }
}

/// Copies the schemas of one mirror, periodically and before each promotion.
#[derive(Default)]
pub(super) struct SchemaCopier(Mutex<Known>);

impl SchemaCopier {
    /// Runs until the future is dropped.
    pub(super) async fn run(&self, mirroring: &Mirroring, name: &MirrorName) {
        loop {
            let pause = tokio::time::sleep(mirroring.core.config.mirror.interval);
            self.copy_once(mirroring, name).await;
            pause.await;
        }
    }

    pub(super) async fn copy_once(&self, mirroring: &Mirroring, name: &MirrorName) {
        let mut known = self.0.lock().await;
        let outcome = Box::pin(pass(mirroring, name, &mut known)).await;

        let missing = match &outcome {
            Ok(_) => known.missing(),
            Err(reason) => Some(vec![MissingSchema {
                subject: None,
                reason: reason.to_string(),
            }]),
        };

        let mut problems =
            outcome.unwrap_or_else(|why| vec![format!("new schemas are not copied: {why}")]);
        let waiting = known.changed_count();
        if waiting > 0 {
            problems.push(format!(
                "the schemas of {waiting} subjects are not copied yet"
            ));
        }
        for subject in known.subjects.values() {
            problems.extend_from_slice(&subject.problems);
        }

        mirroring.note_standby(name, |noted| {
            noted.schemas = problems;
            noted.missing_schemas = missing;
        });
    }
}

/// Reads subjects for about one interval. Returns the problems that belong to none of them.
async fn pass(
    mirroring: &Mirroring,
    name: &MirrorName,
    known: &mut Known,
) -> Result<Vec<String>, SourceRegistryError> {
    let core = &mirroring.core;
    if core.metadata.state().level() < Level::MIRRORED_SCHEMAS {
        return Ok(Vec::new());
    }
    let Some(source) = mirroring.source_registry(name).await? else {
        *known = Known::default();
        return Ok(Vec::new());
    };

    let mut problems = known.list(source.all_subjects().await?);
    let mut pass = Pass {
        mirroring,
        name,
        source: &*source,
        known,
    };
    if let Err(error) = pass.copy_level(None).await {
        problems.push(format!(
            "the compatibility level of the schema registry is not copied: {error}"
        ));
    }
    pass.probe_ids().await;

    let deadline = core.env.clock.now() + core.config.mirror.interval;
    for subject in pass.known.due() {
        let outcome = Box::pin(pass.copy_subject(&subject)).await;

        pass.known.turn += 1;
        let turn = pass.known.turn;
        let known = pass.known.subject(&subject);
        known.turn = Some(turn);
        known.is_read = outcome.is_ok();
        known.problems = outcome.unwrap_or_else(|why| {
            vec![format!("the schemas of '{subject}' are not copied: {why}")]
        });

        if core.env.clock.now() >= deadline {
            break;
        }
    }
    Ok(problems)
}

impl Pass<'_> {
    /// Marks the subjects that have new ids. Those that this misses are read in their turn.
    async fn probe_ids(&mut self) {
        // The highest id is not known yet, and marking subjects again could keep the others waiting.
        if self.known.changed_count() > SUBJECTS_IN_TURN {
            return;
        }

        let first = self.known.highest_id.saturating_add(1);
        let mut misses = 0;
        for id in first..first.saturating_add(PROBES_MAX) {
            let names = self
                .source
                .subjects_with(SchemaId(id))
                .await
                .unwrap_or_default();
            if names.is_empty() {
                misses += 1;
            } else {
                self.known.highest_id = id;
            }
            if misses == MISSES_MAX {
                return;
            }

            for subject in names.iter().filter_map(|name| name.parse::<Subject>().ok()) {
                self.known.subject(&subject).turn = None;
            }
        }
    }
}
