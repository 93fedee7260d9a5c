//! Tracks the commits and resets that may have set a group's offset in a log, and when each can have applied.
//!
//! An attempt with an unknown outcome can apply at any time after its invocation, and a successful one only
//! until its completion. Attempts that completed before the last reset began no longer count. Neither do
//! commits that a newer generation had already fenced.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use floe_model::Offset;

use super::generations::Generations;
use crate::checker::replay::replay;
use crate::{Action, Key, Operation, OperationIndex, Positions, Stage};

/// A reset that happened.
#[derive(Clone, Copy)]
pub(super) struct Reset {
    pub(super) operation: OperationIndex,
    pub(super) offset: Offset,
}

/// All attempts to set the position of one group in one log.
#[derive(Default)]
pub(super) struct Attempts {
    /// For each offset: when each attempt began, and the latest time at which any attempt so far can have
    /// applied.
    tried: BTreeMap<Offset, Vec<(u64, u64)>>,
    /// The completion of each successful reset, with the latest-invoked reset up to that point.
    resets: Vec<(u64, Reset)>,
    /// When the first attempt had succeeded.
    pub(super) first_done: Option<u64>,
    /// Whether anybody tried to reset it.
    pub(super) is_reset: bool,
}

pub(super) type Groups<'a> = BTreeMap<&'a str, BTreeMap<&'a Key, Attempts>>;

/// Collects the attempts of a history.
pub(super) fn attempts<'a>(operations: &'a [Operation], completions: &[usize]) -> Groups<'a> {
    let mut groups = Groups::new();
    replay(
        operations,
        completions,
        &mut Generations::default(),
        |generations, operation| generations.learn(operation),
        |generations, operation| {
            for (group, offsets) in set_by(operation) {
                let keys = groups.entry(group).or_default();
                for (key, &offset) in offsets {
                    let attempts = keys.entry(key).or_default();
                    if !is_forestalled(generations, operation, key) {
                        attempts.begin(operation, offset);
                    }
                }
            }
        },
    );
    let completed = completions
        .iter()
        .filter_map(|place| operations.get(*place));
    for operation in completed {
        let Some(at) = operation.completed else {
            continue;
        };
        for (group, offsets) in set_by(operation) {
            let keys = groups.entry(group).or_default();
            for (key, &offset) in offsets {
                keys.entry(key).or_default().end(operation, at, offset);
            }
        }
    }
    groups
}

/// Whether a commit of unknown outcome cannot have been accepted, because a newer generation had fenced it.
fn is_forestalled(generations: &Generations<'_>, operation: &Operation, key: &Key) -> bool {
    match &operation.action {
        Action::Commit {
            group, generation, ..
        } if operation.outcome == Stage::Info => generations
            .newer(group, key, operation.process, *generation)
            .is_some(),
        _ => false,
    }
}

/// The offsets that an operation tries to set, with their group.
pub(in crate::checker) fn set_by(
    operation: &Operation,
) -> impl Iterator<Item = (&str, &Positions)> {
    let plain = match &operation.action {
        Action::Commit { group, offsets, .. } | Action::Reset { group, offsets } => {
            Some((group.as_str(), offsets))
        }
        _ => None,
    };
    plain
        .into_iter()
        .chain(operation.action.transactional_offsets())
}

impl Attempts {
    fn begin(&mut self, operation: &Operation, offset: Offset) {
        self.is_reset |= matches!(operation.action, Action::Reset { .. });
        if operation.outcome != Stage::Fail {
            let until = operation.acknowledged().unwrap_or(u64::MAX);
            let tried = self.tried.entry(offset).or_default();
            let before = tried.last().map_or(0, |(_, before)| *before);
            tried.push((operation.invoked, until.max(before)));
        }
    }

    fn end(&mut self, operation: &Operation, at: u64, offset: Offset) {
        self.first_done = self.first_done.or(Some(at));
        if matches!(operation.action, Action::Reset { .. }) {
            let operation = OperationIndex(operation.invoked);
            let here = Reset { operation, offset };
            let before = self.resets.last().map(|(_, before)| *before);
            let later = before.filter(|before| before.operation > operation);
            self.resets.push((at, later.unwrap_or(here)));
        }
    }

    /// The last reset that had happened before event `index`.
    pub(super) fn last_reset(&self, index: u64) -> Option<Reset> {
        let count = self.resets.partition_point(|(at, _)| *at < index);
        Some(self.resets.get(count.checked_sub(1)?)?.1)
    }

    /// Whether the group's offset can have been in `offsets` at some time after `reset`, if any, and before
    /// event `index`.
    pub(super) fn may_stand(
        &self,
        offsets: RangeInclusive<Offset>,
        reset: Option<Reset>,
        index: u64,
    ) -> bool {
        let since = reset.map_or(0, |reset| reset.operation.0);
        self.tried.range(offsets).any(|(_, tried)| {
            let count = tried.partition_point(|(began, _)| *began < index);
            let last = count.checked_sub(1).and_then(|last| tried.get(last));
            last.is_some_and(|(_, until)| *until > since)
        })
    }
}
