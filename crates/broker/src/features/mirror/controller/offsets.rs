//! Copies the committed offsets of consumer groups, in rounds.
//!
//! Invariant: offsets are stored only after the mirror has the records that the source had once they were read. After a
//! failover, an application may therefore repeat input, but never skips input whose output was lost. Partitions that are
//! stopped or in their initial copy are not waited for, and their offsets are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_kafka_client::{Error as SourceError, Layout, SourceGroup, SourceOffset};
use floe_metadata::{State, TopicPhase};
use floe_model::{GroupName, MirrorName, Offset, PartitionIndex, TopicId, TopicName, matches_any};
use floe_rpc::{MirrorOutcome, PartitionKey};
use futures::stream::{self, StreamExt as _};

use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::Link;
use crate::features::mirror::peers::{Offsets, reason, shortened};
use crate::features::mirror::plan::{each_end, place};

const CONCURRENT_GROUPS: usize = 4;
const POLL_MIN: Duration = Duration::from_millis(20);

/// The offsets that a group was last sent.
type Sent = BTreeMap<GroupName, Offsets>;

/// Runs until the future is dropped.
pub(super) async fn run(mirroring: &Mirroring, name: &MirrorName) {
    let (core, mut sent) = (&mirroring.core, Sent::new());
    let mut refreshed_at = core.env.clock.now();
    // The age of the offsets must grow even if no round ever succeeds.
    mirroring.note(name, |it| {
        it.offsets_tried_since_ms = Some(core.clock.wall_ms())
    });
    loop {
        // Sending unchanged offsets again keeps them from expiring.
        if core.env.clock.now()
            >= refreshed_at + (core.config.offsets_retention / 4).min(Duration::from_secs(3600))
        {
            (sent, refreshed_at) = (Sent::new(), core.env.clock.now());
        }
        let (pause, read_at_ms) = (
            tokio::time::sleep(core.config.mirror.interval),
            core.clock.wall_ms(),
        );
        let outcome = round(mirroring, name, None, &mut sent).await;
        mirroring.note(name, |notes| {
            notes.offsets_read_at_ms = outcome
                .is_ok()
                .then_some(read_at_ms)
                .or(notes.offsets_read_at_ms);
            notes.offsets_problem = outcome
                .err()
                .map(|it| shortened(&format!("group offsets are not copied: {}", reason(&it))));
        });
        pause.await;
    }
}

/// The local partition of an offset, if the mirror copies its offsets.
fn local_key(
    state: &State,
    link: &Link,
    layout: &Layout,
    offset: &SourceOffset,
) -> Option<PartitionKey> {
    let topic = state.topic_named(&TopicName::new(offset.topic.clone()).ok()?)?;
    let (record, found) = (
        state.mirrors().topic(&topic.topic_id)?,
        layout.topics.get(&topic.name)?,
    );
    let is_copied = record.mirror.as_ref() == Some(&link.name)
        && record.source_id.is_none_or(|id| found.id == Some(id))
        && !matches!(
            record.phase,
            TopicPhase::Promoted {
                is_forced: true,
                ..
            }
        );
    is_copied.then_some(PartitionKey {
        topic_id: topic.topic_id,
        partition: PartitionIndex(offset.index.try_into().ok()?),
    })
}

