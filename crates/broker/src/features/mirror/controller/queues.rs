//! Copies queues: their settings, their topics and their first unfinished offsets (ADR 96).
//!
//! Whatever can only repeat work follows at once: a new queue starts at the first record, and a start moves back. Only
//! a round moves a start forward.
//!
//! Invariant: a queue that cannot be copied is reported, and does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};

use floe_kafka_client::{Error as SourceError, QueueStart, SourceGroup, SourceSetting};
use floe_metadata::{
    Command, DEAD_LETTER_CONTENT, DEAD_LETTER_CONTENT_DENIED, DEAD_LETTER_TOPIC, PartitionStart,
    ShareEdit, ShareOrigin, ShareSetting, State, offsets_partition_of,
};
use floe_model::{ErrorCode, GroupName, MirrorName, Offset, TopicId, TopicName};
use floe_rpc::{PartitionKey, StandbyCall};
use futures::stream::{self, StreamExt as _};

use super::barrier::Positions;
use super::view::View;
use super::{deletions, offsets};
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::Link;
use crate::features::mirror::peers::reason;
use crate::features::mirror::plan::each_end;

const CONCURRENT_QUEUES: usize = 4;
const FORMER_MEMBERS: &str = "cannot follow while it has members in this cluster; stop them, and wait until their sessions have expired";

/// The settings that are not left to their defaults.
type Settings = BTreeMap<String, String>;

/// A queue of the source.
pub(super) struct Queue {
    pub(super) name: GroupName,
    pub(super) at_source: SourceGroup,
    /// Its first unfinished offsets in the partitions that the mirror follows.
    pub(super) starts: Positions,
}

impl Queue {
    pub(super) async fn read(view: &View<'_>, at_source: SourceGroup) -> Result<Self, SourceError> {
        let Ok(name) = GroupName::new(at_source.name.clone()) else {
            return Err(SourceError::Configuration(
                "Floe does not accept its name".to_owned(),
            ));
        };

        // Kafka's start offset lacks the latest acknowledgement, so a queue that has run empty would repeat its last jobs.
        // An end counts only if the queue is drained after it was read.
        let mut found = view.link.source.queue_starts(&at_source).await?;
        let ends = ends_beyond_drained(view, &found).await;
        if !ends.is_empty() {
            found = view.link.source.queue_starts(&at_source).await?;
        }

        let mut starts = Positions::new();
        for start in found {
            if let Some(key) = view.local_key(&start.topic, start.index) {
                let offset = match ends.get(&key) {
                    Some(end) if start.is_drained => start.offset?.max(*end),
                    _ => start.offset?,
                };
                starts.insert(key, offset);
            }
        }
        Ok(Self {
            name,
            at_source,
            starts,
        })
    }

    fn topics(&self) -> BTreeSet<TopicId> {
        self.starts.keys().map(|it| it.topic_id).collect()
    }

    /// The offset that was last copied, or to which a client has reset the queue here.
    fn local_start(&self, state: &State, key: &PartitionKey) -> Option<Offset> {
        let subscription = state.shares().subscription(&self.name, &key.topic_id)?;

        match subscription.start_of(key.partition) {
            (_, PartitionStart::Offset(offset))
                if subscription.origin != ShareOrigin::Inherited =>
            {
                Some(offset)
            }
            _ => None,
        }
    }

    fn differs_from(&self, state: &State) -> bool {
        self.starts
            .iter()
            .any(|(key, start)| self.local_start(state, key) != Some(*start))
    }

