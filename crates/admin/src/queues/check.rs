//! Gathers what [`QueueSetup::check`] needs through the client, for the cluster as it is or as a change would leave it.
//!
//! Invariant: nothing here fails. A topic whose settings the user may not read is left out of the check.

use std::collections::{BTreeMap, BTreeSet};

use floe_client::{
    Admin, Error, ErrorKind, MirrorPhase, QueueDescription, TopicName, TopicSetting,
};
use floe_metadata::{
    QueueProblem, QueueSetup, ShareSettings, ShareStart, TopicConfig, TopicDefaults, TopicFacts,
};
use serde::Serialize;

use crate::offsets::{LogPosition, find_offsets};

/// New values of settings by name. `None` is the default.
pub type SettingEdits = BTreeMap<String, Option<String>>;

/// Changes of topics that have not been made yet. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct PlannedTopics {
    /// The changed settings by topic. A topic that does not exist counts as created with them.
    pub edits: BTreeMap<TopicName, SettingEdits>,
    /// The topics that are deleted.
    pub deleted: BTreeSet<TopicName>,
    /// The changed cluster-wide defaults, by their topic or broker names.
    pub defaults: SettingEdits,
}

/// A conflict between a queue and one of its topics.
#[derive(Clone, Debug, Serialize)]
pub struct QueueProblemRow {
    /// The queue.
    pub queue: String,
    /// One of its topics, or its dead-letter topic.
    pub topic: String,
    /// The kind of conflict, such as `delay_exceeds_retention`.
    pub problem: &'static str,
    /// What happens to the jobs, as text for people.
    pub what: String,
    /// How to resolve it, as text for people.
    pub advice: &'static str,
    /// A command that does so.
    pub command: Option<String>,
}

/// What the cluster has said about a topic.
#[derive(Clone)]
enum Described {
    Missing,
    Hidden,
    Found(Vec<TopicSetting>),
}

/// Checks queues, and asks the cluster about each topic only once.
pub struct QueueChecker {
    admin: Admin,
    topics: BTreeMap<TopicName, Described>,
    defaults: Option<BTreeMap<String, String>>,
    mirrored: Option<BTreeSet<TopicName>>,
    has_bucket: Option<bool>,
    failure: Option<Error>,
}

impl QueueProblemRow {
    /// Describes a problem of `queue`.
    #[must_use]
    pub fn new(queue: &str, problem: &QueueProblem) -> Self {
        Self {
            queue: queue.to_owned(),
            topic: problem.topic.to_string(),
            problem: problem.conflict.name(),
            what: problem.describe(queue),
            advice: problem.advice(),
            command: problem.command(),
        }
    }
}

impl PlannedTopics {
    /// The settings of a topic after the changes.
    fn config(&self, topic: &TopicName, settings: Vec<TopicSetting>) -> TopicConfig {
        let edits = self.edits.get(topic);
        let mut values = BTreeMap::new();

        // A protected topic keeps the limits that a new default would tighten.
        let stored = settings
            .iter()
            .map(|it| (it.name.clone(), it.value.clone()));
        let is_protected = TopicConfig::described(stored.collect()).is_protected();

        for setting in settings {
            let own = match edits.and_then(|edits| edits.get(&setting.name)) {
                Some(edit) => edit.clone(),
                None => (!setting.is_default).then_some(setting.value),
            };
            let follows = !is_protected || setting.name == "max.message.bytes";
            let default = self.new_default(&setting.name).filter(|_| follows);
            values.insert(setting.name, own.or(default).unwrap_or(setting.default));
        }
        TopicConfig::described(values)
    }

    fn new_default(&self, key: &str) -> Option<String> {
        self.defaults.iter().find_map(|(name, value)| {
            let setting = TopicDefaults::setting(name).filter(|it| it.key == key)?;
            Some(value.as_deref().unwrap_or(setting.default).to_owned())
        })
    }
}

impl QueueChecker {
    /// Makes its requests with the timeout of `admin`.
    #[must_use]
    pub fn new(admin: Admin) -> Self {
        Self {
            admin,
            topics: BTreeMap::new(),
            defaults: None,
            mirrored: None,
            has_bucket: None,
            failure: None,
        }
    }

    /// Why the checks so far are incomplete, unless a permission is the reason. No topic is looked up after a failure.
    #[must_use]
    pub fn failure(&self) -> Option<&Error> {
        self.failure.as_ref()
    }

    /// Returns the problems of a queue that has these settings and reads these topics, once `planned` is carried out.
    pub async fn check(
        &mut self,
        settings: ShareSettings,
        topics: BTreeSet<TopicName>,
        planned: &PlannedTopics,
    ) -> Vec<QueueProblem> {
        let mut facts = BTreeMap::new();
        for name in topics.iter().chain(&settings.dead_letter_topic) {
            if let Some(known) = Box::pin(self.facts(name, planned)).await {
                facts.insert(name.clone(), known);
            }
        }

        let is_table = |it: &TopicFacts| match it {
            TopicFacts::Writable(config) | TopicFacts::Mirrored(config) => config.requires_keys(),
            TopicFacts::Missing => false,
        };
        let has_bucket = facts.values().any(is_table) && Box::pin(self.has_bucket()).await;

        let setup = QueueSetup {
            settings,
            topics,
            facts,
            has_bucket,
        };
        setup.check()
    }

