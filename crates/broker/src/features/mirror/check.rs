//! Finds out what mirroring a source would break, and what it would need. It changes nothing on either side.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_access::Acl;
use floe_kafka_client::{
    Bound, Layout, PartitionError, SourceAcl, SourcePartition, copy_committed,
};
use floe_metadata::State;
use floe_model::{GroupName, Level, MirrorName, Offset, matches_any};
use floe_rpc::{SourceProblem, SourceReport};

use super::Mirroring;
use super::addition::{Namesake, namesake};
use super::link::Link;
use super::peers::shortened;
use super::plan::{Candidate, problem};
use crate::error::Error;

/// The limits of the sample that is searched for unsuitable batches, and from which the speed is estimated.
const SAMPLE_TIME: Duration = Duration::from_secs(3);
const SAMPLE_BYTES: usize = 256 << 20;
/// Less than this measures mostly the latency.
const RATE_BYTES_MIN: usize = 4 << 20;
const PARTITIONS_PER_SAMPLE: usize = 4;
/// Each takes a round trip. The status reports it if a later group may not be read.
const GROUPS_TRIED_MAX: u32 = 100;

/// The source's valid ACLs that this cluster lacks.
pub(super) fn missing_acls(state: &State, acls: &[SourceAcl]) -> Vec<Acl> {
    let known: BTreeSet<_> = state.access().acls().collect();
    let missing = |acl: &SourceAcl| match acl {
        SourceAcl::Valid(acl) if !known.contains(acl) => Some(acl.clone()),
        SourceAcl::Valid(_) | SourceAcl::Refused { .. } => None,
    };
    acls.iter().filter_map(missing).collect()
}

impl Mirroring {
    pub(crate) async fn check(
        &self,
        name: MirrorName,
        topics: Vec<String>,
        groups: Vec<String>,
    ) -> Result<SourceReport, Error> {
        let (link, state) = (self.link(&name)?, self.core.confirmed_metadata().await?);
        let layout = link.layout(&state, Duration::ZERO).await?;
        let candidates = link
            .candidates(&layout, |it| matches_any(&topics, it.as_str()))
            .await?;
        let mut report = self
            .examine(&link, &layout, &candidates, (&topics, &groups))
            .await?;
        for candidate in candidates
            .iter()
            .filter(|it| matches!(namesake(&state, &name, it), Namesake::Unrelated(_)))
        {
            report.problems.push(problem(
                "topic",
                true,
                format!("this cluster already has a topic '{}'", candidate.name),
            ));
        }
        if state.level() < Level::MIRRORS {
            let text = "mirrors require feature level 15, which this cluster has not reached";
            report.problems.push(problem("source", false, text));
        }
        match link.source.acls(&layout).await {
            Ok(acls) => {
                report.missing_acls = missing_acls(&state, &acls);
                for acl in acls {
                    if let SourceAcl::Refused { text, is_deny } = acl {
                        report.refuses_deny_acl |= is_deny;
                        report.problems.push(problem(
                            "acl",
                            is_deny,
                            format!("Floe would refuse {text}"),
                        ));
                    }
                }
            }
            Err(error) => report.problems.push(problem(
                "acl",
                true,
                format!("the ACLs cannot be read: {error}"),
            )),
        }
        if !candidates.is_empty() {
            self.measure_space(&link, &layout, &state, &mut report)
                .await;
            Box::pin(self.sample(&link, &layout, &candidates, &mut report)).await;
        }
        Ok(report)
    }