/// Copies the offsets once. The final round of a promotion copies only those of `promoted`, which must be stable.
/// It waits for no other topic, because the applications are moving while the source still has their output.
pub(super) async fn round(
    mirroring: &Mirroring,
    name: &MirrorName,
    promoted: Option<&BTreeSet<TopicId>>,
    sent: &mut Sent,
) -> Result<(), Error> {
    let (link, state, read_at_ms) = (
        &*mirroring.link(name)?,
        mirroring.core.metadata.state(),
        mirroring.core.clock.wall_ms(),
    );
    let layout = link.layout(&state, Duration::ZERO).await?;
    let (mut wanted, denial) = read_offsets(link, &state, &layout, promoted).await?;
    // A group that may not be read must not hold up the others.
    let outcome = denial.map_or(Ok(()), |it| Err(it.into()));
    sent.retain(|group, _| wanted.contains_key(group));
    wanted.retain(|group, offsets| sent.get(group) != Some(offsets));
    if wanted.is_empty() {
        return outcome;
    }
    let limits = &await_records(mirroring, link, &state, &layout, promoted).await?;
    // A failover ends the wait without the records.
    if failed_over(&mirroring.core.metadata.state(), name) != failed_over(&state, name) {
        return outcome;
    }
    let store = |(group, offsets): (GroupName, Offsets)| async move {
        let limited: Offsets = offsets
            .iter()
            .filter_map(|(key, offset, metadata)| {
                Some((*key, *limits.get(key)?.min(offset), metadata.clone()))
            })
            .collect();
        let is_done = mirroring
            .store_offsets(&group, read_at_ms, &limited)
            .await?
            .is_some()
            && limited.len() == offsets.len();
        Ok::<_, Error>(is_done.then_some((group, offsets)))
    };
    let stored: Vec<_> = stream::iter(wanted)
        .map(store)
        .buffered(CONCURRENT_GROUPS)
        .collect()
        .await;
    sent.extend(stored.iter().flatten().flatten().cloned());
    stored
        .into_iter()
        .try_for_each(|it| it.map(drop))
        .and(outcome)
}

/// The source's offsets of the selected groups, in the partitions that the mirror follows, and why one may not be read.
async fn read_offsets(
    link: &Link,
    state: &State,
    layout: &Layout,
    promoted: Option<&BTreeSet<TopicId>>,
) -> Result<(Sent, Option<SourceError>), Error> {
    let patterns = state.mirrors().get(&link.name).map(|it| &it.groups);
    let selected = |it: SourceGroup| {
        let is_selected = it.other_type.is_none() && matches_any(patterns?, &it.name);
        Some((
            GroupName::new(it.name.clone())
                .ok()
                .filter(|_| is_selected)?,
            it,
        ))
    };
    let groups: Vec<_> = link
        .source
        .groups(layout)
        .await?
        .into_iter()
        .filter_map(selected)
        .collect();
    let read = |(name, group): (GroupName, SourceGroup)| async move {
        (name, link.source.offsets(&group, promoted.is_some()).await)
    };
    let (mut found, mut wanted) = (
        stream::iter(groups).map(read).buffered(CONCURRENT_GROUPS),
        Sent::new(),
    );
    let mut denial = None;
    while let Some((group, all)) = found.next().await {
        if let Err(error @ SourceError::Denied(_)) = all {
            denial = Some(error);
            continue;
        }
        for offset in all? {
            let Some(key) = local_key(state, link, layout, &offset)
                .filter(|it| promoted.is_none_or(|ids| ids.contains(&it.topic_id)))
            else {
                continue;
            };
            let unstable = || {
                Error::invalid_request(format!(
                    "the group {:?} has an open transaction at the source",
                    group.as_str()
                ))
            };
            let (offset, metadata) = offset.committed.ok_or_else(unstable)?;
            wanted
                .entry(group.clone())
                .or_default()
                .push((key, offset, metadata));
        }
    }
    wanted.values_mut().for_each(|it| it.sort());
    Ok((wanted, denial))
}

fn failed_over(state: &State, name: &MirrorName) -> Vec<TopicId> {
    let topics = state.mirrored_topics(name);
    let forced = topics.filter(|it| {
        matches!(
            it.1.phase,
            TopicPhase::Promoted {
                is_forced: true,
                ..
            }
        )
    });
    forced.map(|it| it.0.topic_id).collect()
}