    /// Like [`Self::check`], for an existing queue. It finds nothing if the user may not read the queue's settings.
    pub async fn check_described(
        &mut self,
        queue: &QueueDescription,
        planned: &PlannedTopics,
    ) -> Vec<QueueProblem> {
        if queue.settings.is_empty() {
            return Vec::new();
        }

        let topics = queue.topics.iter().map(|it| it.name.clone()).collect();
        self.check(queue_settings(queue), topics, planned).await
    }

    async fn facts(&mut self, name: &TopicName, planned: &PlannedTopics) -> Option<TopicFacts> {
        if planned.deleted.contains(name) {
            return Some(TopicFacts::Missing);
        }

        let settings = match self.describe(name).await {
            Described::Found(settings) => settings,
            Described::Hidden => return None,
            Described::Missing => {
                return Some(match planned.edits.get(name) {
                    Some(edits) => TopicFacts::Writable(self.new_config(edits).await),
                    None => TopicFacts::Missing,
                });
            }
        };

        let config = planned.config(name, settings);
        Some(if self.is_mirrored(name).await {
            TopicFacts::Mirrored(config)
        } else {
            TopicFacts::Writable(config)
        })
    }

    async fn describe(&mut self, name: &TopicName) -> Described {
        if let Some(known) = self.topics.get(name) {
            return known.clone();
        }
        if self.failure.is_some() {
            return Described::Hidden;
        }

        let settings = match self.admin.describe_topic(name.as_str()).await {
            Ok(info) => self.admin.topic_settings(&info).await,
            Err(error) => Err(error),
        };
        let described = match settings {
            Ok(Some(settings)) => Described::Found(settings),
            Ok(None) => Described::Hidden,
            Err(error) if error.access().is_some() => Described::Hidden,
            Err(error) if error.kind() == ErrorKind::NotFound => Described::Missing,
            Err(error) => {
                self.failure = Some(error);
                Described::Hidden
            }
        };

        self.topics.insert(name.clone(), described.clone());
        described
    }

    /// The settings of a topic that is created with `edits`.
    async fn new_config(&mut self, edits: &SettingEdits) -> TopicConfig {
        if self.defaults.is_none() {
            let all = self.admin.topic_defaults().await.unwrap_or_default();
            self.defaults = Some(all.into_iter().map(|it| (it.name, it.value)).collect());
        }

        let mut values = self.defaults.clone().unwrap_or_default();
        for (key, value) in edits {
            if let Some(value) = value {
                values.insert(key.clone(), value.clone());
            }
        }
        TopicConfig::described(values)
    }

    async fn is_mirrored(&mut self, name: &TopicName) -> bool {
        if self.mirrored.is_none() {
            let mirrors = self.admin.mirrors().await.unwrap_or_default();
            let topics = mirrors.into_iter().flat_map(|mirror| mirror.topics);
            let following = topics
                .filter(|it| matches!(it.phase, MirrorPhase::Mirroring | MirrorPhase::Promoting));
            self.mirrored = Some(following.map(|it| it.name).collect());
        }

        self.mirrored.as_ref().is_some_and(|all| all.contains(name))
    }

    async fn has_bucket(&mut self) -> bool {
        if self.has_bucket.is_none() {
            let status = self.admin.remote_status().await;
            self.has_bucket = Some(status.is_ok_and(|it| it.bucket.is_some()));
        }

        self.has_bucket == Some(true)
    }
}

/// The settings of a described queue.
#[must_use]
pub fn queue_settings(queue: &QueueDescription) -> ShareSettings {
    let own = queue.settings.iter().filter(|it| !it.is_default);
    let values: BTreeMap<_, _> = own.map(|it| (it.name.clone(), it.value.clone())).collect();
    values.into()
}

/// Counts the existing records that a queue with these settings delivers if it gains `topic` at `now_ms`. Transaction
/// markers, and records that compaction has removed, count too.
///
/// # Errors
/// `NotFound`, `Unavailable`, `TimedOut`.
pub async fn count_new_jobs(
    admin: &Admin,
    topic: &str,
    settings: &ShareSettings,
    now_ms: i64,
) -> Result<u64, Error> {
    let position = match settings.start {
        ShareStart::Latest if settings.has_start() => return Ok(0),
        // Floe's own client starts at the first record if `latest` is only the default.
        ShareStart::Latest | ShareStart::Earliest => LogPosition::Start,
        ShareStart::MaxAge(age_ms) => LogPosition::Time(now_ms.saturating_sub(age_ms).max(0)),
    };
    let starts = Box::pin(find_offsets(admin, topic, position)).await?;
    let ends = Box::pin(find_offsets(admin, topic, LogPosition::End)).await?;

    let counts = ends.iter().filter_map(|(partition, end)| {
        let start = starts.get(partition)?;
        u64::try_from(end.0 - start.0).ok()
    });
    Ok(counts.sum())
}