    /// The checks that an addition shares: the patterns of topics and groups, the settings, and access to every leader.
    pub(super) async fn examine(
        &self,
        link: &Link,
        layout: &Layout,
        candidates: &[Candidate],
        (topics, groups): (&[String], &[String]),
    ) -> Result<SourceReport, Error> {
        let mut report = SourceReport {
            brokers: u32::try_from(layout.brokers.len()).unwrap_or(u32::MAX),
            protection: link.source.endpoint().await?.protection(),
            topics: candidates.iter().map(|it| it.name.clone()).collect(),
            problems: candidates
                .iter()
                .flat_map(|it| it.problems.clone())
                .collect(),
            ..SourceReport::default()
        };
        for pattern in topics.iter().filter(|it| {
            !report
                .topics
                .iter()
                .any(|name| matches_any([*it], name.as_str()))
        }) {
            let text = format!(
                "the source has no topic {:?} that its user may describe",
                shortened(pattern)
            );
            report
                .problems
                .push(problem("topic", !pattern.contains('*'), text));
        }
        if candidates.iter().any(|it| it.source_id.is_none()) {
            report.problems.push(problem(
                "source",
                false,
                "the source has no topic ids, so a topic that is created again may go unnoticed",
            ));
        }
        report.problems.extend(
            self.try_reading(link, layout, &report)
                .await
                .err()
                .map(|it| problem("source", true, it.to_string())),
        );
        examine_groups(link, layout, groups, &mut report).await?;
        Ok(report)
    }