    /// Reads the settings with which workers will use the queue here. Without any, it would have no dead-letter topic.
    pub(super) async fn final_settings(&self, view: &View<'_>) -> Result<Option<Settings>, Error> {
        let mut remarks = Vec::new();
        let settings = read_settings(
            &view.link,
            &view.state,
            &self.name,
            &self.at_source,
            &mut remarks,
        )
        .await;

        if let Some(refusal) = remarks
            .iter()
            .find(|remark| remark.contains(DEAD_LETTER_TOPIC))
        {
            let why = format!("the queue would discard failed jobs, because it {refusal}");
            return Err(Error::invalid_request(why));
        }

        let local = view.state.shares().settings(&self.name);
        if settings.is_none() && local.overrides().is_empty() {
            return Err(Error::invalid_request(format!(
                "the queue would discard failed jobs, because it {}; correct that, or configure the queue in this cluster",
                remarks.join(", and ")
            )));
        }
        Ok(settings)
    }

    /// Creates the queue if necessary, subscribes it to its topics, and stores `starts` and `settings`.
    pub(super) async fn store(
        &self,
        view: &View<'_>,
        starts: &Positions,
        settings: Option<Settings>,
    ) -> Result<(), Error> {
        let state = view.mirroring.core.metadata.state();
        let settings = settings.filter(|it| it != state.shares().settings(&self.name).overrides());

        let mut edits = Vec::new();
        for topic_id in self.topics() {
            let starts: Vec<_> = starts
                .iter()
                .filter(|(key, start)| {
                    key.topic_id == topic_id && self.local_start(&state, key) != Some(**start)
                })
                .map(|(key, start)| (key.partition, *start))
                .collect();

            let is_new = state.shares().subscription(&self.name, &topic_id).is_none();
            if is_new || settings.is_some() || !starts.is_empty() {
                edits.push(ShareEdit::Follow { topic_id, starts });
            }
        }
        if edits.is_empty() {
            return Ok(());
        }
        edits.extend(settings.map(configuration));

        if !state.is_share_group(&self.name) {
            let call = StandbyCall::CreateQueue(self.name.clone());
            let created = view
                .mirroring
                .ask_coordinator(offsets_partition_of(&self.name), call)
                .await;
            if created
                .as_ref()
                .is_err_and(|it| it.code() == ErrorCode::UnknownGroup)
            {
                return Err(Error::invalid_request(
                    "a consumer group has its name in this cluster",
                ));
            }
            created?;
        }
        view.mirroring.edit_queue(self.name.clone(), edits).await
    }
}

/// The source's ends of the partitions that a queue has drained, where they differ from its start offsets.
async fn ends_beyond_drained(view: &View<'_>, starts: &[QueueStart]) -> Positions {
    let drained: Positions = starts
        .iter()
        .filter(|it| it.is_drained)
        .filter_map(|it| {
            Some((
                view.local_key(&it.topic, it.index)?,
                it.offset.clone().ok()?,
            ))
        })
        .collect();
    let topics: BTreeSet<_> = drained.keys().map(|it| it.topic_id).collect();
    let ends = view
        .link
        .ends(&view.state, &view.layout, |id| topics.contains(id))
        .await;

    let mut beyond = Positions::new();
    for (key, end) in each_end(&ends) {
        if let Some((start, end)) = drained.get(&key).zip(end)
            && end > *start
        {
            beyond.insert(key, end);
        }
    }
    beyond
}

fn configuration(settings: Settings) -> ShareEdit {
    ShareEdit::Configure {
        replace: true,
        values: settings
            .into_iter()
            .map(|(key, value)| (key, Some(value)))
            .collect(),
    }
}

/// The settings of a queue that this cluster accepts. The others are added to `remarks`, which continue "the queue".
pub(in crate::features::mirror) async fn read_settings(
    link: &Link,
    state: &State,
    name: &GroupName,
    at_source: &SourceGroup,
    remarks: &mut Vec<String>,
) -> Option<Settings> {
    match link.source.queue_settings(at_source).await {
        Ok(all) => Some(accepted(state, name, wanted(all, remarks), remarks)),
        Err(error) => {
            remarks.push(format!("follows without its settings: {error}"));
            None
        }
    }
}

