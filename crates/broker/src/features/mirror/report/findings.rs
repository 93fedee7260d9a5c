//! The findings of mirrors. A node reports the first of each kind, and counts the others.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{MirroredTopic, State};
use floe_model::{MirrorName, NodeId, Offset};
use floe_rpc::{FindingReport, MirrorNotes};

use super::{LeaderStatus, local_leaders, offsets_age_ms};
use crate::features::mirror::Mirroring;
use crate::features::mirror::plan::{each_end, partition_name};
use crate::report::message::Message;

/// In intervals of the mirror: how long a failure, and how long a lag, is no reason for a finding.
const FAILURE_INTERVALS: u32 = 3;
const LAG_INTERVALS: u32 = 60;
const OFFSETS_INTERVALS: u32 = 12;
/// How long a leader's metadata may lack a promotion that its partition has applied.
const PROMOTION_DELAY_MAX_MS: i64 = 10_000;

struct Found {
    node: Option<NodeId>,
    by_kind: BTreeMap<&'static str, Occurrences>,
}

struct Occurrences {
    first: FindingReport,
    more: usize,
}

impl Occurrences {
    fn into_report(mut self) -> FindingReport {
        if self.more > 0 {
            self.first.what = format!("{} (and {} more like this)", self.first.what, self.more);
        }
        self.first
    }
}

impl Found {
    fn message(name: &MirrorName, what: &str, advice: &str) -> Message {
        Message::new(format!("the mirror '{name}' {what}"), advice)
            .command(format!("floe mirror status {name}"))
    }

    fn error(&mut self, kind: &'static str, name: &MirrorName, what: &str, advice: &str) {
        self.add(
            kind,
            Self::message(name, what, advice).error(kind, self.node),
        );
    }

    fn warning(&mut self, kind: &'static str, name: &MirrorName, what: &str, advice: &str) {
        self.add(
            kind,
            Self::message(name, what, advice).warning(kind, self.node),
        );
    }

    fn add(&mut self, kind: &'static str, first: FindingReport) {
        self.by_kind
            .entry(kind)
            .and_modify(|known| known.more += 1)
            .or_insert(Occurrences { first, more: 0 });
    }
}

pub(in crate::features::mirror) fn findings(
    mirroring: &Mirroring,
    state: &State,
) -> Vec<FindingReport> {
    let mut found = Found {
        node: Some(mirroring.core.config.node_id),
        by_kind: BTreeMap::new(),
    };

    for (name, why) in &*mirroring.misconfigured.lock() {
        if state.mirrors().get(name).is_some() {
            let what = format!("cannot run on this node: {why}");
            let advice = "give every node the source's file in mirror.sources";
            found.error("mirror_source_missing", name, &what, advice);
        }
    }

    for leader in local_leaders(mirroring, state) {
        if !leader.record.is_promoted() {
            let place = partition_name(state, leader.mirrored.partition.key);
            of_progress(&mut found, mirroring, &leader, &place);
            of_missing_records(&mut found, &leader, &place);
        }
    }

    for (name, notes) in &mirroring.all_notes() {
        of_source(&mut found, state, name, notes);
        of_offsets(&mut found, mirroring, name, notes);
    }

    let kinds = found.by_kind.into_values();
    kinds.map(Occurrences::into_report).collect()
}

fn of_offsets(found: &mut Found, mirroring: &Mirroring, name: &MirrorName, notes: &MirrorNotes) {
    let age_ms = offsets_age_ms(notes, mirroring.core.clock.wall_ms()).unwrap_or(0);
    let age = Duration::from_millis(age_ms.max(0).unsigned_abs());

    if age > OFFSETS_INTERVALS * mirroring.core.config.mirror.interval
        && let Some(why) = &notes.offsets_problem
    {
        let what = format!("has group offsets that are {} s old: {why}", age.as_secs());
        let advice = "correct that, because consumers would repeat these records after a failover";
        found.warning("mirror_offsets_old", name, &what, advice);
    }
}

