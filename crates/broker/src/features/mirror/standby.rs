//! Tells the operator which queues and schemas a failover would lack, and keeps their ids from being used again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_kafka_client::{Error as SourceError, Layout, SourceGroup};
use floe_metadata::{Command, MirrorEdit, SchemaEdit, State, Topic};
use floe_model::{GroupName, Level, MirrorName, TopicId, TopicName, selects, timeouts};
use floe_rpc::{MirrorNotes, SourceProblem};

use super::Mirroring;
use super::controller::queue_settings;
use super::controller::queues::has_former_members;
use super::controller::remark::Remark;
use super::link::Link;
use super::peers::shortened;
use super::plan::problem;
use crate::config::registries::{SourceRegistry, SourceRegistryError};
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// How many problems of each kind the status lists, and how long each may be.
const PROBLEMS_MAX: usize = 20;
const PROBLEM_CHARS_MAX: usize = 500;
/// Each takes two round trips. The status reports on the others.
const QUEUES_EXAMINED_MAX: usize = 50;
/// A hanging registry must not make a check or an addition time out.
const REGISTRY_PATIENCE: Duration = Duration::from_secs(4);
const _: () = assert!(REGISTRY_PATIENCE.as_millis() < timeouts::CLIENT_MIRROR_ATTEMPT.as_millis());

/// The topics that a check or an addition selects.
#[derive(Clone, Copy)]
pub(super) struct SelectedTopics<'a> {
    pub(super) names: &'a [TopicName],
    /// The local topics that a failback has resumed or would resume.
    pub(super) resumed: &'a BTreeSet<TopicId>,
}

/// What the controller's latest passes could not copy.
#[derive(Default)]
pub(super) struct StandbyProblems {
    pub(super) queues: Vec<String>,
    pub(super) schemas: Vec<String>,
    /// `None` until the controller has tried to read the source's registry.
    pub(super) missing_schemas: Option<Vec<MissingSchema>>,
}

/// A schema of the source whose id may not resolve in this cluster.
pub(super) struct MissingSchema {
    /// `None` if any subject may be affected.
    pub(super) subject: Option<String>,
    pub(super) reason: String,
}

impl MissingSchema {
    /// Only a subject that is named after another topic is taken to be unrelated.
    fn may_concern(&self, topics: &BTreeSet<TopicName>) -> bool {
        if let Some(subject) = &self.subject
            && let Some((topic, "key" | "value")) = subject.rsplit_once('-')
            && let Ok(topic) = TopicName::new(topic)
        {
            return topics.contains(&topic);
        }
        true
    }
}

fn listed(problems: &[String], kind: &str) -> Vec<String> {
    let printable = |text: &String| -> String {
        let characters = text.chars().filter(|character| !character.is_control());
        characters.take(PROBLEM_CHARS_MAX).collect()
    };

    let mut listed: Vec<_> = problems.iter().take(PROBLEMS_MAX).map(printable).collect();
    if problems.len() > PROBLEMS_MAX {
        listed.push(format!(
            "{kind} have {} more problems",
            problems.len() - PROBLEMS_MAX
        ));
    }
    listed
}

impl Mirroring {
    pub(super) fn note_standby(
        &self,
        name: &MirrorName,
        change: impl FnOnce(&mut StandbyProblems),
    ) {
        let mut problems = self.standby_problems.lock();
        change(problems.entry(name.clone()).or_default());
    }

    /// The controller's notes, with the problems of queues and schemas.
    pub(super) fn all_notes(&self) -> BTreeMap<MirrorName, MirrorNotes> {
        let mut all = self.notes.lock().clone();

        for (name, problems) in &*self.standby_problems.lock() {
            if let Some(notes) = all.get_mut(name) {
                notes
                    .problems
                    .extend(listed(&problems.queues, "groups and queues"));
                notes.problems.extend(listed(&problems.schemas, "schemas"));
            }
        }
        all
    }

    /// The controller's answer to [`Self::missing_schema`].
    pub(super) fn locally_missing_schema(
        &self,
        name: &MirrorName,
        topics: &BTreeSet<TopicName>,
    ) -> Option<String> {
        let problems = self.standby_problems.lock();
        let Some(missing) = problems
            .get(name)
            .and_then(|problems| problems.missing_schemas.as_ref())
        else {
            return Some("the controller has not read the source's registry yet".to_owned());
        };

        let first = missing.iter().find(|schema| schema.may_concern(topics))?;
        Some(shortened(&first.reason))
    }

    pub(super) async fn source_registry(
        &self,
        name: &MirrorName,
    ) -> Result<Option<Box<dyn SourceRegistry>>, SourceRegistryError> {
        match &self.core.config.mirror.registries {
            Some(registries) => registries.open(name).await,
            None => Ok(None),
        }
    }

    /// What the mirror does not even try to copy. That is no fault, because the source may have none of it.
    pub(crate) async fn omissions(&self, name: &MirrorName) -> Vec<String> {
        let required = Level::MIRRORED_QUEUES.max(Level::MIRRORED_SCHEMAS);
        if self.core.metadata.state().level() < required {
            return vec![format!(
                "queues and schemas are not copied below feature level {required}"
            )];
        }

        match self.source_registry(name).await {
            Ok(None) => vec![
                "schemas are not copied, because the source's file names no registry".to_owned(),
            ],
            Ok(Some(_)) | Err(_) => Vec::new(),
        }
    }

