//! Follows the source's topics: new ones, added partitions and settings. It also notes the source's offsets and ACLs.
//!
//! Invariant: a topic that the patterns select is mirrored, or a problem names it.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_kafka_client::Layout;
use floe_metadata::{MirrorEdit, State, Topic};
use floe_model::{Level, MirrorName, TopicName, selects_topic};
use floe_rpc::{MirrorOutcome, SourceProblem, SourceReport};

use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::access::{SourceAcls, unconfirmed_grants};
use crate::features::mirror::addition::{LocalTopic, local_topic, without_backups};
use crate::features::mirror::link::Link;
use crate::features::mirror::peers::reason;
use crate::features::mirror::plan::{Candidate, SourceEnds, merge_ends, omissions, problem};
use crate::features::mirror::stranded;

/// These limits keep the notes within a control message.
const PROBLEMS_MAX: usize = 20;
const PROBLEM_CHARS_MAX: usize = 1_000;
/// Settings and ACLs are read in every third pass.
const FULL_PASS_EVERY: u32 = 3;

/// What a pass could not follow.
#[derive(Default)]
struct Unfollowed {
    /// The topics and partitions that are not copied.
    topics: Vec<SourceProblem>,
    /// Only a full pass finds all of these.
    settings: Vec<String>,
    /// Names the partitions whose stranded records cannot be known.
    unknown_ends: Option<String>,
}

/// The source's ACLs as they were last read. They outlast the source, so that a failover can name the revoked ones.
#[derive(Default)]
struct AclWatch {
    source: Option<SourceAcls>,
    local_version: u64,
    problems: Vec<String>,
}

/// Runs until the future is dropped.
pub(super) async fn follow(mirroring: &Mirroring, name: &MirrorName) {
    let mut known = Unfollowed::default();
    let mut acls = AclWatch::default();

    for pass in (0..FULL_PASS_EVERY).cycle() {
        let is_full = pass == 0;
        let mut problems = Vec::new();
        match follow_once(mirroring, name, is_full).await {
            Ok(found) if is_full => known = found,
            Ok(found) => {
                known.topics = found.topics;
                known.unknown_ends = found.unknown_ends;
            }
            Err(error) => {
                let state = mirroring.core.metadata.state();
                problems.push(stranded::with_consequence(&state, name, &error));
                known.unknown_ends = None;
            }
        }

        let has_failed = !problems.is_empty();
        acls.update(mirroring, name, is_full || has_failed).await;

        problems.extend(known.unknown_ends.clone());
        problems.extend(limited(
            known.topics.iter().map(|problem| problem.text.clone()),
        ));
        problems.extend(acls.problems.iter().cloned());
        problems.extend(limited(known.settings.iter().cloned()));
        for text in &mut problems {
            let printable = text.chars().filter(|character| !character.is_control());
            *text = printable.take(PROBLEM_CHARS_MAX).collect();
        }
        mirroring.note(name, |notes| notes.problems = problems);

        // A change of the local ACLs ends the pause, or the notes would still name the differences that it has removed.
        let pause = 2 * mirroring.core.config.mirror.interval;
        let compared = acls.local_version;
        let metadata = &mirroring.core.metadata;
        let change = metadata.wait_for(|view| view.state.access().version() != compared);
        drop(tokio::time::timeout(pause, change).await);
    }
}

fn limited(mut problems: impl Iterator<Item = String>) -> Vec<String> {
    let mut shown = Vec::from_iter(problems.by_ref().take(PROBLEMS_MAX));

    let more = problems.count();
    if more > 0 {
        shown.push(format!("floe mirror check lists {more} more of these"));
    }
    shown
}

impl AclWatch {
    /// Compares the ACLs if that is due or the local ones have changed. It uses the last known ones of a failing source.
    async fn update(&mut self, mirroring: &Mirroring, name: &MirrorName, is_due: bool) {
        let state = mirroring.core.metadata.state();
        if !is_due && state.access().version() == self.local_version {
            return;
        }
        self.local_version = state.access().version();

        let mut is_current = false;
        if let Ok(link) = mirroring.link(name)
            && let Ok(layout) = link
                .layout(&state, mirroring.core.config.mirror.interval)
                .await
            && let Ok(source) = link.acls(&layout).await
        {
            self.source = Some(source);
            is_current = true;
        }

        self.problems.clear();
        if let Some(source) = &self.source {
            let found = mirroring.compare_acls(&state, name, source);
            let missing = found.missing.len() + found.withheld.len() + found.outdated.len();
            mirroring.note(name, |notes| notes.missing_acls = missing.try_into().ok());

            self.problems = limited(found.changes(name, is_current));
            // Local ACLs are no fault, but a failover should name them when `floe mirror acls` no longer can.
            if is_current {
                self.problems.extend(found.stale_grants(&state, name));
            } else {
                self.problems.extend(found.local_grants());
            }
        }
        if !is_current && let Some(mirror) = state.mirrors().get(name) {
            self.problems
                .extend(unconfirmed_grants(&state, &mirror.source_cluster));
        }

        // After a complete cutover, the source revokes ACLs to keep the moved applications out.
        if is_cut_over(&state, name) {
            self.problems.clear();
        }
    }
}

