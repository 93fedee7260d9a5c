//! Finds out what mirroring a source would break, and what it would need. It changes nothing on either side.
//!
//! Invariant: whatever was only sampled or could not be read is reported, as a problem of the kind `unchecked`.

mod capacity;
pub(super) mod groups;
mod sample;

use std::time::Duration;

use floe_kafka_client::{Bound, Endpoint, Layout, PartitionError, SourcePartition};
use floe_metadata::State;
use floe_model::{Level, MirrorName, Offset, excluded_by, selects_topic};
use floe_rpc::{SourceProblem, SourceReport};

use self::sample::Sample;
use super::Mirroring;
use super::addition::{LocalTopic, local_topic};
use super::failback::failback_topics;
use super::link::Link;
use super::peers::shortened;
use super::plan::{Candidate, listed, omissions, problem};
use super::standby::SelectedTopics;
use crate::error::Error;

/// What a check or an addition selects.
#[derive(Clone, Copy)]
pub(super) struct Patterns<'a> {
    pub(super) topics: &'a [String],
    pub(super) groups: &'a [String],
}

/// What the checks that an addition shares have found.
pub(super) struct Examination {
    pub(super) report: SourceReport,
    pub(super) candidates: Vec<Candidate>,
    groups: Vec<String>,
    ends: Vec<(SourcePartition, Offset)>,
}

/// Names the topics with two replicas, which fail over in Kafka but not in Floe (ADR 116).
fn examine_replication(layout: &Layout, candidates: &[Candidate]) -> Option<SourceProblem> {
    let mut names = Vec::from_iter(candidates.iter().map(|candidate| &candidate.name));
    names.retain(|name| {
        layout
            .topics
            .get(*name)
            .is_some_and(|it| it.replicas_min == 2)
    });

    let text = format!(
        "two replicas tolerate no failure in Floe, and these topics have two at the source: {}; their copies get the default replication factor, and topics.raise_two_replicas gives that to the topics that applications create",
        listed(&names)
    );
    (!names.is_empty()).then(|| problem("topic", false, text))
}

impl Mirroring {
    pub(crate) async fn check(
        &self,
        name: MirrorName,
        topics: Vec<String>,
        groups: Vec<String>,
    ) -> Result<SourceReport, Error> {
        let link = self.link(&name)?;
        let state = self.core.confirmed_metadata().await?;
        let layout = link.layout(&state, Duration::ZERO).await?;
        let endpoint = link.source.endpoint().await?;

        let patterns = Patterns {
            topics: &topics,
            groups: &groups,
        };
        let found = Box::pin(self.examine(&link, &state, &layout, patterns)).await?;
        let candidates = found.candidates;
        let mut report = found.report;

        report
            .problems
            .extend(self.examine_setup(&state, &layout, &endpoint));
        report
            .problems
            .extend(examine_names(&state, &name, &candidates));
        report
            .problems
            .extend(examine_replication(&layout, &candidates));
        let obstacles = Box::pin(self.examine_copies(&state, &name, &report.topics)).await;
        report.problems.extend(obstacles);
        Box::pin(self.examine_acls(&link, &state, &layout, &found.groups, &mut report)).await;
        if candidates.is_empty() {
            return Ok(report);
        }

        let sample = Box::pin(Sample::read(self, &link, &layout, &candidates, found.ends)).await;
        sample.add_to(&mut report);
        capacity::measure_topics(&link, &layout, &candidates, &sample, &mut report).await;
        capacity::compare_with_disks(&self.core, &state, &mut report);
        capacity::apply_quota(&link, &layout, &endpoint, &mut report).await;
        Ok(report)
    }

    /// The checks that an addition shares: the patterns, the settings, the groups, and access to every leader.
    pub(super) async fn examine(
        &self,
        link: &Link,
        state: &State,
        layout: &Layout,
        patterns: Patterns<'_>,
    ) -> Result<Examination, Error> {
        let candidates = link
            .candidates(state, layout, |topic| {
                selects_topic(patterns.topics, topic.as_str())
            })
            .await?;
        let mut groups = groups::read(link, layout, patterns.groups).await?;
        let mut report = SourceReport {
            brokers: u32::try_from(layout.brokers.len()).unwrap_or(u32::MAX),
            protection: link.source.endpoint().await?.protection(),
            topics: candidates
                .iter()
                .map(|candidate| candidate.name.clone())
                .collect(),
            groups: u32::try_from(groups.names.len()).unwrap_or(u32::MAX),
            problems: examine_patterns(state, layout, patterns),
            ..SourceReport::default()
        };

        for candidate in &candidates {
            report.problems.extend(candidate.blocker.clone());
            report.problems.extend(candidate.settings.problems.clone());
        }
        if candidates
            .iter()
            .any(|candidate| candidate.source_id.is_none())
        {
            let text =
                "the source has no topic ids, so a topic that is created again may go unnoticed";
            report.problems.push(problem("source", false, text));
        }

        let read = self.try_reading(link, layout, &mut report).await;
        let ends = read.unwrap_or_else(|error| {
            report
                .problems
                .push(problem("source", true, error.to_string()));
            Vec::new()
        });

        let resumed = failback_topics(state, &link.name, &candidates);
        let former = self.examine_former_positions(state, &resumed, &groups);
        report.problems.extend(Box::pin(former).await);

        groups.compare(&ends);
        report.problems.extend(groups.problems);
        report
            .problems
            .extend(groups.denial.map(|denial| problem("source", true, denial)));

        let selected = SelectedTopics {
            names: &report.topics,
            resumed: &resumed,
        };
        let of_standby = self.examine_standby(link, state, layout, selected, patterns.groups);
        report.problems.extend(Box::pin(of_standby).await);

        Ok(Examination {
            report,
            candidates,
            groups: groups.names,
            ends,
        })
    }

