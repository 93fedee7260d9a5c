//! Copies queues: their settings, their topics and their first unfinished offsets (ADR 96).
//!
//! Whatever can only repeat work follows at once: a new queue starts at the first record, and a start moves back. Only
//! a round moves a start forward.
//!
//! Invariant: a queue that cannot be copied is reported, and does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};

use floe_kafka_client::{Error as SourceError, QueueStart, SourceGroup};
use floe_metadata::{
    DEAD_LETTER_TOPIC, PartitionStart, ShareEdit, ShareOrigin, State, offsets_partition_of,
};
use floe_model::{ErrorCode, GroupName, MirrorName, Offset, TopicId, TopicName};
use floe_rpc::{PartitionKey, StandbyCall};
use futures::stream::{self, StreamExt as _};

use super::barrier::Positions;
use super::queue_settings::{Settings, configuration, read_settings};
use super::remark::Remark;
use super::view::View;
use super::{deletions, offsets};
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::peers::reason;
use crate::features::mirror::plan::each_end;

const CONCURRENT_QUEUES: usize = 4;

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
        self.starts.keys().map(|key| key.topic_id).collect()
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

        self.require_no_obstacle(&view.state, &remarks)?;
        Ok(settings)
    }

    fn require_no_obstacle(&self, state: &State, remarks: &[Remark]) -> Result<(), Error> {
        let mut remarks = remarks.iter();
        match remarks.find_map(|remark| remark.obstacle(state, &self.name)) {
            Some(why) => Err(Error::invalid_request(format!("the queue {why}"))),
            None => Ok(()),
        }
    }

    /// Creates the queue if necessary, subscribes it to its topics, and stores `starts` and `settings`.
    pub(super) async fn store(
        &self,
        view: &View<'_>,
        starts: &Positions,
        settings: Option<Settings>,
    ) -> Result<(), Error> {
        let state = view.mirroring.core.metadata.state();
        let settings =
            settings.filter(|settings| settings != state.shares().settings(&self.name).overrides());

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
            self.create(view.mirroring).await?;
        }
        view.mirroring.edit_queue(self.name.clone(), edits).await
    }

    /// Only the group's coordinator knows whether a consumer group has the name.
    async fn create(&self, mirroring: &Mirroring) -> Result<(), Error> {
        let index = offsets_partition_of(&self.name);
        let call = StandbyCall::CreateQueue(self.name.clone());

        match mirroring.ask_coordinator(index, call).await {
            Ok(_) => Ok(()),
            Err(error) if error.code() == ErrorCode::UnknownGroup => Err(Error::invalid_request(
                "a consumer group has its name in this cluster",
            )),
            Err(error) => Err(error),
        }
    }
}

/// The source's ends of the partitions that a queue has drained, where they exceed its start offsets.
/// That happens because Kafka's start offset lacks the latest acknowledgement.
async fn ends_beyond_drained(view: &View<'_>, starts: &[QueueStart]) -> Positions {
    let mut drained = Positions::new();
    for start in starts {
        if start.is_drained
            && let Some(key) = view.local_key(&start.topic, start.index)
            && let Ok(offset) = start.offset
        {
            drained.insert(key, offset);
        }
    }

    let topics: BTreeSet<_> = drained.keys().map(|key| key.topic_id).collect();
    let ends = view
        .link
        .ends(&view.state, &view.layout, |id| topics.contains(id))
        .await;

    let mut beyond = Positions::new();
    for (key, end) in each_end(&ends) {
        if let Some(start) = drained.get(&key)
            && let Some(end) = end
            && end > *start
        {
            beyond.insert(key, end);
        }
    }
    beyond
}

/// Whether only its members from before a failback keep a queue from following. `resumed` has the topics whose positions
/// a failback is about to take over.
pub(in crate::features::mirror) fn has_former_members(
    state: &State,
    name: &GroupName,
    resumed: &BTreeSet<TopicId>,
) -> bool {
    let origins = state.shares().origins_of(name);
    let may_follow = !origins.is_empty()
        && origins.iter().all(|(id, origin)| {
            let is_pending = resumed.contains(id) && !is_following(state, id);
            *origin != ShareOrigin::Local || is_pending
        });

    may_follow && state.group(name).is_some_and(|it| !it.members.is_empty())
}

