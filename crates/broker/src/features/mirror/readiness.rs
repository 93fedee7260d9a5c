//! Refuses a promotion that cannot succeed.
//!
//! Producers move once a promotion has begun, and their records fail if it is given up. Every obstacle that moving them
//! would not remove must therefore be found before.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_metadata::{State, Topic, TopicPhase};
use floe_model::{Level, MirrorName, Offset, TopicName, timeouts};
use floe_rpc::{MirrorProgress, SourceProblem};

use super::Mirroring;
use super::check::groups;
use super::controller::queues;
use super::peers::reason;
use super::plan::{SourceEnds, each_end, listed, partition_name, problem};
use crate::error::Error;

/// How long the mirror may take to reach the offsets that the source had at the request.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);
const _: () = assert!(CATCH_UP_TIME.as_millis() < timeouts::CLIENT_MIRROR_ATTEMPT.as_millis());
/// How long the controller may take to copy missing schemas, as it must just after `floe mirror add`.
const SCHEMAS_TIME: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);
/// Kafka's default `transaction.timeout.ms`. An older transaction may never end.
const TRANSACTION_AGE_MS: u32 = 60_000;

#[derive(Debug, PartialEq, Eq)]
enum Obstacle {
    /// Somebody has to act.
    Lasting(String),
    /// It may pass by itself.
    Passing(String),
}

fn refusal(obstacles: &[String]) -> Error {
    Error::invalid_request(format!(
        "no promotion has begun, so do not move the producers: {}",
        listed(obstacles)
    ))
}

impl Mirroring {
    pub(super) async fn check_readiness(
        &self,
        state: &State,
        name: &MirrorName,
        topics: &[&Topic],
        timeout_ms: u32,
    ) -> Result<(), Error> {
        // A repeated request finds its topics in a later phase.
        let mut topics = topics.to_vec();
        topics.retain(|topic| {
            let record = state.mirrors().topic(&topic.topic_id);
            record.is_some_and(|record| matches!(record.phase, TopicPhase::Mirroring { .. }))
        });
        if topics.is_empty() {
            return Ok(());
        }

        let link = self.link(name)?;
        let layout = link.layout(state, Duration::ZERO).await?;
        let mirror = state.mirrors().get(name);
        let patterns = Vec::from_iter(
            mirror
                .iter()
                .flat_map(|mirror| mirror.groups.iter().cloned()),
        );
        if let Some(denial) = groups::read(&link, &layout, &patterns).await?.denial {
            return Err(refusal(&[denial]));
        }

        let ids: BTreeSet<_> = topics.iter().map(|topic| topic.topic_id).collect();
        if let Some(obstacle) = Box::pin(queues::promotion_obstacle(self, name, &ids)).await? {
            return Err(refusal(&[obstacle]));
        }

        if let Some(obstacle) = Box::pin(self.await_schemas(state, name, &topics)).await? {
            return Err(refusal(&[obstacle]));
        }

        let ends = link.ends(state, &layout, |id| ids.contains(id)).await;
        let mut gone = Vec::new();
        for topic in &topics {
            let name = &topic.name;
            if let Some(cause) = layout.unusable.get(name.as_str()) {
                gone.push(format!("the topic '{name}' cannot be read ({cause})"));
            } else if !ends.contains_key(&topic.topic_id) {
                gone.push(format!(
                    "the source no longer has the topic '{name}' (fail it over or delete it)"
                ));
            }
        }
        if !gone.is_empty() {
            return Err(refusal(&gone));
        }

        self.await_ends(&ends, timeout_ms).await
    }

    /// For a check: the obstacles of those `selected` topics that are mirrored already, unless they pass by themselves.
    pub(super) async fn examine_copies(
        &self,
        state: &State,
        name: &MirrorName,
        selected: &[TopicName],
    ) -> Vec<SourceProblem> {
        let selected = BTreeSet::from_iter(selected);
        let mut topics = Vec::new();
        for (topic, record) in state.mirrored_topics(name) {
            if !record.is_promoted() && selected.contains(&topic.name) {
                topics.push(topic);
            }
        }
        if topics.is_empty() {
            return Vec::new();
        }

        let mut problems = Vec::new();
        for (key, progress) in self.progress(state, &topics).await {
            // A lag passes, so the copy's own end stands in for the source's.
            if let Some(Obstacle::Lasting(why)) =
                obstacle(Some(&progress), Some(progress.end), false)
            {
                let text = format!("{} {why}", partition_name(state, key));
                problems.push(problem("topic", true, text));
            }
        }

        match Box::pin(self.await_schemas(state, name, &topics)).await {
            Ok(None) => {}
            Ok(Some(why)) => problems.push(problem("schema", true, why)),
            Err(error) => {
                let text = format!("the copied schemas are not compared: {}", reason(&error));
                problems.push(problem("unchecked", false, text));
            }
        }
        problems
    }

