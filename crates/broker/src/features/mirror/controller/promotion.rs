//! Completes or gives up promotions, and records where mirrors have ended.
//!
//! Invariant: a promotion completes only if every partition has had the source's high watermark for the whole idle time,
//! and still has it after the group offsets were copied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_metadata::{MirrorEdit, Promotion, State, TopicPhase};
use floe_model::{MirrorName, TopicId};
use futures::future::join_all;

use super::rounds;
use super::schemas::SchemaCopier;
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::peers::{partitions_of, reason, shortened};
use crate::features::mirror::plan::{SourceEnds, each_end, place};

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
    /// The source's offsets, and since when they are unchanged, by the monotonic clock.
    quiet: Option<(SourceEnds, Duration)>,
    /// The latest reason to wait.
    obstacle: Option<String>,
}

/// Runs until the future is dropped.
pub(super) async fn run(mirroring: &Mirroring, name: &MirrorName, schemas: &SchemaCopier) {
    let (core, mut watches) = (&mirroring.core, BTreeMap::<Promotion, Watch>::new());
    loop {
        let all = promotions(
            &*when(mirroring, |state| !promotions(state, name).is_empty()).await,
            name,
        );
        watches.retain(|it, _| all.contains_key(it));
        all.keys()
            .for_each(|it| _ = watches.entry(*it).or_default());
        let steps =
            watches
                .iter_mut()
                .zip(all.values())
                .map(|((promotion, watch), topics)| async move {
                    let left_ms = (promotion.since_ms + i64::from(promotion.timeout_ms))
                        .saturating_sub(core.clock.wall_ms());
                    let edits = match u64::try_from(left_ms).map(Duration::from_millis) {
                        Ok(left) => match tokio::time::timeout(
                            left,
                            is_ready(mirroring, name, schemas, *promotion, topics, watch),
                        )
                        .await
                        {
                            Ok(Ok(true)) => topics
                                .iter()
                                .map(|id| MirrorEdit::Promote(*id, Some(*promotion)))
                                .collect(),
                            Ok(Err(error)) => return watch.obstacle = Some(reason(&error)),
                            Ok(Ok(false)) | Err(_) => return,
                        },
                        Err(_) => {
                            let reason = shortened(
                                watch
                                    .obstacle
                                    .as_deref()
                                    .unwrap_or("the source has not responded in time"),
                            );
                            topics
                                .iter()
                                .map(|id| {
                                    MirrorEdit::CancelPromotion(*id, *promotion, reason.clone())
                                })
                                .collect()
                        }
                    };
                    if let Err(error) = mirroring.edit(name, edits).await {
                        tracing::debug!(%name, %error, "failed to end a promotion");
                    }
                });
        join_all(steps).await;
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until the mirrors satisfy `condition`, which is evaluated only when they change.
async fn when(mirroring: &Mirroring, condition: impl Fn(&State) -> bool) -> std::sync::Arc<State> {
    let metadata = &mirroring.core.metadata;
    let mut state = metadata.state();
    while !condition(&state) {
        let known = std::sync::Arc::clone(state.mirrors());
        drop(state);
        state = metadata
            .wait_for(|it| !std::sync::Arc::ptr_eq(it.state.mirrors(), &known))
            .await
            .state;
    }
    state
}

async fn is_ready(
    mirroring: &Mirroring,
    name: &MirrorName,
    schemas: &SchemaCopier,
    promotion: Promotion,
    topics: &BTreeSet<TopicId>,
    watch: &mut Watch,
) -> Result<bool, Error> {
    let idle = Duration::from_millis(promotion.idle_ms.into());
    if quiet_for(mirroring, name, topics, watch).await? < idle {
        watch
            .obstacle
            .get_or_insert_with(|| "the source has not been idle for long enough".to_owned());
        return Ok(false);
    }

    // Schemas also follow after the promotion, so a slow registry does not fail the producers that wait here.
    let spare = Duration::from_millis(promotion.timeout_ms.into()).saturating_sub(idle);
    if tokio::time::timeout(spare / 4, schemas.copy_once(mirroring, name))
        .await
        .is_err()
    {
        tracing::warn!(%name, "promoting topics without the latest schemas of the source");
    }

    watch.obstacle = Some("the group offsets have not been copied in time".to_owned());
    rounds::final_round(mirroring, name, topics).await?;
    Ok(quiet_for(mirroring, name, topics, watch).await? >= idle)
}

/// For how long the source's offsets have not changed. It fails unless the mirror has reached them.
async fn quiet_for(
    mirroring: &Mirroring,
    name: &MirrorName,
    topics: &BTreeSet<TopicId>,
    watch: &mut Watch,
) -> Result<Duration, Error> {
    let (link, state, clock) = (
        mirroring.link(name)?,
        mirroring.core.metadata.state(),
        &mirroring.core.env.clock,
    );
    let (asked_at, layout) = (clock.now(), link.layout(&state, POLL * 5).await?);
    let ends = link.ends(&state, &layout, |id| topics.contains(id)).await;
    let (earlier, since) = watch
        .quiet
        .take()
        .unwrap_or_else(|| (ends.clone(), clock.now()));
    let earlier: BTreeMap<_, _> = each_end(&earlier).collect();
    let active: Vec<_> = each_end(&ends)
        .filter(|(key, end)| earlier.get(key) != Some(end))
        .map(|it| place(&state, it.0))
        .collect();
    let since = if active.is_empty() {
        since
    } else {
        clock.now()
    };
    watch.quiet = Some((ends.clone(), since));
    let refuse = |why| Err(Error::invalid_request(why));
    if !active.is_empty() {
        return refuse(format!(
            "the source still receives records in {}",
            active.join(", ")
        ));
    }
    let local: Vec<_> = topics.iter().filter_map(|id| state.topic(id)).collect();
    if let Some(gone) = local.iter().find(|it| !ends.contains_key(&it.topic_id)) {
        return refuse(format!(
            "the source no longer has the topic '{}'",
            gone.name
        ));
    }
    let progress = mirroring.progress(&state, &local).await;
    for (key, end) in each_end(&ends) {
        let why = match (progress.get(&key), end) {
            (_, None) => "it has no reachable leader at the source".to_owned(),
            (None, _) => "it has no leader in this cluster".to_owned(),
            (Some(it), _) if it.fault.is_some() => it.fault.clone().unwrap_or_default(),
            (Some(it), _) if it.needs_verification => {
                "it may differ from the source, so floe mirror verify must succeed first".to_owned()
            }
            (Some(it), Some(end)) if it.end == end && it.has_caught_up => continue,
            (Some(it), Some(end)) => match it.open_transaction {
                Some(offset) => format!("the transaction at offset {offset} is open at the source"),
                None => format!("it is at offset {} of {end}", it.end),
            },
        };
        return refuse(format!("{}: {why}", place(&state, key)));
    }
    Ok(asked_at.saturating_sub(since))
}

/// Stores the offsets at which promoted topics have become writable. Runs until the future is dropped.
pub(super) async fn record_cutovers(mirroring: &Mirroring, name: &MirrorName) {
    loop {
        let is_open = |record: &floe_metadata::MirroredTopic| {
            record.is_promoted() && record.cutover().is_none()
        };
        let state = when(mirroring, |state| {
            state.mirrored_topics(name).any(|it| is_open(it.1))
        })
        .await;
        let (topics, records): (Vec<_>, Vec<_>) = state
            .mirrored_topics(name)
            .filter(|it| is_open(it.1))
            .unzip();
        let (progress, mut edits) = (mirroring.progress(&state, &topics).await, Vec::new());
        for (topic, record) in topics.into_iter().zip(records) {
            let ends = partitions_of(topic).map(|(key, _)| {
                progress
                    .get(&key)
                    .filter(|it| it.has_ended)
                    .map(|it| it.end)
            });
            edits
                .extend(ends.collect::<Option<_>>().map(|ends| {
                    MirrorEdit::RecordCutover(topic.topic_id, record.generation, ends)
                }));
        }
        for part in edits.chunks(TOPICS_PER_COMMAND) {
            if let Err(error) = mirroring.edit(name, part.to_vec()).await {
                tracing::debug!(%name, %error, "failed to record a cutover");
            }
        }
        tokio::time::sleep(CUTOVER_POLL).await;
    }
}