/// Whether these are the settings of Floe 0.1.0, whose ACLs can overrule [`DEAD_LETTER_CONTENT`] without a sign of it.
/// Kafka has neither of the two keys, and later releases of Floe have both.
fn hides_denials(all: &BTreeMap<String, SourceSetting>) -> bool {
    all.contains_key("share.retry.backoff.ms") && !all.contains_key("share.delivery.delay.ms")
}

fn wanted(mut all: BTreeMap<String, SourceSetting>, remarks: &mut Vec<String>) -> Settings {
    if all.remove(DEAD_LETTER_CONTENT_DENIED).is_some() {
        all.remove(DEAD_LETTER_CONTENT);
        remarks.push(format!(
            "does not keep {DEAD_LETTER_CONTENT}, because the source's ACLs overrule it"
        ));
    }

    let copies_content = all
        .get(DEAD_LETTER_CONTENT)
        .is_some_and(|setting| setting.value.eq_ignore_ascii_case("true"));
    if copies_content && hides_denials(&all) {
        all.remove(DEAD_LETTER_CONTENT);
        remarks.push(format!(
            "does not keep {DEAD_LETTER_CONTENT}, because Floe 0.1.0 does not report whether ACLs overrule it; upgrade the source, or set it after the cutover"
        ));
    }

    // The source's brokers may have other defaults.
    all.retain(|key, it| {
        it.is_own || ShareSetting::named(key).is_some_and(|known| known.default != it.value)
    });
    all.into_iter().map(|(key, it)| (key, it.value)).collect()
}

fn accepted(
    state: &State,
    name: &GroupName,
    wanted: Settings,
    remarks: &mut Vec<String>,
) -> Settings {
    let check = |settings: &Settings| {
        let command = Command::EditShareGroup {
            group: name.clone(),
            edits: vec![configuration(settings.clone())],
            at_ms: 0,
        };
        floe_metadata::apply(&mut state.clone(), command)
    };
    if check(&wanted).is_ok() {
        return wanted;
    }

    let mut accepted = Settings::new();
    for (key, value) in wanted {
        accepted.insert(key.clone(), value);
        if let Err(refusal) = check(&accepted) {
            accepted.remove(&key);
            remarks.push(format!("does not keep {key}: {refusal}"));
        }
    }
    accepted
}

/// Whether only its members from before a failback keep a queue from following.
fn has_former_members(state: &State, name: &GroupName) -> bool {
    let origins = state.shares().origins_of(name);
    let may_follow = !origins.is_empty() && origins.values().all(|it| *it != ShareOrigin::Local);
    may_follow && state.is_queue_used_here(name)
}

