//! Begins a restore, and tells a client when it is complete.
//!
//! Invariant: a repeated request gets the report of the restore that it has begun, from any node.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{
    Command, MetadataRefusal, NewRestore, NewTopic, RestoreStep, State, apply, place_on_live_nodes,
};
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{ClusterId, LeaderEpoch, Level, NodeId, Term, TopicId, TopicName, timeouts};
use floe_raft::survivor::TERMS_AHEAD;
use floe_rpc::{ReplacedTopic, RestoreTopicWith, TopicRestore, TopicRestoreDetails, WaitTarget};

use super::choice::{self, Source};
use super::deletion_losses::{lost_at_deletion, note_later_topics};
use super::lineage::Lineage;
use super::plan::{Plan, Stage};
use super::planning::{Draft, draft};
use super::progress::kept_groups;
use super::replacement::check_dropped;
use super::{TopicRestores, final_error, readers};
use crate::error::{Error, timed_out};
use crate::metadata::terms::base_term_of_restore;

/// How long one request waits for the end of a restore, and then for the leaders.
const WAIT_MAX: Duration = Duration::from_secs(2);
const _: () = assert!(2 * WAIT_MAX.as_millis() < timeouts::CLIENT_RESTORE_ATTEMPT.as_millis());

impl TopicRestores {
    /// Begins a restore unless it is a dry run, and returns what it brings back. `existing` is a recent count of the
    /// topic that the request replaces.
    pub(crate) async fn begin(
        &self,
        request: &RestoreTopicWith,
        existing: Option<ReplacedTopic>,
    ) -> Result<TopicRestoreDetails, Error> {
        let store = self.store()?;

        let _turn = self.planning.lock().await;
        if let Some(details) = self.check_request(request).await? {
            return Ok(details);
        }

        Box::pin(self.check_not_repeated(request)).await?;

        let source = Box::pin(choice::find(&self.core, store, request)).await?;
        let kept = Box::pin(kept_groups(&self.core, &source, request)).await?;
        let drafted = Box::pin(draft(&self.core, store, &source, request, kept)).await;
        let mut draft = drafted.map_err(final_error)?;
        let ancestor = (source.cluster != store.cluster).then_some(source.cluster);

        let state = self.metadata_for(request).await?;
        let live = self.core.metadata.state();
        let lineage = Box::pin(Lineage::read(&live, store, &request.name)).await;
        note_later_topics(&live, &lineage, request, &source, &mut draft);

        let mut new = self.new_restore(&state, request.target_name(), &mut draft)?;
        prepare_copy(&state, request, &draft, ancestor, &mut new)?;
        self.check_admission(&state, request.topic_id, &new)?;

        let mut details = details_of(&source, &draft);
        details.lost_at_deletion = lost_at_deletion(&live, &lineage, &source, &draft);
        details.ancestor = ancestor;
        if request.is_dry_run {
            details.replaced = existing;
            return Ok(details);
        }
        check_dropped(request, existing.as_ref(), &draft.plan.report)?;
        check_losses(request, &draft.plan.report)?;

        new.plan = draft
            .plan
            .write(&self.core, store)
            .await
            .map_err(final_error)?;
        let new = Box::new(new);
        let first = match former_kafka_id(&live, request, &source, &details) {
            Some(kafka_id) => RestoreStep::BeginWithKafkaId { new, kafka_id },
            None => RestoreStep::Begin(new),
        };
        match Box::pin(self.propose_beginning(request, first)).await {
            Ok(None) => Ok(details),
            Ok(replaced) => {
                // The replaced topic may be the one in the backup or its successor, whose end is known only now.
                let live = self.core.metadata.state();
                let lineage = Box::pin(Lineage::read(&live, store, &request.name)).await;
                details.lost_at_deletion = lost_at_deletion(&live, &lineage, &source, &draft);
                details.replaced = replaced;
                Ok(details)
            }
            // An earlier attempt of this request may have been faster.
            Err(error) => self.check_request(request).await?.ok_or(error),
        }
    }