    /// Returns the obstacle if the source's file names a registry, and a schema that the topics may need is not copied.
    async fn await_schemas(
        &self,
        state: &State,
        name: &MirrorName,
        topics: &[&Topic],
    ) -> Result<Option<String>, Error> {
        if state.level() < Level::MIRRORED_SCHEMAS
            || matches!(self.source_registry(name).await, Ok(None))
        {
            return Ok(None);
        }

        let clock = &self.core.env.clock;
        let deadline = clock.now() + SCHEMAS_TIME;
        while let Some(missing) = self.missing_schema(name, topics).await? {
            if clock.now() >= deadline {
                // The advice comes first, because the protocol truncates long reasons.
                return Ok(Some(format!(
                    "schemas are missing (see floe mirror status, or remove the registry from the source's file): {missing}"
                )));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(None)
    }

    /// Waits until no partition has an obstacle, and fails at once for one that needs an operator.
    async fn await_ends(&self, ends: &SourceEnds, timeout_ms: u32) -> Result<(), Error> {
        let clock = &self.core.env.clock;
        let deadline = clock.now() + CATCH_UP_TIME.min(Duration::from_millis(timeout_ms.into()));
        let hung_before_ms =
            self.core.clock.wall_ms() - i64::from(timeout_ms.max(TRANSACTION_AGE_MS));

        loop {
            let state = self.core.metadata.state();
            let topics = Vec::from_iter(ends.keys().filter_map(|id| state.topic(id)));
            let progress = self.progress(&state, &topics).await;

            let mut lasting = Vec::new();
            let mut passing = Vec::new();
            for (key, end) in each_end(ends) {
                let found = progress.get(&key);
                let since_ms = state
                    .mirrors()
                    .topic(&key.topic_id)
                    .map(|record| record.since_ms);
                let complete_at_ms = found
                    .and_then(|progress| progress.complete_at_ms)
                    .or(since_ms);
                let is_long_behind = complete_at_ms < Some(hung_before_ms);
                let at = |why: &str| format!("{} {why}", partition_name(&state, key));

                match obstacle(found, end, is_long_behind) {
                    Some(Obstacle::Lasting(why)) => lasting.push(at(&why)),
                    Some(Obstacle::Passing(why)) => passing.push(at(&why)),
                    None => {}
                }
            }

            if !lasting.is_empty() {
                return Err(refusal(&lasting));
            }
            if passing.is_empty() {
                return Ok(());
            }
            if clock.now() >= deadline {
                return Err(refusal(&passing));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn obstacle(
    progress: Option<&MirrorProgress>,
    source_end: Option<Offset>,
    is_long_behind: bool,
) -> Option<Obstacle> {
    let lasting = |why: &str| Some(Obstacle::Lasting(why.to_owned()));
    let passing = |why: &str| Some(Obstacle::Passing(why.to_owned()));

    let Some(source_end) = source_end else {
        return lasting("has no reachable leader at the source");
    };
    let Some(progress) = progress else {
        return passing("has no leader in this cluster");
    };

    if progress.has_ended {
        return lasting("has lost its promotion in a recovery (fail it over)");
    }
    match &progress.fault {
        Some(fault) if progress.is_stopped => return lasting(&format!("has stopped ({fault})")),
        Some(fault) => return passing(&format!("is not being copied ({fault})")),
        None => {}
    }
    if progress.needs_verification {
        return lasting("may differ from the source (floe mirror verify must succeed first)");
    }

    match progress.open_transaction {
        _ if progress.has_caught_up && progress.end >= source_end => None,
        Some(offset) if is_long_behind => passing(&format!(
            "has waited too long for the source's open transaction at offset {offset}"
        )),
        // Its producer ends it before it moves.
        Some(_) => None,
        None => passing(&format!(
            "is only at offset {} of {source_end}",
            progress.end
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_current_copy_or_a_young_transaction_lets_a_promotion_begin() {
        let verdict = |change: fn(&mut MirrorProgress), source_end, is_long_behind| {
            let mut progress = MirrorProgress {
                end: Offset(5),
                has_caught_up: true,
                ..MirrorProgress::default()
            };
            change(&mut progress);

            match obstacle(Some(&progress), Some(Offset(source_end)), is_long_behind) {
                Some(Obstacle::Lasting(_)) => "refuse",
                Some(Obstacle::Passing(_)) => "wait",
                None => "begin",
            }
        };

        assert_eq!(verdict(|_| {}, 5, false), "begin");
        assert_eq!(verdict(|_| {}, 9, false), "wait");
        assert_eq!(verdict(|it| it.has_caught_up = false, 5, false), "wait");
        assert_eq!(
            verdict(|it| it.fault = Some(String::new()), 5, false),
            "wait"
        );
        assert_eq!(
            verdict(|it| it.needs_verification = true, 5, false),
            "refuse"
        );
        assert_eq!(verdict(|it| it.has_ended = true, 5, false), "refuse");
        assert_eq!(
            verdict(|it| it.open_transaction = Some(it.end), 9, false),
            "begin"
        );
        assert_eq!(
            verdict(|it| it.open_transaction = Some(it.end), 9, true),
            "wait"
        );
    }
}
