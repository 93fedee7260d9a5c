//! Pins the replicated settings of each feature level, and the values that they accept.
//!
//! Every node validates a setting when it applies the command. If builds of one level accepted different keys or values,
//! some nodes would apply a command that others refuse, and the metadata would diverge in a rolling upgrade.

use std::collections::BTreeSet;

use floe_model::Level;

use crate::{CONSUMER_SETTINGS, SETTINGS, SHARE_SETTINGS, TopicDefaults};

const PINNED: &str = include_str!("setting_levels.txt");

/// The lines that `setting_levels.txt` must have for this build.
fn declared() -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for row in SETTINGS {
        lines.insert(format!("{} topic {} {:?}", row.since, row.key, row.kind));
    }

    // A released setting also becomes a new default if it only gains a broker key.
    for row in TopicDefaults::settings() {
        let level = row.since.max(Level::TOPIC_DEFAULTS);
        lines.insert(format!("{level} default {}", row.key));
    }

    for row in SHARE_SETTINGS.iter().chain(CONSUMER_SETTINGS) {
        lines.insert(format!("{} group {} {:?}", row.since, row.key, row.kind));
    }
    lines
}

#[test]
fn every_level_keeps_its_settings() {
    let pinned = PINNED.lines().filter(|line| !line.starts_with('#'));
    let pinned: BTreeSet<_> = pinned.map(str::to_owned).collect();
    let declared = declared();

    let added = Vec::from_iter(declared.difference(&pinned).cloned()).join("\n");
    let removed = Vec::from_iter(pinned.difference(&declared).cloned()).join("\n");
    assert!(
        added.is_empty() && removed.is_empty(),
        "The settings of a released feature level must not change. Give a new setting a level that has not been \
         released, and append its lines to setting_levels.txt.\nAdded:\n{added}\nRemoved:\n{removed}"
    );
}
