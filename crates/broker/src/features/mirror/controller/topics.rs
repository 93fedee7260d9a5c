//! Follows the source's topics: new ones, added partitions and settings. It also notes the source's offsets and ACLs.

use std::collections::BTreeMap;

use floe_metadata::{MirrorEdit, State, Topic};
use floe_model::{MirrorName, TopicName, matches_any};

use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::addition::{Namesake, namesake};
use crate::features::mirror::check::missing_acls;
use crate::features::mirror::peers::{reason, shortened};
use crate::features::mirror::plan::Candidate;

const PROBLEMS_MAX: usize = 20;
/// Settings and ACLs are read in every third pass.
const FULL_PASS_EVERY: u32 = 3;

/// Runs until the future is dropped.
pub(super) async fn follow(mirroring: &Mirroring, name: &MirrorName) {
    let mut of_full_pass = Vec::new();
    for pass in (0..FULL_PASS_EVERY).cycle() {
        let mut problems = follow_once(mirroring, name, pass == 0)
            .await
            .unwrap_or_else(|error| vec![reason(&error)]);
        problems.truncate(PROBLEMS_MAX);
        if pass == 0 {
            of_full_pass.clone_from(&problems);
        }
        problems.extend(of_full_pass.iter().cloned());
        problems.sort();
        problems.dedup();
        mirroring.note(name, |it| {
            it.problems = problems.iter().map(|it| shortened(it)).collect()
        });
        tokio::time::sleep(2 * mirroring.core.config.mirror.interval).await;
    }
}

/// Returns what could not be followed.
pub(in crate::features::mirror) async fn follow_once(
    mirroring: &Mirroring,
    name: &MirrorName,
    is_full: bool,
) -> Result<Vec<String>, Error> {
    let (link, state) = (mirroring.link(name)?, mirroring.core.metadata.state());
    let (layout, mirrors) = (
        link.layout(&state, std::time::Duration::ZERO).await?,
        state.mirrors(),
    );
    let ends = link.ends(&state, &layout, |_| true).await;
    mirroring.note(name, |notes| {
        notes
            .source_ends
            .retain(|id, _| mirrors.topic(id).is_some());
        for (id, mut ends) in ends {
            let known = notes.source_ends.remove(&id).unwrap_or_default();
            ends.iter_mut()
                .zip(known)
                .for_each(|(end, known)| *end = end.or(known));
            notes.source_ends.insert(id, ends);
        }
    });
    let is_wanted = |topic: &TopicName| {
        let local = state.topic_named(topic).and_then(|it| {
            Some((
                it,
                mirrors
                    .topic(&it.topic_id)
                    .filter(|it| it.mirror.as_ref() == Some(name))?,
            ))
        });
        match (local, layout.topics.get(topic)) {
            (Some((local, record)), Some(found)) => {
                !record.is_promoted()
                    && record.source_id.is_none_or(|id| found.id == Some(id))
                    && (is_full || found.leaders.len() > local.partitions.len())
            }
            _ => {
                !mirrors.was_deleted(name, topic)
                    && mirrors
                        .get(name)
                        .is_some_and(|it| matches_any(&it.topics, topic.as_str()))
            }
        }
    };
    let mut problems = Vec::new();
    for candidate in link.candidates(&layout, is_wanted).await? {
        if let Err(error) = follow_topic(mirroring, name, &candidate).await {
            problems.push(format!("{}: {}", candidate.name, reason(&error)));
        }
    }
    if is_full {
        let missing = link
            .source
            .acls(&layout)
            .await
            .ok()
            .map(|it| missing_acls(&state, &it).len());
        mirroring.note(name, |it| {
            it.missing_acls = missing.and_then(|it| it.try_into().ok())
        });
    }
    Ok(problems)
}

async fn follow_topic(
    mirroring: &Mirroring,
    name: &MirrorName,
    candidate: &Candidate,
) -> Result<(), Error> {
    if let Some(blocker) = candidate.blocker() {
        return Err(Error::invalid_request(blocker.text.clone()));
    }
    let state = mirroring.core.metadata.state();
    let edits = match namesake(&state, name, candidate) {
        Namesake::None if state.mirrors().was_deleted(name, &candidate.name) => Vec::new(),
        Namesake::None => vec![mirroring.creation(candidate).await?],
        Namesake::Mirrored(id) => state
            .topic(&id)
            .map(|it| changes(&state, it, candidate))
            .unwrap_or_default(),
        Namesake::Origin(_) | Namesake::Unrelated(_) => {
            return Err(Error::invalid_request(
                "this cluster has another topic of that name",
            ));
        }
    };
    // Each change succeeds or fails on its own, and a refusal that is repeated must not fill the log.
    let mut outcome = Ok(());
    for edit in edits {
        let tried = floe_metadata::apply(
            &mut State::clone(&state),
            mirroring.command(name, vec![edit.clone()]),
        );
        outcome = outcome.and(match tried {
            Ok(_) => mirroring.edit(name, vec![edit]).await,
            Err(refusal) => Err(refusal.into()),
        });
    }
    outcome
}

fn changes(state: &State, topic: &Topic, candidate: &Candidate) -> Vec<MirrorEdit> {
    if state
        .mirrors()
        .topic(&topic.topic_id)
        .is_none_or(|it| it.source_id.is_some() && it.source_id != candidate.source_id)
    {
        return Vec::new();
    }
    let configs: BTreeMap<_, _> = candidate
        .configs
        .iter()
        .map(|(key, value)| (key.clone(), Some(value.clone())))
        .collect();
    let is_same = topic
        .config
        .altered(configs.clone(), 1, state.level())
        .is_ok_and(|it| it == topic.config)
        || candidate
            .configs
            .iter()
            .all(|(key, value)| topic.config.overrides().get(key) == Some(value));
    let follow = |configs, partitions| MirrorEdit::Follow {
        topic_id: topic.topic_id,
        configs,
        partitions,
    };
    let settings = (!is_same).then(|| follow(configs, None));
    let growth = (candidate.partitions as usize > topic.partitions.len())
        .then(|| follow(BTreeMap::new(), Some(candidate.partitions)));
    settings.into_iter().chain(growth).collect()
}