/// Reports a partition that has stopped, keeps failing or lags.
fn of_progress(found: &mut Found, mirroring: &Mirroring, leader: &LeaderStatus<'_>, place: &str) {
    let core = &mirroring.core;
    let interval = core.config.mirror.interval;
    let name = leader.mirror;
    let progress = &leader.progress;

    let failing_since = *leader.mirrored.failing_since.lock();
    let is_lasting = failing_since
        .is_some_and(|since| core.env.clock.now() >= since + FAILURE_INTERVALS * interval);
    let behind = Duration::from_millis(leader.behind_ms(core.clock.wall_ms()).unsigned_abs());

    let mut report_stop = |why: &str, advice: &str| {
        let what = format!("has stopped in {place}: {why}");
        found.error("mirror_stopped", name, &what, advice);
    };

    if progress.has_ended
        && leader.mirrored.since_ms + PROMOTION_DELAY_MAX_MS < core.clock.wall_ms()
    {
        let advice = "repeat it with floe mirror failover";
        report_stop("a recovery has lost its promotion", advice);
        return;
    }

    match &progress.fault {
        Some(why) if is_lasting && progress.is_stopped => {
            let advice = "fail the topic over, or copy it again with floe mirror add --replace";
            report_stop(why, advice);
        }
        Some(why) if is_lasting => {
            let what = format!("cannot copy {place}: {why}");
            let advice = "remove that cause; copying then resumes by itself";
            found.warning("mirror_source_unreachable", name, &what, advice);
        }
        None if progress.has_caught_up && behind > LAG_INTERVALS * interval => {
            let what = format!("has been behind in {place} for {} s", behind.as_secs());
            let advice = "raise its rate, or find out what limits the source or this cluster";
            found.warning("mirror_behind", name, &what, advice);
        }
        Some(_) | None => {}
    }
}

fn of_missing_records(found: &mut Found, leader: &LeaderStatus<'_>, place: &str) {
    let name = leader.mirror;
    let progress = &leader.progress;

    if progress.needs_verification {
        let what = format!("may differ from its source in {place}");
        let advice = "run floe mirror verify, and if it differs, copy the topic again with floe mirror add --replace";
        found.warning("mirror_unverified", name, &what, advice);
    }

    let start = leader.mirrored.partition.log_start_offset();
    if let Some(skipped) = &progress.skipped
        && skipped.end >= start
    {
        let first = skipped.start;
        let last = skipped.end.0 - 1;
        let what = format!(
            "has skipped the offsets {first} to {last} of {place}, which the source had deleted"
        );
        let advice =
            "extend the retention at the source, and check the consumers that had not read them";
        found.warning("mirror_skipped", name, &what, advice);
    }
}

fn of_source(found: &mut Found, state: &State, name: &MirrorName, notes: &MirrorNotes) {
    for problem in &notes.problems {
        let what = format!("cannot follow its source: {problem}");
        let advice = "correct that, or delete the mirror if it is no longer needed";
        found.warning("mirror_incomplete", name, &what, advice);
    }

    for (key, end) in each_end(&notes.source_ends) {
        let record = state.mirrors().topic(&key.topic_id);
        let Some(cutovers) = record.and_then(MirroredTopic::cutover) else {
            continue;
        };

        // Nothing was copied of a partition that the source has added since.
        let index = key.partition.0 as usize;
        let cutover = cutovers.get(index).copied().unwrap_or(Offset::ZERO);
        if let Some(end) = end
            && end > cutover
        {
            let last = end.0 - 1;
            let place = partition_name(state, key);
            let what = format!(
                "has not copied the offsets {cutover} to {last} of {place}, which the source has beyond the cutover"
            );
            let advice = "unless the source has copied them from here, stop its producers, move the records in all ranges of the status, and delete the mirror";
            found.error("mirror_stranded", name, &what, advice);
        }
    }
}