    /// Skips the schema ids that the source may have used, and returns the edits that make the topics writable.
    pub(super) async fn failover(
        &self,
        state: &State,
        name: &MirrorName,
        topics: &[&Topic],
    ) -> Result<Vec<MirrorEdit>, Error> {
        // Skipping for each topic would use up the ids. At a lower level, the first registration skips them.
        let is_first = !state
            .mirrored_topics(name)
            .any(|(_, record)| record.has_failed_over());
        let following = state
            .mirrored_topics(name)
            .filter(|(_, record)| !record.is_promoted())
            .count();
        let is_last = (1..=topics.len()).contains(&following);

        if (is_first || is_last) && state.level() >= Level::SCHEMAS {
            let id = state.last_lost_schema_id(self.core.env.rng.next_u64());
            let command = Command::EditSchemas(Box::new(SchemaEdit::ReserveIds(id)));
            self.core.propose_once(&command, METADATA_TIMEOUT).await?;
        }

        Ok(topics
            .iter()
            .map(|topic| MirrorEdit::Promote(topic.topic_id, None))
            .collect())
    }

    /// Finds out which queues of `topics`, and which schemas, would not follow.
    pub(super) async fn examine_standby(
        &self,
        link: &Link,
        state: &State,
        layout: &Layout,
        topics: SelectedTopics<'_>,
        group_patterns: &[String],
    ) -> Vec<SourceProblem> {
        let mut problems =
            Box::pin(examine_queues(link, state, layout, topics, group_patterns)).await;

        for omission in self.omissions(&link.name).await {
            problems.push(problem("schema", false, omission));
        }
        if let Err(why) = self.try_registry(&link.name).await {
            problems.push(problem(
                "schema",
                true,
                format!("schemas are not copied: {why}"),
            ));
        }
        if state.mirrors().get(&link.name).is_none() && state.schemas().version_count() > 0 {
            let text = "this cluster has schemas already; if the source uses one of their ids for another schema, its records decode wrongly here";
            problems.push(problem("schema", false, text));
        }
        problems
    }

    async fn try_registry(&self, name: &MirrorName) -> Result<(), SourceRegistryError> {
        let Some(registry) = self.source_registry(name).await? else {
            return Ok(());
        };

        match tokio::time::timeout(REGISTRY_PATIENCE, registry.all_subjects()).await {
            Ok(subjects) => subjects.map(drop),
            Err(_) => Err(SourceRegistryError::TimedOut),
        }
    }
}

async fn examine_queues(
    link: &Link,
    state: &State,
    layout: &Layout,
    topics: SelectedTopics<'_>,
    patterns: &[String],
) -> Vec<SourceProblem> {
    let mut all = match link.source.groups(layout).await {
        Ok(all) => all,
        Err(error) => {
            return vec![problem(
                "group",
                true,
                format!("the queues cannot be listed: {error}"),
            )];
        }
    };
    all.retain(|group| group.is_queue() && selects(patterns, &group.name));

    let mut problems = Vec::new();
    if all.len() > QUEUES_EXAMINED_MAX {
        let text = format!(
            "only {QUEUES_EXAMINED_MAX} of {} queues were checked",
            all.len()
        );
        problems.push(problem("group", false, text));
        all.truncate(QUEUES_EXAMINED_MAX);
    }

    for queue in &all {
        let name = shortened(&queue.name);
        match examine_queue(link, state, topics, queue).await {
            Ok(found) => problems.extend(found),
            Err(obstacle) => {
                let text = format!("the queue {name:?} is not copied: {obstacle}");
                problems.push(problem("group", true, text));
            }
        }
    }
    problems
}

/// Why a queue can have no copy.
#[derive(Debug, thiserror::Error)]
enum QueueObstacle {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("Floe does not accept its name")]
    InvalidName,
    #[error("that requires feature level {0}")]
    RequiresLevel(Level),
}

/// Returns how the copy of a queue would differ from it. What would make a promotion refuse it is blocking.
async fn examine_queue(
    link: &Link,
    state: &State,
    topics: SelectedTopics<'_>,
    queue: &SourceGroup,
) -> Result<Vec<SourceProblem>, QueueObstacle> {
    let mut starts = link.source.queue_starts(queue).await?;
    starts.retain(|start| topics.names.iter().any(|name| name.as_str() == start.topic));
    if starts.is_empty() {
        return Ok(Vec::new());
    }
    for start in starts {
        start.offset?;
    }

    let Ok(name) = GroupName::new(queue.name.clone()) else {
        return Err(QueueObstacle::InvalidName);
    };
    if state.level() < Level::MIRRORED_QUEUES {
        return Err(QueueObstacle::RequiresLevel(Level::MIRRORED_QUEUES));
    }

    let mut remarks = Vec::new();
    let is_resumed = |id: &TopicId| topics.resumed.contains(id);
    let will_follow =
        !state.is_queue_used_here(&name) || state.shares().origins_of(&name).keys().any(is_resumed);
    if will_follow {
        queue_settings::read_settings(link, state, &name, queue, &mut remarks).await;
    }
    if has_former_members(state, &name, topics.resumed) {
        remarks.push(Remark::FormerMembers);
    } else if !will_follow {
        remarks.push(Remark::FollowsOnlyInFailback);
    }

    let shown = shortened(&queue.name);
    let mut problems = Vec::new();
    for remark in remarks {
        let obstacle = remark.obstacle(state, &name);
        let is_blocking = obstacle.is_some();
        let text = obstacle.unwrap_or_else(|| remark.to_string());
        problems.push(problem(
            "group",
            is_blocking,
            format!("the queue {shown:?} {text}"),
        ));
    }
    Ok(problems)
}
