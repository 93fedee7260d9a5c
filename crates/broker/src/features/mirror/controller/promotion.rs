//! Completes or gives up promotions, and records where mirrors have ended.
//!
//! Invariant: a promotion completes only if every partition has had the source's high watermark for the whole idle time,
//! and still has it after the group offsets were copied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{MirrorEdit, MirroredTopic, Promotion, State, Topic, TopicPhase};
use floe_model::{MirrorName, Offset, TopicId};
use floe_rpc::MirrorProgress;
use futures::future::join_all;

use super::rounds;
use super::schemas::SchemaCopier;
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::peers::{Progresses, partitions_of, reason, shortened};
use crate::features::mirror::plan::{SourceEnds, each_end, partition_name};

const POLL: Duration = Duration::from_millis(100);
const CUTOVER_POLL: Duration = Duration::from_millis(50);
const TOPICS_PER_COMMAND: usize = 500;

/// The topics of each promotion in progress.
fn promotions(state: &State, name: &MirrorName) -> BTreeMap<Promotion, BTreeSet<TopicId>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (topic, record) in state.mirrored_topics(name) {
        if let TopicPhase::Promoting(promotion) = record.phase {
            all.entry(promotion).or_default().insert(topic.topic_id);
        }
    }
    all
}

/// What the controller has seen of a promotion.
#[derive(Default)]
struct Watch {
    idle: Option<IdleSource>,
    /// The latest reason to wait.
    obstacle: Option<String>,
}

/// The source's high watermarks, and since when they are unchanged, by the monotonic clock.
struct IdleSource {
    ends: SourceEnds,
    since: Duration,
}

/// One attempt to end a promotion.
struct Attempt<'a> {
    mirroring: &'a Mirroring,
    name: &'a MirrorName,
    schemas: &'a SchemaCopier,
    promotion: Promotion,
    topics: &'a BTreeSet<TopicId>,
    watch: &'a mut Watch,
}

/// Runs until the future is dropped.
pub(super) async fn run(mirroring: &Mirroring, name: &MirrorName, schemas: &SchemaCopier) {
    let mut watches = BTreeMap::<Promotion, Watch>::new();

    loop {
        let state = await_mirrors(mirroring, |state| !promotions(state, name).is_empty()).await;
        let pending = promotions(&state, name);
        drop(state);

        watches.retain(|promotion, _| pending.contains_key(promotion));
        for promotion in pending.keys() {
            watches.entry(*promotion).or_default();
        }

        // Both maps now have the same keys.
        let mut attempts = Vec::new();
        for ((&promotion, watch), topics) in watches.iter_mut().zip(pending.values()) {
            let attempt = Attempt {
                mirroring,
                name,
                schemas,
                promotion,
                topics,
                watch,
            };
            attempts.push(attempt.run());
        }
        join_all(attempts).await;

        tokio::time::sleep(POLL).await;
    }
}

/// Waits until the mirrors satisfy `condition`, which is evaluated only when they change.
async fn await_mirrors(mirroring: &Mirroring, condition: impl Fn(&State) -> bool) -> Arc<State> {
    let metadata = &mirroring.core.metadata;
    let mut state = metadata.state();

    while !condition(&state) {
        let known = Arc::clone(state.mirrors());
        drop(state);
        state = metadata
            .wait_for(|applied| !Arc::ptr_eq(applied.state.mirrors(), &known))
            .await
            .state;
    }
    state
}