    /// Fetches at the end of every partition, which needs the same hosts and permissions as copying. Returns the ends.
    async fn try_reading(
        &self,
        link: &Link,
        layout: &Layout,
        report: &mut SourceReport,
    ) -> Result<Vec<(SourcePartition, Offset)>, floe_kafka_client::Error> {
        let mut leaderless = Vec::new();
        for name in &report.topics {
            let Some(topic) = layout.topics.get(name) else {
                continue;
            };
            for (index, leader) in topic.leaders.iter().enumerate() {
                if leader.is_none() {
                    leaderless.push(format!("{name}/{index}"));
                }
            }
        }

        let mut ends = Vec::new();
        for (partition, end) in link.bounds(layout, &report.topics, Bound::End).await {
            match end {
                Ok(end) => ends.push((partition, end)),
                Err(PartitionError::Failed(error)) => return Err(error),
                Err(_) => leaderless.push(format!("{}/{}", partition.topic, partition.index)),
            }
        }
        if !leaderless.is_empty() {
            let text = format!("the source has no leader for {}", listed(leaderless));
            report.problems.push(problem("unchecked", false, text));
        }

        // The ends are in the order of their brokers.
        for part in ends.chunk_by(|(one, _), (other, _)| one.leader.addr == other.leader.addr) {
            let (first, _) = &part[0];
            for outcome in link.fetch(self, &first.leader.addr, part).await? {
                if let Err(PartitionError::Failed(error)) = outcome {
                    return Err(error);
                }
            }
        }
        Ok(ends)
    }

    fn examine_setup(
        &self,
        state: &State,
        layout: &Layout,
        endpoint: &Endpoint,
    ) -> Vec<SourceProblem> {
        let mut problems = Vec::new();

        if state.level() < Level::MIRRORS {
            let text = "mirrors require feature level 15, which this cluster has not reached:  floe cluster upgrade";
            problems.push(problem("source", true, text));
        }
        if endpoint.bootstrap.len() == 1 && layout.brokers.len() > 1 {
            let text = "the source's file has one bootstrap address, so a node that starts while it is down cannot copy";
            problems.push(problem("source", false, text));
        }
        if self.core.config.creates_topics_for_kafka() {
            let text = "a client could create a topic here before the mirror does; set topics.auto_create = false";
            problems.push(problem("topic", false, text));
        }
        problems
    }
}

fn examine_patterns(state: &State, layout: &Layout, patterns: Patterns<'_>) -> Vec<SourceProblem> {
    let mut problems = omissions(layout, patterns.topics);

    // An older controller would ignore the exclusion.
    let mut all = patterns.topics.iter().chain(patterns.groups);
    if state.level() < Level::MIRROR_PATTERNS && all.any(|pattern| excluded_by(pattern).is_some()) {
        let text = "a pattern with ! requires feature level 17";
        problems.push(problem("source", true, text));
    }

    for pattern in patterns.topics {
        let mut names = layout.topics.keys();
        if excluded_by(pattern).is_some()
            || names.any(|topic| selects_topic([pattern], topic.as_str()))
        {
            continue;
        }

        let name = shortened(pattern);
        let is_internal = layout
            .internal
            .iter()
            .any(|topic| topic.as_str() == pattern);
        let text = if is_internal {
            format!("the topic {name:?} is internal to the source's brokers, and cannot be copied")
        } else {
            format!("the source has no topic {name:?} that its user may describe")
        };
        problems.push(problem("topic", !pattern.contains('*'), text));
    }
    problems
}

fn examine_names(
    state: &State,
    mirror: &MirrorName,
    candidates: &[Candidate],
) -> Vec<SourceProblem> {
    let mut problems = Vec::new();
    let mut of_streams = Vec::new();

    for candidate in candidates {
        let name = candidate.name.as_str();
        if matches!(
            local_topic(state, mirror, candidate),
            LocalTopic::Unrelated(_)
        ) {
            let text = format!("this cluster already has a topic '{name}'");
            problems.push(problem("topic", true, text));
        }
        if name.ends_with("-changelog") || name.ends_with("-repartition") {
            of_streams.push(format!("'{name}'"));
        }
    }

    if !of_streams.is_empty() {
        let text = format!(
            "Kafka Streams writes to {}; move such an application only after the promotion",
            listed(of_streams)
        );
        problems.push(problem("group", false, text));
    }
    problems
}
