//! The metrics of mirrors.

use std::collections::BTreeMap;

use prometheus_client::encoding::EncodeLabelSet;

use super::{behind_ms, led, offsets_age_ms};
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

/// The lag in offsets and in seconds of each topic, and the number of partitions in each state.
fn measure(
    mirroring: &Mirroring,
) -> (
    BTreeMap<TopicLabels, (i64, i64)>,
    BTreeMap<StateLabels, i64>,
) {
    let state = mirroring.core.metadata.state();
    let (mut topics, mut states) = (BTreeMap::<_, (i64, i64)>::new(), BTreeMap::<_, i64>::new());

    // A series that is missing could not be told from a misspelled one.
    for name in state.mirrors().names() {
        for state in STATES {
            let mirror = name.to_string();
            states.insert(StateLabels { mirror, state }, 0);
        }
    }

    for (mirrored, name, _, progress) in led(mirroring, &state) {
        let state = match () {
            () if progress.has_ended => "promoted",
            () if progress.is_stopped => "stopped",
            () if progress.fault.is_some() => "waiting",
            () if progress.has_caught_up => "following",
            () => "copying",
        };
        *states
            .entry(StateLabels {
                mirror: name.to_string(),
                state,
            })
            .or_default() += 1;
        if !progress.has_ended {
            let (lag, behind) = topics
                .entry(TopicLabels {
                    mirror: name.to_string(),
                    topic: mirrored.partition.topic.to_string(),
                })
                .or_default();
            *lag = lag.saturating_add(
                progress
                    .source_end
                    .map_or(0, |it| (it - progress.end).max(0)),
            );
            *behind = (behind_ms(mirroring, &mirrored, &progress) / 1000).max(*behind);
        }
    }
    (topics, states)
}

pub(in crate::features::mirror) fn add_metrics(mirroring: &Mirroring, scrape: &mut Scrape<'_>) {
    let (now_ms, (topics, states)) = (mirroring.core.clock.wall_ms(), measure(mirroring));
    let shown = |of: fn(&(i64, i64)) -> i64| {
        family(
            topics
                .iter()
                .take(SERIES_MAX)
                .map(|(labels, it)| (labels.clone(), of(it))),
        )
    };
    let notes = mirroring.all_notes();
    let ages = notes.iter().filter_map(|(name, it)| {
        Some((
            MirrorLabels {
                mirror: name.to_string(),
            },
            offsets_age_ms(it, now_ms)? / 1000,
        ))
    });
    let registry = &mut *scrape.registry;
    registry.register(
        "mirror_bytes",
        "Bytes that this node has copied from the sources of mirrors",
        mirroring.copied_bytes.clone(),
    );
    for (name, help, gauges) in [
        (
            LAG,
            "Offsets of the source that the partitions which this node leads have not copied yet",
            shown(|it| it.0),
        ),
        (
            BEHIND,
            "Time since the partitions that this node leads last had all records of the source",
            shown(|it| it.1),
        ),
    ] {
        registry.register(name, help, gauges);
    }
    let help = "Mirrored partitions that this node leads, by state";
    registry.register(PARTITIONS, help, family(states));
    let help = "Age of the copied group offsets, on the controller";
    registry.register(OFFSETS_AGE, help, family(ages));

    let problems = notes.iter().map(|(name, it)| {
        let mirror = name.to_string();
        (MirrorLabels { mirror }, it.problems.len() as i64)
    });
    let help = "Problems that the status of a mirror lists, on the controller";
    registry.register(PROBLEMS, help, family(problems));

    if topics.len() > SERIES_MAX {
        scrape
            .omitted
            .push(("mirrored_topics", topics.len() - SERIES_MAX));
    }
}
