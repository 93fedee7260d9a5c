//! Reports backups that fail or are incomplete, and a sweeper that has stopped. Only the controller knows of these.

use std::collections::BTreeMap;

use floe_metadata::State;
use floe_rpc::FindingReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::Backups;
use super::coverage::is_covered;
use super::rounds::Progress;
use crate::core::Core;
use crate::report::gauges::{family, value};
use crate::report::message::Message;
use crate::report::wording::{Names, name_of, span};

const UNCOVERED_SERIES_MAX: usize = 1000;

pub(super) fn check(backups: &Backups, state: &State) -> Vec<FindingReport> {
    let progress = backups.progress.lock();

    let found = [
        check_backups(&backups.core, &progress),
        check_outdated(&backups.core, &progress, state),
        check_objects(&progress, state),
        check_sweeps(&progress),
    ];
    found.into_iter().flatten().collect()
}

/// Reports backups that have been failing for a whole interval.
fn check_backups(core: &Core, progress: &Progress) -> Option<FindingReport> {
    let failure = progress.backup_failure.as_ref()?;
    if core.env.clock.now() < failure.since + core.config.remote.backup_interval {
        return None;
    }

    let what = format!("the cluster cannot write its backups: {}", failure.cause);
    let advice =
        "check the bucket and the controller's settings under [remote] with floe serve --check";
    Some(Message::new(what, advice).warning("backup_failing", None))
}

fn check_outdated(core: &Core, progress: &Progress, state: &State) -> Option<FindingReport> {
    let mut outdated = Names::default();
    for &group in &progress.outdated {
        if state.owner_of(group).is_some() {
            outdated.add(|| name_of(state, group));
        }
    }
    if outdated.is_empty() {
        return None;
    }

    let mut what = format!("the recent backups have no current data of {outdated}");
    if let Some(at_ms) = progress.offsets_at_ms {
        let age = span(core.clock.wall_ms().abs_diff(at_ms));
        what += &format!(", and their committed offsets are {age} old");
    }

    let advice = "look for long transactions, and for partitions without a leader that can use the bucket; the first upload of a large topic takes time";
    Some(Message::new(what, advice).warning("backup_incomplete", None))
}

fn check_objects(progress: &Progress, state: &State) -> Option<FindingReport> {
    let what = missing_objects(progress, state)?;

    let advice = "restore the objects from the bucket's versions, or trim the partitions beyond them; make sure that no lifecycle rule expires or archives objects";
    Some(Message::new(what, advice).error("remote_objects_missing", None))
}

fn check_sweeps(progress: &Progress) -> Option<FindingReport> {
    let cause = progress.sweep_failure.as_ref()?;

    let what = format!("unneeded objects are not deleted from the bucket: {cause}");
    let advice = "check the bucket; if another cluster has used the folder and is gone for good, run floe remote take-over";
    Some(Message::new(what, advice).warning("remote_sweep_failing", None))
}

/// Prefers what the last sweep has found, because that has the name of an object.
fn missing_objects(progress: &Progress, state: &State) -> Option<String> {
    // Only the controller has stored a backup, so no other node reports this.
    progress.stored?;

    let mut gaps: BTreeMap<_, _> = state.all_unreadable().collect();
    for (group, objects) in &progress.missing_objects {
        gaps.insert(*group, objects.offsets.clone());
    }
    gaps.retain(|group, _| state.owner_of(*group).is_some());

    let (group, offsets) = gaps.pop_first()?;
    let lacking = match progress.missing_objects.get(&group) {
        Some(objects) => format!("the object {}", objects.first_name),
        None => format!(
            "intact objects for the offsets {} to {}",
            offsets.start,
            offsets.end.0 - 1
        ),
    };
    let others = match gaps.len() {
        0 => String::new(),
        count => format!(", and objects of {count} more partitions"),
    };

    Some(format!(
        "the bucket lacks {lacking} of {}{others}",
        name_of(state, group)
    ))
}

pub(super) fn add_metrics(backups: &Backups, to: &mut Registry) {
    let stored_ms = backups
        .progress
        .lock()
        .stored
        .map_or(0, |stamp| stamp.at_ms);
    to.register_with_unit(
        "remote_backup_timestamp",
        "Unix time of the newest backup that this node has written as the controller, or 0",
        Unit::Seconds,
        ConstGauge::new(stored_ms / 1000),
    );

    let offsets_ms = backups.progress.lock().offsets_at_ms.unwrap_or(0);
    to.register_with_unit(
        "remote_backup_offsets_timestamp",
        "Unix time of the committed offsets in the newest backup that this node has written, or 0",
        Unit::Seconds,
        ConstGauge::new(offsets_ms / 1000),
    );
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TopicLabel {
    topic: String,
}

/// Only the controller has these series, so that each topic appears once.
pub(super) fn add_uncovered_topics(backups: &Backups, to: &mut Registry) {
    let state = backups.core.metadata.state();
    let mut uncovered = Vec::new();
    if backups.store_if_controller().is_some() {
        uncovered.extend(state.topics_by_name().filter(|it| !is_covered(&it.config)));
    }

    to.register(
        "remote_uncovered_topics",
        "Topics whose records the backups do not cover. Only the controller of a cluster with a bucket counts them",
        ConstGauge::new(value(uncovered.len())),
    );

    let named = uncovered.iter().take(UNCOVERED_SERIES_MAX);
    let labels = named.map(|it| TopicLabel {
        topic: it.name.to_string(),
    });
    to.register(
        "remote_uncovered_topic",
        "1 for each of the first 1,000 of those topics",
        family(labels.map(|label| (label, 1))),
    );
}