/// Creates the queues of `topics` with their settings. Returns why one of them could not continue after a promotion.
pub(in crate::features::mirror) async fn promotion_obstacle(
    mirroring: &Mirroring,
    name: &MirrorName,
    topics: &BTreeSet<TopicId>,
) -> Result<Option<String>, Error> {
    let mut view = View::take(mirroring, name).await?;
    view.promoted = Some(topics);
    let groups = view.groups().await?;

    for (group, read) in read_all(&view, &groups).await {
        let prepared = match read {
            Ok(queue) => Box::pin(prepare_promotion(&view, &queue)).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = prepared {
            return Ok(Some(format!(
                "the queue {group:?} is not ready: {}; to leave it behind, exclude it with floe mirror add --groups",
                reason(&error)
            )));
        }
    }
    Ok(None)
}

async fn prepare_promotion(view: &View<'_>, queue: &Queue) -> Result<(), Error> {
    if queue.starts.is_empty() {
        return Ok(());
    }
    if has_former_members(&view.state, &queue.name) {
        return Err(Error::invalid_request(format!("it {FORMER_MEMBERS}")));
    }
    if view.state.is_queue_used_here(&queue.name) {
        return Ok(());
    }

    let settings = queue.final_settings(view).await?;
    queue.store(view, &Positions::new(), settings).await
}

/// Reads the queues among `groups`, by name.
async fn read_all(
    view: &View<'_>,
    groups: &[SourceGroup],
) -> Vec<(String, Result<Queue, SourceError>)> {
    if !view.is_at_level() {
        return Vec::new();
    }

    let queues: Vec<_> = groups.iter().filter(|it| it.is_queue()).cloned().collect();
    let read_one =
        |group: SourceGroup| async move { (group.name.clone(), Queue::read(view, group).await) };
    stream::iter(queues)
        .map(read_one)
        .buffered(CONCURRENT_QUEUES)
        .collect()
        .await
}

/// The queues that a round must store, and why one could not be read this time.
pub(super) async fn read_changed(
    view: &View<'_>,
    groups: &[SourceGroup],
) -> (Vec<Queue>, Option<Error>) {
    let mut changed = Vec::new();
    let mut failure = None;

    for (_, read) in read_all(view, groups).await {
        match read {
            Ok(queue) if view.state.is_queue_used_here(&queue.name) => {}
            Ok(queue) if view.promoted.is_some() || queue.differs_from(&view.state) => {
                changed.push(queue)
            }
            // These failures last, and the status names them.
            Ok(_)
            | Err(
                SourceError::Denied(_)
                | SourceError::Configuration(_)
                | SourceError::Unsupported { .. },
            ) => {}
            Err(error) => failure = Some(error.into()),
        }
    }
    (changed, failure)
}

/// Stores the starts of queues, lowered to their `limits`.
pub(super) async fn advance(
    view: &View<'_>,
    queues: Vec<Queue>,
    limits: &Positions,
) -> Result<(), Error> {
    for queue in queues {
        let starts: Positions = queue
            .starts
            .iter()
            .filter_map(|(key, start)| Some((*key, *limits.get(key)?.min(start))))
            .collect();

        // Settings no longer follow after a promotion.
        let mut settings = None;
        if view.promoted.is_some() && !queue.starts.is_empty() {
            settings = queue.final_settings(view).await?;
        } else if !view.state.is_share_group(&queue.name) {
            settings = read_settings(
                &view.link,
                &view.state,
                &queue.name,
                &queue.at_source,
                &mut Vec::new(),
            )
            .await;
        }

        match queue.store(view, &starts, settings).await {
            Err(error) if error.is_retriable() || view.promoted.is_some() => return Err(error),
            Err(error) => {
                tracing::debug!(queue = queue.name.as_str(), %error, "failed to copy a queue")
            }
            Ok(()) => {}
        }
    }
    Ok(())
}

/// Follows all that need not wait for records. Runs until the future is dropped.
pub(super) async fn run(mirroring: &Mirroring, name: &MirrorName) {
    loop {
        // The rounds report an unreachable source. The last problems remain, because a failover has them too.
        if let Ok(problems) = Box::pin(follow_all(mirroring, name)).await {
            mirroring.note_standby(name, |it| it.queues = problems);
        }
        tokio::time::sleep(mirroring.core.config.mirror.interval).await;
    }
}

async fn follow_all(mirroring: &Mirroring, name: &MirrorName) -> Result<Vec<String>, Error> {
    let view =
        &View::not_older_than(mirroring, name, mirroring.core.config.mirror.interval).await?;
    let following = view.following();
    let mut remarks = BTreeMap::<String, Vec<String>>::new();
    let mut subscribed = BTreeMap::new();

    let groups = view.groups().await?;
    for (group, read) in read_all(view, &groups).await {
        let remarks = remarks.entry(group).or_default();
        let outcome = match read {
            Ok(queue) => {
                subscribed.insert(queue.name.clone(), queue.topics());
                let is_standby = !queue.topics().is_disjoint(&following);
                Box::pin(follow(view, &queue, is_standby, remarks)).await
            }
            Err(error) => Err(error.into()),
        };
        remarks.extend(
            outcome
                .err()
                .map(|it| format!("is not copied: {}", reason(&it))),
        );
    }

    let local: Vec<_> = view.state.shares().names().cloned().collect();
    for group in local {
        let at_source = subscribed.remove(&group).unwrap_or_default();
        if view.selects_group(group.as_str())
            && !view.state.is_queue_used_here(&group)
            && !deletions::copied_topics(view, &group, &following).is_subset(&at_source)
            && let Err(error) = Box::pin(deletions::forget_subscriptions(view, &group)).await
        {
            let remark = format!("is not copied: {}", reason(&error));
            remarks.insert(group.as_str().to_owned(), vec![remark]);
        }
    }

    let mut problems = Vec::from_iter(groups.iter().filter_map(offsets::obstacle));
    for (group, remarks) in remarks {
        problems.extend(remarks.iter().map(|it| format!("the queue {group:?} {it}")));
    }
    Ok(problems)
}

/// `is_standby` says whether one of the queue's topics is not promoted yet.
async fn follow(
    view: &View<'_>,
    queue: &Queue,
    is_standby: bool,
    remarks: &mut Vec<String>,
) -> Result<(), Error> {
    let state = &*view.state;
    if queue.starts.is_empty() {
        return Ok(());
    }
    if state.is_queue_used_here(&queue.name) {
        // A queue that has moved here stays where it was at the source.
        if has_former_members(state, &queue.name) {
            remarks.push(FORMER_MEMBERS.to_owned());
        } else if is_standby && queue.differs_from(state) {
            remarks.push(
                "is not copied, because it is used in this cluster; delete it here to let it follow"
                    .to_owned(),
            );
        }
        return Ok(());
    }

    let mut settings = None;
    if is_standby || !state.is_share_group(&queue.name) {
        settings = read_settings(&view.link, state, &queue.name, &queue.at_source, remarks).await;
    }
    if let Some(topic) = settings.as_ref().and_then(|it| it.get(DEAD_LETTER_TOPIC))
        && TopicName::new(topic.as_str()).is_ok_and(|it| state.topic_named(&it).is_none())
    {
        remarks.push(format!(
            "lacks its dead-letter topic '{topic}' in this cluster"
        ));
    }

    let mut moved_back = queue.starts.clone();
    moved_back.retain(|key, start| Some(*start) < queue.local_start(state, key));
    queue.store(view, &moved_back, settings).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_have_no_content_if_the_source_may_withhold_it_silently() {
        let keeps_content = |keys: &[&str]| {
            let setting = |key: &&str| {
                let value = "true".to_owned();
                (
                    (*key).to_owned(),
                    SourceSetting {
                        value,
                        is_own: true,
                    },
                )
            };
            wanted(keys.iter().map(setting).collect(), &mut Vec::new())
                .contains_key(DEAD_LETTER_CONTENT)
        };
        let current = Vec::from_iter(floe_metadata::SHARE_SETTINGS.iter().map(|it| it.key));

        assert!(keeps_content(&current));
        assert!(keeps_content(&[DEAD_LETTER_CONTENT]));
        assert!(!keeps_content(&[
            DEAD_LETTER_CONTENT,
            "share.retry.backoff.ms"
        ]));
    }

    #[test]
    fn other_defaults_are_copied_and_dead_letters_reveal_no_more_than_at_the_source() {
        let all = [
            (DEAD_LETTER_CONTENT, "true", true),
            (DEAD_LETTER_CONTENT_DENIED, "true", false),
            ("consumer.session.timeout.ms", "45000", false),
            ("share.auto.offset.reset", "latest", true),
            ("share.delivery.count.limit", "7", false),
            ("share.session.timeout.ms", "45000", false),
        ]
        .map(|(key, value, is_own)| {
            (
                key.to_owned(),
                SourceSetting {
                    value: value.to_owned(),
                    is_own,
                },
            )
        });

        let mut remarks = Vec::new();
        let keys = Vec::from_iter(wanted(all.into(), &mut remarks).into_keys());
        assert_eq!(
            keys,
            ["share.auto.offset.reset", "share.delivery.count.limit"]
        );
        assert_eq!(remarks.len(), 1);
    }
}