fn is_following(state: &State, topic_id: &TopicId) -> bool {
    let record = state.mirrors().topic(topic_id);
    record.is_some_and(|record| !record.is_promoted())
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
        let obstacle = match read {
            Ok(queue) => match Box::pin(prepare_promotion(&view, &queue)).await {
                Ok(()) => continue,
                Err(error) => format!("is not ready: {}", reason(&error)),
            },
            Err(error) => format!(
                "cannot be read (floe mirror add --groups can exclude it): {}",
                reason(&error.into())
            ),
        };
        return Ok(Some(format!("the queue {group:?} {obstacle}")));
    }
    Ok(None)
}

async fn prepare_promotion(view: &View<'_>, queue: &Queue) -> Result<(), Error> {
    if queue.starts.is_empty() {
        return Ok(());
    }
    if has_former_members(&view.state, &queue.name, &BTreeSet::new()) {
        queue.require_no_obstacle(&view.state, &[Remark::FormerMembers])?;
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

    let queues: Vec<_> = groups
        .iter()
        .filter(|group| group.is_queue())
        .cloned()
        .collect();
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
        let mut starts = Positions::new();
        for (key, start) in &queue.starts {
            if let Some(limit) = limits.get(key) {
                starts.insert(*key, *start.min(limit));
            }
        }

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
            mirroring.note_standby(name, |noted| noted.queues = problems);
        }
        tokio::time::sleep(mirroring.core.config.mirror.interval).await;
    }
}

/// Follows each queue once, and returns the problems for the status.
async fn follow_all(mirroring: &Mirroring, name: &MirrorName) -> Result<Vec<String>, Error> {
    let view =
        &View::not_older_than(mirroring, name, mirroring.core.config.mirror.interval).await?;
    let following = view.following();
    let mut remarks = BTreeMap::<String, Vec<Remark>>::new();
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
        if let Err(error) = outcome {
            remarks.push(Remark::NotCopied(error));
        }
    }

    // A copy may have topics that the queue no longer reads at the source.
    let local: Vec<_> = view.state.shares().names().cloned().collect();
    for group in local {
        let at_source = subscribed.remove(&group).unwrap_or_default();
        if view.selects_group(group.as_str())
            && !view.state.is_queue_used_here(&group)
            && !deletions::copied_topics(view, &group, &following).is_subset(&at_source)
            && let Err(error) = Box::pin(deletions::forget_subscriptions(view, &group)).await
        {
            let remark = Remark::NotCopied(error);
            remarks.insert(group.as_str().to_owned(), vec![remark]);
        }
    }

    let mut problems = Vec::from_iter(groups.iter().filter_map(offsets::obstacle));
    for (group, remarks) in remarks {
        problems.extend(
            remarks
                .iter()
                .map(|remark| format!("the queue {group:?} {remark}")),
        );
    }
    Ok(problems)
}

/// `is_standby` says whether one of the queue's topics is not promoted yet.
async fn follow(
    view: &View<'_>,
    queue: &Queue,
    is_standby: bool,
    remarks: &mut Vec<Remark>,
) -> Result<(), Error> {
    let state = &*view.state;
    if queue.starts.is_empty() {
        return Ok(());
    }
    if state.is_queue_used_here(&queue.name) {
        // A queue that has moved here stays where it was at the source.
        if has_former_members(state, &queue.name, &BTreeSet::new()) {
            remarks.push(Remark::FormerMembers);
        } else if is_standby && queue.differs_from(state) {
            remarks.push(Remark::UsedHere);
        }
        return Ok(());
    }

    let mut settings = None;
    if is_standby || !state.is_share_group(&queue.name) {
        settings = read_settings(&view.link, state, &queue.name, &queue.at_source, remarks).await;
    }
    if let Some(topic) = settings
        .as_ref()
        .and_then(|settings| settings.get(DEAD_LETTER_TOPIC))
        && TopicName::new(topic.as_str()).is_ok_and(|name| state.topic_named(&name).is_none())
    {
        remarks.push(Remark::DeadLetterTopicMissing(topic.clone()));
    }

    let mut moved_back = queue.starts.clone();
    moved_back.retain(|key, start| Some(*start) < queue.local_start(state, key));
    queue.store(view, &moved_back, settings).await
}
