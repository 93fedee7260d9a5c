//! Checks consumer groups: their assignments, their offset commits and the records that their members read.

mod assignments;
mod attempts;
mod commits;
mod generations;
mod groups;
pub(super) mod lag;
mod starts;
mod turns;

pub(super) use attempts::set_by;

use std::collections::BTreeMap;

use super::FindingCollector;
use super::lives::Lives;
use crate::version_order::KeyLog;
use crate::{Key, Operation};

/// Runs the checks of consumer groups and their offsets.
pub(super) fn check(
    operations: &[Operation],
    completions: &[usize],
    logs: &BTreeMap<Key, KeyLog>,
    lives: &Lives<'_>,
    is_whole: bool,
    found: &mut FindingCollector,
) {
    let attempts = attempts::attempts(operations, completions);
    commits::check(operations, &attempts, completions, lives, is_whole, found);
    groups::check_coverage(operations, logs, lives, found);
    starts::check(operations, &attempts, completions, logs, lives, found);
    assignments::check(operations, found);
    turns::check(operations, completions, found);
}
