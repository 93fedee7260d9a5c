//! Reads consecutive partitions of a pass at the same time, so that a lagging consumer waits for the disk once for all.
//!
//! Invariants:
//! - A partition joins only if the response has room for its whole size limit beside the limits of the others. Results are
//!   accepted in the order of the request, so the limits apply as if they had been read in sequence.
//! - A partition joins only with memory from the first quarter of the fetch budget, because from half on, all responses shrink.

use std::collections::btree_map::Values;
use std::iter::Peekable;

use floe_journal::FetchKind;
use futures::future::join_all;

use super::{PlannedRead, ReadPass, Target, reserved_bytes};
use crate::features::fetch::session::Place;
use crate::features::fetch::{FetchOptions, Fetching};

/// One fetch can use all turns at the disk. More reads would only wait.
const READS_MAX: usize = 32;

/// The targets that a pass has not reached yet.
pub(super) type Remaining<'a> = Peekable<Values<'a, Place, Target>>;

impl PlannedRead<'_> {
    /// Whether the following partitions should be read together with this one.
    pub(super) fn is_worth_overlapping(&self) -> bool {
        let log = self.partition.log();
        self.asked > 0 && log.fetch_kind(self.part.offset, self.asked) == FetchKind::Concurrent
    }
}

impl ReadPass {
    /// Reads `first` together with as many of the `remaining` targets as can join it.
    pub(super) async fn read_concurrently<'a>(
        &mut self,
        fetching: &Fetching,
        request: FetchOptions,
        first: PlannedRead<'a>,
        remaining: &mut Remaining<'a>,
        is_last: bool,
    ) {
        let mut room_bytes = self.bytes_max.saturating_sub(self.bytes + first.asked);
        let mut reads = vec![first];
        while reads.len() < READS_MAX
            && let Some(&target) = remaining.peek()
            && let Some(read) = plan_beside(fetching, request, target, room_bytes)
        {
            room_bytes -= read.asked;
            reads.push(read);
            remaining.next();
        }

        let running = reads.iter().map(|read| read.run(&fetching.core, is_last));
        let results = join_all(running).await;

        for (read, found) in reads.into_iter().zip(results) {
            self.accept(fetching, read, found);
        }
    }
}

/// Plans the read of `target`, unless it must wait for those that leave `room_bytes` of the response.
fn plan_beside<'a>(
    fetching: &Fetching,
    request: FetchOptions,
    target: &'a Target,
    room_bytes: usize,
) -> Option<PlannedRead<'a>> {
    let mut read = target.plan(fetching, request).ok()?;
    if !read.has_new_records() {
        return Some(read);
    }

    let asked = read.part.bytes_max as usize;
    let fits = (1..=room_bytes).contains(&asked);
    if !fits || read.partition.log().fetch_kind(read.part.offset, asked) == FetchKind::Sequential {
        return None;
    }

    let budget = &fetching.core.fetch_budget;
    let bytes = reserved_bytes(&fetching.core, read.partition, asked);
    if budget.bytes_in_use() + bytes > budget.bytes_max() / 4 {
        return None;
    }

    read.permit = Some(budget.take(None, bytes)?);
    read.asked = asked;
    Some(read)
}