    /// Checks that the topic can be restored. Returns a report if the requested restore has already begun.
    async fn check_request(
        &self,
        request: &RestoreTopicWith,
    ) -> Result<Option<TopicRestoreDetails>, Error> {
        let state = self.metadata_for(request).await?;
        let wanted = match request.new_name {
            Some(_) => Level::LIVE_RESTORES,
            None => Level::TOPIC_RESTORES,
        };
        let current = state.level();
        if current < wanted {
            return Err(MetadataRefusal::BelowLevel { current, wanted }.into());
        }

        let name = request.target_name();
        let running = state.restores().running_named(name);
        let topic_id = running.map_or(request.topic_id, |restore| restore.topic.topic_id);
        let begun = state.restores().plans().find(|(id, _)| *id == topic_id);
        let Some((_, location)) = begun else {
            return match state.topic_named(name) {
                Some(_) => Err(MetadataRefusal::TopicExists { name: name.clone() }.into()),
                None => Ok(None),
            };
        };

        let plan = Plan::read(self.store()?, location)
            .await
            .map_err(final_error)?;
        if plan.requested_at_ms != request.at_ms {
            return Err(Error::invalid_request(
                "the topic is already being restored to another time",
            ));
        }
        if let Some(origin) = &plan.origin
            && (origin.name != request.name
                || request.source_id.is_some_and(|id| id != origin.topic_id))
        {
            return Err(Error::invalid_request(format!(
                "'{name}' is already being restored from the topic '{}' with the id {}",
                origin.name, origin.topic_id
            )));
        }

        let mut details = TopicRestoreDetails::from(plan.report);
        if let Some(origin) = plan.origin {
            origin.progress.add_to(&mut details);
            details.source_id = Some(origin.topic_id);
        }

        // The plan lacks what the deletion has lost, but only a complete topic keeps its id.
        if state.kafka_ids().kafka_id(topic_id) != topic_id {
            let partitions = details.restore.partitions.iter();
            details.lost_at_deletion = partitions.map(|it| (it.partition, 0)).collect();
        }
        Ok(Some(details))
    }

    fn new_restore(
        &self,
        state: &State,
        name: &TopicName,
        draft: &mut Draft,
    ) -> Result<NewRestore, Error> {
        let nodes = self.place(state, draft)?;
        let base_term = base_term_of_restore(state, name, draft.newest_term);
        let epoch = LeaderEpoch::from_term(Term(base_term.0 + TERMS_AHEAD))
            .ok_or(MetadataRefusal::Exhausted)?;

        Ok(NewRestore {
            name: name.clone(),
            configs: draft.topic.config.overrides().clone(),
            raft_groups: draft.plan.partitions.keys().copied().collect(),
            nodes,
            base_term,
            epoch,
            backup_at_ms: draft.plan.report.backup_at_ms,
            plan: Vec::new(),
            // Any coordinator may have members that read the topic's name.
            offsets_partitions: (0..OFFSETS_PARTITIONS).collect(),
            queues: std::mem::take(&mut draft.queues),
            unreadable: std::mem::take(&mut draft.unreadable),
        })
    }

    /// Places the replicas like those of a new topic. The replication factor is lowered only if the cluster has shrunk.
    fn place(&self, state: &State, draft: &mut Draft) -> Result<Vec<Vec<NodeId>>, Error> {
        let partitions = u32::try_from(draft.topic.partitions.len()).unwrap_or(u32::MAX);

        for replication in (1..=draft.topic.replication).rev() {
            let placed = self
                .core
                .place_around_faults(state, partitions, Some(replication))
                .or_else(|| {
                    place_on_live_nodes(state, partitions, Some(replication), true, |_| true)
                });
            if let Some(nodes) = placed {
                draft.plan.report.replication = replication;
                return Ok(nodes);
            }
        }
        Err(Error::invalid_request("no node accepts new replicas"))
    }

    /// Fails if the metadata would refuse the restore, or if a topic of this size exceeds the cluster's limits.
    fn check_admission(
        &self,
        state: &State,
        topic_id: TopicId,
        new: &NewRestore,
    ) -> Result<(), Error> {
        apply(&mut state.clone(), self.command(topic_id, new.clone()))?;

        let topic = NewTopic {
            topic_id,
            name: new.name.clone(),
            partitions: 0,
            replication: None,
            configs: BTreeMap::new(),
            at_ms: 0,
            if_not_exists: false,
        };
        let mut next = state.clone();
        apply(
            &mut next,
            Command::CreateTopicAt {
                topic,
                nodes: new.nodes.clone(),
            },
        )?;

        self.core
            .controller
            .admission
            .admit_change(state, &next)
            .map(drop)
    }