/// Whether the mirror has topics, and all of them were promoted without a failover.
fn is_cut_over(state: &State, name: &MirrorName) -> bool {
    let mut topics = state.mirrored_topics(name).peekable();
    topics.peek().is_some()
        && topics.all(|(_, record)| record.is_promoted() && !record.has_failed_over())
}

impl Mirroring {
    /// Follows the source now, and returns whatever the patterns match but the mirror does not copy.
    pub(in crate::features::mirror) async fn refresh(
        &self,
        name: &MirrorName,
    ) -> Result<MirrorOutcome, Error> {
        let found = follow_once(self, name, true).await?;
        let mut problems = found.topics;
        problems.extend(
            found
                .settings
                .iter()
                .map(|text| problem("setting", false, text)),
        );

        let state = self.core.metadata.state();
        let layout = self
            .link(name)?
            .layout(&state, self.core.config.mirror.interval)
            .await?;
        for topic in layout.topics.keys() {
            if is_selected(&state, name, topic) && state.mirrors().was_deleted(name, topic) {
                let text = format!(
                    "the topic '{topic}' is not copied, because it was deleted in this cluster"
                );
                problems.push(problem("topic", false, text));
            }
        }
        problems.extend(without_backups(&self.core, &state, name));

        if problems.is_empty() {
            return Ok(MirrorOutcome::Done);
        }
        Ok(MirrorOutcome::Added(SourceReport {
            problems,
            ..SourceReport::default()
        }))
    }
}

fn is_selected(state: &State, name: &MirrorName, topic: &TopicName) -> bool {
    let mirror = state.mirrors().get(name);
    mirror.is_some_and(|mirror| selects_topic(&mirror.topics, topic.as_str()))
}

fn is_to_be_added(state: &State, name: &MirrorName, topic: &TopicName) -> bool {
    is_selected(state, name, topic) && !state.mirrors().was_deleted(name, topic)
}

/// A topic of the source that the next pass will create.
pub(super) async fn next_new_topic(
    link: &Link,
    state: &State,
    layout: &Layout,
) -> Result<Option<TopicName>, Error> {
    let is_new = |topic: &TopicName| {
        state.topic_named(topic).is_none() && is_to_be_added(state, &link.name, topic)
    };

    let mut candidates = link.candidates(state, layout, is_new).await?.into_iter();
    Ok(candidates
        .find(|candidate| candidate.blocker.is_none())
        .map(|candidate| candidate.name))
}

/// Notes the source's high watermarks.
fn note_ends(mirroring: &Mirroring, name: &MirrorName, state: &State, ends: SourceEnds) {
    mirroring.note(name, |notes| {
        notes
            .source_ends
            .retain(|id, _| state.mirrors().topic(id).is_some());
        merge_ends(&mut notes.source_ends, ends);
    });
}

/// Creates the source's new topics and partitions. With `is_full`, it also copies the settings of all other topics.
async fn follow_once(
    mirroring: &Mirroring,
    name: &MirrorName,
    is_full: bool,
) -> Result<Unfollowed, Error> {
    let link = mirroring.link(name)?;
    let state = mirroring.core.metadata.state();
    let layout = link.layout(&state, Duration::ZERO).await?;

    let ends = link.ends(&state, &layout, |_| true).await;
    let mut unfollowed = Unfollowed {
        unknown_ends: stranded::unanswered(&state, name, &layout, &ends),
        ..Unfollowed::default()
    };
    note_ends(mirroring, name, &state, ends);

    let is_wanted = |topic: &TopicName| {
        if let Some(local) = state.topic_named(topic)
            && let Some(record) = state.mirrors().topic(&local.topic_id)
            && record.mirror.as_ref() == Some(name)
            && let Some(found) = layout.topics.get(topic)
        {
            return !record.is_promoted()
                && record.source_id.is_none_or(|id| found.id == Some(id))
                && (is_full || found.leaders.len() > local.partitions.len());
        }
        is_to_be_added(&state, name, topic)
    };

    for candidate in link.candidates(&state, &layout, is_wanted).await? {
        if let Err(error) =
            follow_topic(mirroring, name, &candidate, &mut unfollowed.settings).await
            && !has_all_partitions(&mirroring.core.metadata.state(), name, &candidate)
        {
            let text = format!(
                "the topic '{}' is not copied: {}",
                candidate.name,
                reason(&error)
            );
            unfollowed.topics.push(problem("topic", true, text));
        }
    }

    // At a lower level, no pattern could select or exclude these topics.
    if let Some(mirror) = state.mirrors().get(name)
        && state.level() >= Level::MIRROR_PATTERNS
    {
        let patterns = Vec::from_iter(mirror.topics.iter().cloned());
        unfollowed.topics.extend(omissions(&layout, &patterns));
    }
    Ok(unfollowed)
}

