//! The findings of mirrors. A node reports the first of each kind.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{MirroredTopic, State};
use floe_model::{MirrorName, NodeId, Offset};
use floe_rpc::{FindingReport, MirrorNotes, MirrorProgress};

use super::{behind_ms, led, offsets_age_ms};
use crate::features::mirror::Mirroring;
use crate::features::mirror::leader::Mirrored;
use crate::features::mirror::plan::{each_end, place};
use crate::report::message::Message;

/// In intervals of the mirror: how long a failure, and how long a lag, is no reason for a finding.
const FAILURE_INTERVALS: u32 = 3;
const LAG_INTERVALS: u32 = 60;
const OFFSETS_INTERVALS: u32 = 12;
/// How long a leader's metadata may lack a promotion that its partition has applied.
const PROMOTION_DELAY_MAX_MS: i64 = 10_000;

struct Found {
    node: Option<NodeId>,
    by_kind: BTreeMap<&'static str, FindingReport>,
}

impl Found {
    fn message(name: &MirrorName, what: &str, advice: &str) -> Message {
        Message::new(format!("the mirror '{name}' {what}"), advice)
            .command(format!("floe mirror status {name}"))
    }

    fn error(&mut self, kind: &'static str, name: &MirrorName, what: &str, advice: &str) {
        let report = || Self::message(name, what, advice).error(kind, self.node);
        self.by_kind.entry(kind).or_insert_with(report);
    }

    fn warning(&mut self, kind: &'static str, name: &MirrorName, what: &str, advice: &str) {
        let report = || Self::message(name, what, advice).warning(kind, self.node);
        self.by_kind.entry(kind).or_insert_with(report);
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
    for (mirrored, name, record, progress) in led(mirroring, state) {
        if !record.is_promoted() {
            let place = place(state, mirrored.partition.key);
            of_partition(&mut found, mirroring, (name, &place), &mirrored, &progress);
        }
    }
    for (name, notes) in &mirroring.all_notes() {
        of_source(&mut found, state, name, notes);
        let age_ms = offsets_age_ms(notes, mirroring.core.clock.wall_ms());
        let age = Duration::from_millis(age_ms.and_then(|it| it.try_into().ok()).unwrap_or(0));
        let is_old = age > OFFSETS_INTERVALS * mirroring.core.config.mirror.interval;
        if let Some(why) = notes.offsets_problem.as_ref().filter(|_| is_old) {
            let what = format!("has group offsets that are {} s old: {why}", age.as_secs());
            let advice =
                "correct that, because consumers would repeat these records after a failover";
            found.warning("mirror_offsets_old", name, &what, advice);
        }
    }
    found.by_kind.into_values().collect()
}

fn of_partition(
    found: &mut Found,
    mirroring: &Mirroring,
    (name, place): (&MirrorName, &str),
    mirrored: &Mirrored,
    progress: &MirrorProgress,
) {
    let (core, failing_since) = (&mirroring.core, *mirrored.failing_since.lock());
    let interval = core.config.mirror.interval;
    let is_lasting =
        failing_since.is_some_and(|it| core.env.clock.now() >= it + FAILURE_INTERVALS * interval);
    let behind = Duration::from_millis(behind_ms(mirroring, mirrored, progress).unsigned_abs());
    let has_lost_promotion =
        progress.has_ended && mirrored.since_ms + PROMOTION_DELAY_MAX_MS < core.clock.wall_ms();
    match &progress.fault {
        fault if has_lost_promotion || is_lasting && progress.is_stopped => {
            let (why, advice) = match fault.as_deref().filter(|_| !has_lost_promotion) {
                Some(why) => (
                    why,
                    "fail the topic over, or copy it again with floe mirror add --replace",
                ),
                None => (
                    "a recovery has lost its promotion",
                    "repeat it with floe mirror failover",
                ),
            };
            let what = format!("has stopped in {place}: {why}");
            found.error("mirror_stopped", name, &what, advice);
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
    if progress.needs_verification {
        let what = format!("may differ from its source in {place}");
        let advice = "run floe mirror verify, and if it differs, copy the topic again with floe mirror add --replace";
        found.warning("mirror_unverified", name, &what, advice);
    }
    let start = mirrored.partition.log_start_offset();
    if let Some(offsets) = progress.skipped.as_ref().filter(|it| it.end >= start) {
        let (first, last) = (offsets.start, offsets.end.0 - 1);
        let what = format!(
            "has skipped the offsets {first} to {last} of {place}, which the source had deleted"
        );
        let advice =
            "extend the retention at the source, and check the consumers that had not read them";
        found.warning("mirror_skipped", name, &what, advice);
    }
}

fn of_source(found: &mut Found, state: &State, name: &MirrorName, notes: &MirrorNotes) {
    if let Some(problem) = notes.problems.first() {
        let what = format!("cannot follow its source: {problem}");
        let advice = "correct that, or delete the mirror if it is no longer needed";
        found.warning("mirror_incomplete", name, &what, advice);
    }
    for (key, end) in each_end(&notes.source_ends) {
        let all = state
            .mirrors()
            .topic(&key.topic_id)
            .and_then(MirroredTopic::cutover);
        let cutover = all.map(|all| {
            all.get(key.partition.0 as usize)
                .copied()
                .unwrap_or(Offset::ZERO)
        });
        if let Some((cutover, end)) = cutover.zip(end).filter(|(cutover, end)| end > cutover) {
            let (last, place) = (end.0 - 1, place(state, key));
            let what = format!(
                "has not copied the offsets {cutover} to {last} of {place}, which the source has beyond the cutover"
            );
            let advice = "unless the source has copied them from here, stop its producers and move these records; then delete the mirror";
            found.error("mirror_stranded", name, &what, advice);
        }
    }
}