    fn command(&self, topic_id: TopicId, new: NewRestore) -> Command {
        Command::RestoreTopic {
            topic_id,
            step: RestoreStep::Begin(Box::new(new)),
            at_ms: self.core.clock.wall_ms(),
        }
    }

    /// Waits briefly for a restore, and returns whether its topic exists and has leaders.
    pub(crate) async fn wait(&self, topic_id: TopicId) -> Result<bool, Error> {
        self.core.confirmed_metadata().await?;
        let metadata = &self.core.metadata;

        let ended = metadata.wait_for(|view| !view.state.restores().is_running(&topic_id));
        let Ok(view) = tokio::time::timeout(WAIT_MAX, ended).await else {
            return Ok(false);
        };
        if view.state.topic(&topic_id).is_none() {
            let reason = view
                .state
                .restores()
                .failure(&topic_id)
                .unwrap_or("it no longer exists");
            return Err(Error::invalid_request(format!(
                "the topic was not restored: {reason}"
            )));
        }

        let elected = metadata.wait_for(|view| {
            let topic = view.state.topic(&topic_id);
            topic.is_some_and(|topic| {
                topic
                    .partitions
                    .iter()
                    .all(|partition| partition.replica_set.leader.is_some())
            })
        });
        match tokio::time::timeout(WAIT_MAX, elected).await {
            Ok(_) => Ok(true),
            Err(_) => Err(timed_out(WaitTarget::Leaders, WAIT_MAX)),
        }
    }
}

/// The id that Kafka clients may keep for the topic. With it they also keep their positions, and a mirror its copy, so the
/// topic must return with every record that they can have read.
fn former_kafka_id(
    live: &State,
    request: &RestoreTopicWith,
    source: &Source,
    details: &TopicRestoreDetails,
) -> Option<TopicId> {
    let is_in_place = request.new_name.is_none() && details.ancestor.is_none();
    let keeps_id = is_in_place && details.is_complete() && live.level() >= Level::KAFKA_TOPIC_IDS;

    keeps_id.then(|| source.state.kafka_ids().kafka_id(source.topic.topic_id))
}

fn details_of(source: &Source, draft: &Draft) -> TopicRestoreDetails {
    let mut details = TopicRestoreDetails::from(draft.plan.report.clone());
    details.source_id = Some(source.topic.topic_id);
    details.history.clone_from(&source.history);
    details.is_ambiguous = source.is_ambiguous;
    details.earlier_records.clone_from(&draft.earlier_records);
    draft.progress.add_to(&mut details);
    details
}

/// If the plan is that of a copy, makes `new` ask for Raft groups of its own, and gives it the settings for a new name.
fn prepare_copy(
    state: &State,
    request: &RestoreTopicWith,
    draft: &Draft,
    ancestor: Option<ClusterId>,
    new: &mut NewRestore,
) -> Result<(), Error> {
    if !matches!(draft.plan.stage(), Stage::Uncopied { .. }) {
        return Ok(());
    }
    new.raft_groups.clear();

    if let Some(ancestor) = ancestor {
        if state.level() < Level::LIVE_RESTORES {
            return Err(Error::invalid_request(format!(
                "the topic is in a backup of the cluster {ancestor}, from which this one was restored; using that requires feature level {}",
                Level::LIVE_RESTORES
            )));
        }
        // Only the cluster's own backups expire.
        new.backup_at_ms = i64::MAX;
    }

    if let Some(name) = &request.new_name {
        readers::check(state.access(), &request.name, name)?;

        let mut partitions = draft.plan.partitions.values();
        let has_objects = partitions.any(|saved| saved.file.is_empty() && saved.has_content());
        new.configs = draft.topic.config.for_copy(has_objects);
    }
    Ok(())
}

fn check_losses(request: &RestoreTopicWith, report: &TopicRestore) -> Result<(), Error> {
    match report.losses.first() {
        Some(first) if !request.accepts_loss => Err(Error::invalid_request(format!(
            "the restore needs --accept-loss (--dry-run lists all losses): {first}"
        ))),
        Some(_) | None => Ok(()),
    }
}