    /// Fetches at the end of every partition, which needs the same hosts and permissions as copying.
    async fn try_reading(
        &self,
        link: &Link,
        layout: &Layout,
        report: &SourceReport,
    ) -> Result<(), floe_kafka_client::Error> {
        let mut wanted = Vec::new();
        for (partition, end) in link.bounds(layout, &report.topics, Bound::End).await {
            match end {
                Err(PartitionError::Failed(error)) => return Err(error),
                end => wanted.extend(end.ok().map(|end| (partition, end))),
            }
        }
        for part in wanted.chunk_by(|one, other| one.0.leader.addr == other.0.leader.addr) {
            for outcome in link
                .fetch(self, &part[0].0.leader.addr, part, Duration::ZERO)
                .await?
            {
                if let Err(PartitionError::Failed(error)) = outcome {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    async fn measure_space(
        &self,
        link: &Link,
        layout: &Layout,
        state: &State,
        report: &mut SourceReport,
    ) {
        let core = &self.core;
        let of_peers = core
            .cluster
            .peer_facts
            .all()
            .into_iter()
            .filter(|it| it.0 != core.config.node_id && state.node(it.0).is_some());
        report.free_bytes =
            core.disk_use().free_bytes + of_peers.map(|it| it.1.facts.disk_free_bytes).sum::<u64>();
        let sizes = match link.source.sizes(layout).await {
            Ok(sizes) => sizes,
            Err(error) => {
                return report.problems.push(problem(
                    "disk",
                    false,
                    format!("the size of the topics is unknown: {error}"),
                ));
            }
        };
        let size = report
            .topics
            .iter()
            .filter_map(|it| sizes.get(it.as_str()))
            .fold(0, |sum: u64, it| sum.saturating_add(*it));
        let needed = size.saturating_mul(state.nodes().count().min(3) as u64);
        (report.size_bytes, report.needed_bytes) = (Some(size), Some(needed));
        if needed > report.free_bytes {
            let (needed, free) = (needed >> 20, report.free_bytes >> 20);
            report.problems.push(problem(
                "disk",
                true,
                format!("the replicas need {needed} MiB, and the disks have {free} MiB free"),
            ));
        }
    }

    /// Reads the oldest records, beginning with the topics that allow large batches.
    async fn sample(
        &self,
        link: &Link,
        layout: &Layout,
        candidates: &[Candidate],
        report: &mut SourceReport,
    ) {
        let is_suspect = |it: &SourcePartition| {
            candidates
                .iter()
                .any(|one| one.allows_large_batches && one.name == it.topic)
        };
        let starts = link
            .bounds(layout, &report.topics, Bound::Start)
            .await
            .into_iter();
        let mut unread: Vec<(SourcePartition, Offset)> = starts
            .filter_map(|(it, start)| Some((it, start.ok()?)))
            .collect();
        unread.sort_by_cached_key(|it| (is_suspect(&it.0), it.0.leader.addr.clone()));
        let (clock, mut bytes) = (&self.core.env.clock, 0);
        let began = clock.now();
        while let Some(last) = unread
            .last()
            .filter(|_| bytes < SAMPLE_BYTES && clock.now() < began + SAMPLE_TIME)
        {
            let (addr, count) = (
                last.0.leader.addr.clone(),
                if is_suspect(&last.0) {
                    1
                } else {
                    PARTITIONS_PER_SAMPLE
                },
            );
            let count = unread
                .iter()
                .rev()
                .take(count)
                .take_while(|it| it.0.leader.addr == addr)
                .count();
            let wanted = unread.split_off(unread.len() - count);
            let response = link.fetch(self, &addr, &wanted, Duration::ZERO).await;
            if let Err(floe_kafka_client::Error::TooLarge(_)) = response {
                report.problems.push(batch_problem(
                    &wanted[0].0,
                    floe_kafka_client::BatchFault::TooLarge(wanted[0].1),
                ));
            }
            for ((partition, from), received) in
                wanted.into_iter().zip(response.unwrap_or_default())
            {
                let Ok((fetched, _memory)) = received else {
                    continue;
                };
                let copied = copy_committed(&fetched, Offset::ZERO, from);
                bytes += fetched.records.len();
                match copied.fault {
                    Some(fault) => report.problems.push(batch_problem(&partition, fault)),
                    None if copied.end.max(from) < fetched.stable => {
                        unread.push((partition, copied.end.max(from)))
                    }
                    None => {}
                }
            }
        }
        let elapsed_ms =
            u64::try_from(clock.now().saturating_sub(began).as_millis()).unwrap_or(u64::MAX);
        report.read_bytes_per_s =
            (bytes >= RATE_BYTES_MIN).then(|| bytes as u64 * 1000 / elapsed_ms.max(1));
    }
}

/// Counts the selected groups, and lists those that cannot be copied.
async fn examine_groups(
    link: &Link,
    layout: &Layout,
    patterns: &[String],
    report: &mut SourceReport,
) -> Result<(), Error> {
    let (all, mut denial) = (link.source.groups(layout).await?, None);
    for group in all.iter().filter(|it| matches_any(patterns, &it.name)) {
        let name = shortened(&group.name);
        if let Some(kind) = &group.other_type {
            report.problems.push(group_problem(&name, kind));
        } else if GroupName::new(group.name.clone()).is_err() {
            let text = format!("Floe does not accept the name of the group {name:?}");
            report.problems.push(problem("group", true, text));
        } else {
            report.groups += 1;
            // Kafka lists all groups to a user who may describe the cluster.
            if denial.is_none()
                && report.groups <= GROUPS_TRIED_MAX
                && let Err(error @ floe_kafka_client::Error::Denied(_)) =
                    link.source.offsets(group, false).await
            {
                denial = Some(format!(
                    "{error}; grant that, or select other groups with --groups"
                ));
            }
        }
    }
    report
        .problems
        .extend(denial.map(|it| problem("source", true, it)));
    Ok(())
}

fn batch_problem(
    partition: &SourcePartition,
    fault: floe_kafka_client::BatchFault,
) -> SourceProblem {
    problem(
        "batch",
        true,
        format!("{}/{}: {fault}", partition.topic, partition.index),
    )
}

fn group_problem(name: &str, kind: &str) -> SourceProblem {
    match kind {
        "streams" => problem(
            "group",
            true,
            format!(
                "the group {name:?} uses group.protocol=streams, which Floe does not support; switch it to classic first"
            ),
        ),
        "share" => problem(
            "group",
            true,
            format!(
                "the progress of the share group {name:?} is not copied; let it run empty before the cutover"
            ),
        ),
        _ => problem(
            "group",
            false,
            format!(
                "the group {name:?} of the type {:?} has no offsets to copy",
                shortened(kind)
            ),
        ),
    }
}