impl Attempt<'_> {
    /// Completes the promotion if it is ready, and cancels it if its time is over.
    async fn run(mut self) {
        let deadline_ms = self.promotion.since_ms + i64::from(self.promotion.timeout_ms);
        let left_ms = deadline_ms.saturating_sub(self.mirroring.core.clock.wall_ms());

        let edits = if left_ms < 0 {
            self.cancellation()
        } else {
            let left = Duration::from_millis(left_ms.unsigned_abs());
            let readiness = tokio::time::timeout(left, self.is_ready()).await;
            match readiness {
                Ok(Ok(true)) => self.completion(),
                Ok(Ok(false)) | Err(_) => return,
                Ok(Err(error)) => {
                    self.watch.obstacle = Some(reason(&error));
                    return;
                }
            }
        };

        if let Err(error) = self.mirroring.edit(self.name, edits).await {
            tracing::debug!(name = %self.name, %error, "failed to end a promotion");
        }
    }

    fn completion(&self) -> Vec<MirrorEdit> {
        let promote = |id: &TopicId| MirrorEdit::Promote(*id, Some(self.promotion));
        self.topics.iter().map(promote).collect()
    }

    fn cancellation(&self) -> Vec<MirrorEdit> {
        let obstacle = self.watch.obstacle.as_deref();
        let reason = shortened(obstacle.unwrap_or("the source has not responded in time"));

        let cancel =
            |id: &TopicId| MirrorEdit::CancelPromotion(*id, self.promotion, reason.clone());
        self.topics.iter().map(cancel).collect()
    }

    /// Once the source is idle, copies its last schemas and positions. Returns whether it is still idle after that.
    async fn is_ready(&mut self) -> Result<bool, Error> {
        let idle = Duration::from_millis(self.promotion.idle_ms.into());
        if self.idle_time().await? < idle {
            if self.watch.obstacle.is_none() {
                self.watch.obstacle =
                    Some("the source has not been idle for long enough".to_owned());
            }
            return Ok(false);
        }

        // Schemas also follow after the promotion, so a slow registry does not fail the producers that wait here.
        let spare = Duration::from_millis(self.promotion.timeout_ms.into()).saturating_sub(idle);
        let copied =
            tokio::time::timeout(spare / 4, self.schemas.copy_once(self.mirroring, self.name))
                .await;
        if copied.is_err() {
            tracing::warn!(name = %self.name, "promoting topics without the latest schemas of the source");
        }

        // This is the reason if the promotion's time runs out during the round.
        self.watch.obstacle = Some("the group offsets have not been copied in time".to_owned());
        rounds::final_round(self.mirroring, self.name, self.topics).await?;

        Ok(self.idle_time().await? >= idle)
    }

    /// For how long the source's offsets have not changed. It fails unless the mirror has reached them.
    async fn idle_time(&mut self) -> Result<Duration, Error> {
        let link = self.mirroring.link(self.name)?;
        let state = self.mirroring.core.metadata.state();

        let asked_at = self.mirroring.core.env.clock.now();
        let layout = link.layout(&state, POLL * 5).await?;
        let ends = link
            .ends(&state, &layout, |id| self.topics.contains(id))
            .await;

        let since = self.note_ends(&state, &ends)?;
        self.check_copied(&state, &ends).await?;
        Ok(asked_at.saturating_sub(since))
    }

    /// Returns since when the source has had these ends. If one has just moved, it fails, and the idle time begins again.
    fn note_ends(&mut self, state: &State, ends: &SourceEnds) -> Result<Duration, Error> {
        let clock = &self.mirroring.core.env.clock;
        let idle = self.watch.idle.get_or_insert_with(|| IdleSource {
            ends: ends.clone(),
            since: clock.now(),
        });

        let earlier: BTreeMap<_, _> = each_end(&idle.ends).collect();
        let active: Vec<_> = each_end(ends)
            .filter(|(key, end)| earlier.get(key) != Some(end))
            .map(|(key, _)| partition_name(state, key))
            .collect();
        idle.ends.clone_from(ends);

        if !active.is_empty() {
            idle.since = clock.now();
            return Err(Error::invalid_request(format!(
                "the source still receives records in {}",
                active.join(", ")
            )));
        }
        Ok(idle.since)
    }

    /// Fails unless every partition ends exactly where its source does.
    async fn check_copied(&self, state: &State, ends: &SourceEnds) -> Result<(), Error> {
        let local: Vec<_> = self
            .topics
            .iter()
            .filter_map(|id| state.topic(id))
            .collect();
        if let Some(gone) = local
            .iter()
            .find(|topic| !ends.contains_key(&topic.topic_id))
        {
            return Err(Error::invalid_request(format!(
                "the source no longer has the topic '{}'",
                gone.name
            )));
        }

        let progress = self.mirroring.progress(state, &local).await;
        for (key, end) in each_end(ends) {
            if let Some(why) = obstacle(progress.get(&key), end) {
                let partition = partition_name(state, key);
                return Err(Error::invalid_request(format!("{partition}: {why}")));
            }
        }
        Ok(())
    }
}

/// Why a partition is not known to be a complete copy.
fn obstacle(progress: Option<&MirrorProgress>, source_end: Option<Offset>) -> Option<String> {
    let Some(end) = source_end else {
        return Some("it has no reachable leader at the source".to_owned());
    };
    let Some(progress) = progress else {
        return Some("it has no leader in this cluster".to_owned());
    };

    if let Some(fault) = &progress.fault {
        return Some(fault.clone());
    }
    if progress.needs_verification {
        return Some(
            "it may differ from the source, so floe mirror verify must succeed first".to_owned(),
        );
    }
    if progress.end == end && progress.has_caught_up {
        return None;
    }

    Some(match progress.open_transaction {
        Some(offset) => format!("the transaction at offset {offset} is open at the source"),
        None => format!("it is at offset {} of {end}", progress.end),
    })
}

/// Stores the offsets at which promoted topics have become writable. Runs until the future is dropped.
pub(super) async fn record_cutovers(mirroring: &Mirroring, name: &MirrorName) {
    loop {
        let state =
            await_mirrors(mirroring, |state| !without_cutover(state, name).is_empty()).await;
        let pending = without_cutover(&state, name);
        let topics: Vec<_> = pending.iter().map(|(topic, _)| *topic).collect();
        let progress = mirroring.progress(&state, &topics).await;

        let mut edits = Vec::new();
        for (topic, record) in pending {
            if let Some(offsets) = cutover_offsets(topic, &progress) {
                edits.push(MirrorEdit::RecordCutover(
                    topic.topic_id,
                    record.generation,
                    offsets,
                ));
            }
        }

        for part in edits.chunks(TOPICS_PER_COMMAND) {
            if let Err(error) = mirroring.edit(name, part.to_vec()).await {
                tracing::debug!(%name, %error, "failed to record a cutover");
            }
        }
        tokio::time::sleep(CUTOVER_POLL).await;
    }
}

/// The promoted topics whose cutover offsets are not in the metadata yet.
fn without_cutover<'a>(
    state: &'a State,
    name: &'a MirrorName,
) -> Vec<(&'a Topic, &'a MirroredTopic)> {
    state
        .mirrored_topics(name)
        .filter(|(_, record)| record.is_promoted() && record.cutover().is_none())
        .collect()
}

/// Where the mirror has ended in each partition, once it has ended in all.
fn cutover_offsets(topic: &Topic, progress: &Progresses) -> Option<Vec<Offset>> {
    let mut offsets = Vec::new();
    for (key, _) in partitions_of(topic) {
        let partition = progress.get(&key)?;
        if !partition.has_ended {
            return None;
        }
        offsets.push(partition.end);
    }
    Some(offsets)
}
