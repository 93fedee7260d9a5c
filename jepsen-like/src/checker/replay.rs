//! Replays a history so that a check knows what had certainly happened before each operation began.
//!
//! Invariant: when `later` receives an operation, `earlier` has received exactly the successful operations that
//! completed before its invocation. Concurrent operations may have happened in either order, so no check
//! compares them.

use crate::{Operation, Stage};

/// The indices of the successful operations, in order of completion.
pub(super) fn completions(operations: &[Operation]) -> Vec<usize> {
    let places = operations.iter().enumerate();
    let ok = places.filter(|(_, operation)| operation.outcome == Stage::Ok);
    let mut order: Vec<(u64, usize)> = ok
        .filter_map(|(place, operation)| Some((operation.completed?, place)))
        .collect();
    order.sort_unstable();
    order.into_iter().map(|(_, place)| place).collect()
}

/// Passes each operation to `later` in order of invocation. Before that, passes to `earlier` every successful
/// operation that had completed by then.
pub(super) fn replay<'a, S>(
    operations: &'a [Operation],
    completions: &[usize],
    state: &mut S,
    mut earlier: impl FnMut(&mut S, &'a Operation),
    mut later: impl FnMut(&mut S, &'a Operation),
) {
    let completed = completions
        .iter()
        .filter_map(|place| operations.get(*place));
    let mut completed = completed.peekable();
    for operation in operations {
        let has_happened = |before: &&Operation| {
            before
                .completed
                .is_some_and(|index| index < operation.invoked)
        };
        while let Some(before) = completed.next_if(has_happened) {
            earlier(state, before);
        }
        later(state, operation);
    }
}