/// Waits until the mirror has what the source has now. Returns the highest offset that may be copied for each partition.
async fn await_records(
    mirroring: &Mirroring,
    link: &Link,
    state: &State,
    layout: &Layout,
    promoted: Option<&BTreeSet<TopicId>>,
) -> Result<BTreeMap<PartitionKey, Offset>, Error> {
    let is_awaited = |id: &TopicId| promoted.is_none_or(|ids| ids.contains(id));
    let (ends, mut pause) = (link.ends(state, layout, is_awaited).await, POLL_MIN);
    loop {
        let state = mirroring.core.metadata.state();
        let (progress, mut limits, mut awaited) = (
            mirroring.progress_of(&state, &link.name).await,
            BTreeMap::new(),
            None,
        );
        for (key, end) in each_end(&ends).filter(|it| state.partition(&it.0).is_some()) {
            match (progress.get(&key), end) {
                (Some(it), _) if it.has_ended => drop(limits.insert(key, it.end)),
                (Some(it), _) if it.is_stopped => {}
                (Some(it), Some(end)) if it.end >= end => drop(limits.insert(key, end)),
                (Some(it), _) if !it.has_caught_up => {}
                (_, None) => {
                    return Err(Error::invalid_request(format!(
                        "{} has no reachable leader at the source",
                        place(&state, key)
                    )));
                }
                (_, Some(_)) => awaited = Some(key),
            }
        }
        let Some(key) = awaited else {
            return Ok(limits);
        };
        let longest = mirroring.core.config.mirror.interval / 5;
        if pause >= longest {
            mirroring.note(&link.name, |it| {
                it.offsets_problem = Some(format!(
                    "group offsets wait for the records of {}",
                    place(&state, key)
                ))
            });
        }
        tokio::time::sleep(pause).await;
        pause = longest.min(pause * 2);
    }
}

impl Mirroring {
    /// Copies the final offsets of one group, if it has no members at the source and the mirror has reached them.
    pub(in crate::features::mirror) async fn copy_group(
        &self,
        state: &State,
        name: &MirrorName,
        group: &GroupName,
    ) -> Result<MirrorOutcome, Error> {
        let (link, read_at_ms, not_yet) = (self.link(name)?, self.core.clock.wall_ms(), |why| {
            Ok(MirrorOutcome::NotYet(why))
        });
        let layout = link.layout(state, Duration::ZERO).await?;
        let found = link
            .source
            .groups(&layout)
            .await?
            .into_iter()
            .find(|it| it.name == group.as_str() && it.other_type.is_none());
        let found = found.ok_or_else(|| {
            Error::invalid_request(
                "the source has no such consumer group that its user may describe",
            )
        })?;
        if link.source.has_members(&found).await? {
            return not_yet("it has members at the source".to_owned());
        }
        let (all, mut offsets) = (link.source.offsets(&found, true).await?, Offsets::new());
        let progress = self.progress_of(state, name).await;
        for offset in all {
            let Some(key) = local_key(state, &link, &layout, &offset) else {
                continue;
            };
            match (offset.committed, progress.get(&key)) {
                (None, _) => return not_yet("it has an open transaction at the source".to_owned()),
                (Some((offset, metadata)), Some(it)) if it.end >= offset => {
                    offsets.push((key, offset, metadata))
                }
                (Some((offset, _)), Some(it)) if it.has_ended || it.is_stopped => {
                    return Err(Error::invalid_request(format!(
                        "the mirror of {} has ended before the group's offset {offset}",
                        place(state, key)
                    )));
                }
                (Some((offset, _)), _) => {
                    return not_yet(format!(
                        "{} has not reached its offset {offset}",
                        place(state, key)
                    ));
                }
            }
        }
        match self.store_offsets(group, read_at_ms, &offsets).await? {
            _ if offsets.is_empty() => Err(Error::invalid_request(
                "the group has no offsets in the topics that the mirror follows",
            )),
            Some(true) => Ok(MirrorOutcome::Copied(
                u32::try_from(offsets.len()).unwrap_or(u32::MAX),
            )),
            Some(false) => Err(Error::invalid_request(
                "the group has committed other offsets in this cluster, or a queue has its name; stop and delete it here first",
            )),
            None => Err(Error::invalid_request(
                "the group has members in this cluster; stop them first",
            )),
        }
    }
}