/// A refresh can run beside the controller's pass, and then one of them fails to make the same change.
fn has_all_partitions(state: &State, name: &MirrorName, candidate: &Candidate) -> bool {
    let LocalTopic::Mirrored(id) = local_topic(state, name, candidate) else {
        return false;
    };
    state
        .topic(&id)
        .is_some_and(|topic| topic.partitions.len() >= candidate.partitions as usize)
}

/// Fails if the topic or some of its partitions cannot be created.
async fn follow_topic(
    mirroring: &Mirroring,
    name: &MirrorName,
    candidate: &Candidate,
    unfollowed_settings: &mut Vec<String>,
) -> Result<(), Error> {
    let state = mirroring.core.metadata.state();
    let topic_name = &candidate.name;
    unfollowed_settings.extend(candidate.settings.unfollowed.iter().cloned());

    let topic_id = match (local_topic(&state, name, candidate), &candidate.blocker) {
        (LocalTopic::Mirrored(id), _) => id,
        (LocalTopic::None, _) if !is_to_be_added(&state, name, topic_name) => return Ok(()),
        (LocalTopic::None, Some(blocker)) => {
            return Err(Error::invalid_request(blocker.text.clone()));
        }
        (LocalTopic::None, None) => {
            return try_edit(mirroring, name, mirroring.creation(candidate, None)?).await;
        }
        (LocalTopic::Origin(_) | LocalTopic::Unrelated(_), _) => {
            return Err(Error::invalid_request(
                "this cluster has another topic of that name",
            ));
        }
    };

    let source_id = state
        .mirrors()
        .topic(&topic_id)
        .and_then(|record| record.source_id);
    let Some(topic) = state.topic(&topic_id) else {
        return Ok(());
    };
    if source_id.is_some() && source_id != candidate.source_id {
        return Ok(());
    }

    unfollowed_settings.extend(
        candidate
            .blocker
            .as_ref()
            .map(|blocker| blocker.text.clone()),
    );
    unfollowed_settings.extend(follow_settings(mirroring, name, topic, candidate).await);

    if candidate.partitions as usize > topic.partitions.len() {
        let growth = MirrorEdit::Follow {
            topic_id,
            configs: BTreeMap::new(),
            partitions: Some(candidate.partitions),
        };
        try_edit(mirroring, name, growth).await?;
    }
    Ok(())
}

/// Returns the settings that this cluster refuses.
async fn follow_settings(
    mirroring: &Mirroring,
    name: &MirrorName,
    topic: &Topic,
    candidate: &Candidate,
) -> Vec<String> {
    let own = topic.config.overrides();
    let mut changes = BTreeMap::new();
    for (key, value) in &candidate.settings.configs {
        changes.insert(key.clone(), Some(value.clone()));
    }
    for key in &candidate.settings.resets {
        changes.insert(key.clone(), None);
    }
    changes.retain(|key, value| own.get(key) != value.as_ref());

    let edit = |configs| MirrorEdit::Follow {
        topic_id: topic.topic_id,
        configs,
        partitions: None,
    };
    if changes.is_empty()
        || try_edit(mirroring, name, edit(changes.clone()))
            .await
            .is_ok()
    {
        return Vec::new();
    }

    // One refused setting must not block the others.
    let mut refused = Vec::new();
    let mut has_policy = true;
    for (key, value) in changes {
        // The retention of a compacted topic would delete records under the old policy, which sorts first.
        if !has_policy && key.starts_with("retention.") {
            continue;
        }

        let alone = edit(BTreeMap::from([(key.clone(), value)]));
        if let Err(error) = try_edit(mirroring, name, alone).await {
            has_policy &= key != "cleanup.policy";
            refused.push(format!(
                "the topic '{}' cannot follow {key}: {}",
                topic.name,
                reason(&error)
            ));
        }
    }
    refused
}

/// Tries the edit on a copy of the metadata first, so that a repeated refusal does not fill the log.
async fn try_edit(mirroring: &Mirroring, name: &MirrorName, edit: MirrorEdit) -> Result<(), Error> {
    let mut trial = State::clone(&mirroring.core.metadata.state());
    floe_metadata::apply(&mut trial, mirroring.command(name, vec![edit.clone()]))?;
    drop(trial);

    mirroring.edit(name, vec![edit]).await
}
