//! The metrics of mirrors.

use std::collections::BTreeMap;

use floe_rpc::MirrorProgress;
use prometheus_client::encoding::EncodeLabelSet;

use super::{local_leaders, offsets_age_ms};
use crate::features::mirror::Mirroring;
use crate::report::gauges::{Scrape, family};

const SERIES_MAX: usize = 2_000;
// These have series only while a source is copied, so docs/mirroring.md lists them instead of the generated page.
const LAG: &str = "mirror_lag_offsets";
const BEHIND: &str = "mirror_behind_seconds";
const PARTITIONS: &str = "mirror_partitions";
const OFFSETS_AGE: &str = "mirror_offsets_age_seconds";
const PROBLEMS: &str = "mirror_problems";
const STATES: [&str; 5] = ["copying", "following", "waiting", "stopped", "promoted"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct TopicLabels {
    mirror: String,
    topic: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct StateLabels {
    mirror: String,
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MirrorLabels {
    mirror: String,
}

/// How far the partitions of a topic that this node leads are behind their source.
#[derive(Default)]
struct Lag {
    offsets: i64,
    seconds: i64,
}

struct Measurements {
    topics: BTreeMap<TopicLabels, Lag>,
    /// The number of partitions in each state.
    states: BTreeMap<StateLabels, i64>,
}

fn state_label(progress: &MirrorProgress) -> &'static str {
    if progress.has_ended {
        "promoted"
    } else if progress.is_stopped {
        "stopped"
    } else if progress.fault.is_some() {
        "waiting"
    } else if progress.has_caught_up {
        "following"
    } else {
        "copying"
    }
}

fn measure(mirroring: &Mirroring) -> Measurements {
    let state = mirroring.core.metadata.state();
    let mut topics = BTreeMap::<_, Lag>::new();
    let mut states = BTreeMap::<_, i64>::new();

    // A series that is missing could not be told from a misspelled one.
    for name in state.mirrors().names() {
        for state in STATES {
            let mirror = name.to_string();
            states.insert(StateLabels { mirror, state }, 0);
        }
    }

    for leader in local_leaders(mirroring, &state) {
        let progress = &leader.progress;
        let labels = StateLabels {
            mirror: leader.mirror.to_string(),
            state: state_label(progress),
        };
        *states.entry(labels).or_default() += 1;
        if progress.has_ended {
            continue;
        }

        let offsets = progress
            .source_end
            .map_or(0, |end| (end - progress.end).max(0));
        let seconds = leader.behind_ms(mirroring.core.clock.wall_ms()) / 1000;
        let labels = TopicLabels {
            mirror: leader.mirror.to_string(),
            topic: leader.mirrored.partition.topic.to_string(),
        };

        let lag = topics.entry(labels).or_default();
        lag.offsets = lag.offsets.saturating_add(offsets);
        lag.seconds = lag.seconds.max(seconds);
    }

    Measurements { topics, states }
}

pub(in crate::features::mirror) fn add_metrics(mirroring: &Mirroring, scrape: &mut Scrape<'_>) {
    let now_ms = mirroring.core.clock.wall_ms();
    let Measurements { topics, states } = measure(mirroring);
    let notes = mirroring.all_notes();
    let registry = &mut *scrape.registry;

    registry.register(
        "mirror_bytes",
        "Bytes that this node has copied from the sources of mirrors",
        mirroring.copied_bytes.clone(),
    );

    let shown = topics.iter().take(SERIES_MAX);
    let offsets = shown
        .clone()
        .map(|(labels, lag)| (labels.clone(), lag.offsets));
    let help =
        "Offsets of the source that the partitions which this node leads have not copied yet";
    registry.register(LAG, help, family(offsets));

    let seconds = shown.map(|(labels, lag)| (labels.clone(), lag.seconds));
    let help = "Time since the partitions that this node leads last had all records of the source";
    registry.register(BEHIND, help, family(seconds));

    let help = "Mirrored partitions that this node leads, by state";
    registry.register(PARTITIONS, help, family(states));

    let ages = notes.iter().filter_map(|(name, notes)| {
        let mirror = name.to_string();
        let seconds = offsets_age_ms(notes, now_ms)? / 1000;
        Some((MirrorLabels { mirror }, seconds))
    });
    let help = "Age of the copied group offsets, on the controller";
    registry.register(OFFSETS_AGE, help, family(ages));

    let problems = notes.iter().map(|(name, notes)| {
        let mirror = name.to_string();
        (MirrorLabels { mirror }, notes.problems.len() as i64)
    });
    let help = "Problems that the status of a mirror lists, on the controller";
    registry.register(PROBLEMS, help, family(problems));

    if topics.len() > SERIES_MAX {
        scrape
            .omitted
            .push(("mirrored_topics", topics.len() - SERIES_MAX));
    }
}
