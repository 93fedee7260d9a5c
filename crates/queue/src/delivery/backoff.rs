//! Computes the pauses after a failed delivery.
//!
//! Invariant: jitter only shortens a pause, so the longest backoff remains a limit.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::time::Duration;

use floe_model::Offset;

use super::{Becoming, Delivery, Lock, Now, Rules};
use crate::ranges::{first_of, length};
use crate::{Backoff, Step};

const DELAY_MAX_MS: u32 = 12 * 3_600_000;
/// Records that fail together get at most this many different pauses, because each takes a step and a range.
const JITTERED_PARTS_MAX: u64 = 16;

fn doubled_ms(earlier_failures: u16, rules: &Rules) -> u32 {
    let first = Duration::from_millis(rules.backoff_ms.into());
    let max = Duration::from_millis(rules.backoff_max_ms.into());

    let delay = floe_model::Backoff::new(first, max).delay_after(earlier_failures.into());
    u32::try_from(delay.as_millis()).unwrap_or(u32::MAX)
}

impl Delivery {
    /// Counts a failure of records that have deliveries left. A consumer's own `delay_ms` gets no jitter.
    pub(super) fn retry(
        &mut self,
        mut offsets: Range<Offset>,
        lock: Lock,
        delay_ms: Option<u32>,
        rules: &Rules,
        now: Now,
    ) -> Vec<Step> {
        self.committing.insert(offsets.clone(), Becoming::Open);

        let fail = |offsets, length_ms| Step::Fail {
            offsets,
            failures: lock.failures.saturating_add(1),
            backoff: Backoff::starting(now.wall_ms, length_ms),
        };
        if let Some(delay_ms) = delay_ms {
            return vec![fail(offsets, delay_ms.min(DELAY_MAX_MS))];
        }

        let longest_ms = doubled_ms(lock.failures, rules);
        let spread_ms = u64::from(longest_ms) * u64::from(rules.jitter_percent.min(100)) / 100;
        if spread_ms == 0 {
            return vec![fail(offsets, longest_ms)];
        }

        // A hash spreads the pauses as well as a random number, and keeps this crate deterministic.
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let part_records = length(&offsets).div_ceil(JITTERED_PARTS_MAX);
        let mut steps = Vec::new();
        while !offsets.is_empty() {
            let part = first_of(&offsets, part_records);
            let hash = hasher.hash_one((part.start.0, lock.holder.0, now.monotonic_ms));
            let jitter_ms = (hash % (spread_ms + 1)) as u32;

            offsets.start = part.end;
            steps.push(fail(part, longest_ms - jitter_ms));
        }
        steps
    }
}
