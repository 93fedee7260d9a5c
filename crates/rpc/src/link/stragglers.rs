//! Finds a data connection that is far slower than its siblings, such as one whose path drops packets (ADR 2).
//!
//! All connections of a link share the peer's disk, which stores appends in the order of their arrival. If a later call
//! on a sibling is answered much sooner, the disk therefore does not explain the wait.
//!
//! Invariants:
//! - Only the calls in flight are kept, so the link's window bounds this state.
//! - A link replaces at most one connection per `REPLACEMENT_INTERVAL`, so a wrong verdict costs little.

use std::time::Duration;

/// A call straggles if it takes this many times as long as a sibling would have taken for as many bytes.
const SLOWER_FACTOR: u32 = 8;
/// A follower holds back the reply to a call for a second if one of its groups is stuck.
const WAIT_MIN: Duration = Duration::from_secs(2);
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(10);

/// Identifies a call of a link. Later calls have higher ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallId(u64);

struct Call {
    id: CallId,
    connection: usize,
    sent_at: Duration,
    size_bytes: usize,
    /// The size of this call and of those that were ahead of it on its connection.
    queue_bytes: usize,
    /// When it begins to straggle, once a sibling has overtaken it.
    overdue_at: Option<Duration>,
}

/// The calls that a link has in flight.
#[derive(Default)]
pub(super) struct Stragglers {
    calls: Vec<Call>,
    last_id: CallId,
    may_replace_at: Duration,
}

impl Stragglers {
    pub(super) fn note_sent(
        &mut self,
        connection: usize,
        size_bytes: usize,
        now: Duration,
    ) -> CallId {
        let ahead = self.calls.iter().filter(|it| it.connection == connection);
        let ahead_bytes: usize = ahead.map(|call| call.size_bytes).sum();

        self.last_id.0 += 1;
        self.calls.push(Call {
            id: self.last_id,
            connection,
            sent_at: now,
            size_bytes,
            queue_bytes: ahead_bytes + size_bytes,
            overdue_at: None,
        });
        self.last_id
    }

    /// Records the end of a call. Only one whose entries the peer `has_stored` shows the speed of its connection.
    pub(super) fn note_finished(&mut self, id: CallId, has_stored: bool, now: Duration) {
        let Some(position) = self.calls.iter().position(|call| call.id == id) else {
            return;
        };
        let finished = self.calls.remove(position);
        if !has_stored {
            return;
        }

        let latency = now.saturating_sub(finished.sent_at);
        let earlier = self.calls[..position].iter_mut();
        for call in earlier.filter(|call| call.connection != finished.connection) {
            let size_ratio = call.queue_bytes.div_ceil(finished.size_bytes.max(1));
            let size_ratio = u32::try_from(size_ratio).unwrap_or(u32::MAX);
            let allowed = latency.saturating_mul(size_ratio.saturating_mul(SLOWER_FACTOR));

            let overdue_at = call.sent_at.saturating_add(allowed.max(WAIT_MIN));
            call.overdue_at = Some(call.overdue_at.map_or(overdue_at, |at| at.min(overdue_at)));
        }
    }

    /// When a connection must be replaced unless its calls end first.
    pub(super) fn due_at(&self) -> Option<Duration> {
        let first = self.calls.iter().filter_map(|call| call.overdue_at).min()?;
        Some(first.max(self.may_replace_at))
    }

    /// Returns the connection that must be replaced now, if there is one.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<usize> {
        let is_overdue = |call: &&Call| call.overdue_at.is_some_and(|at| at <= now);
        let connection = self.calls.iter().find(is_overdue)?.connection;
        if now < self.may_replace_at {
            return None;
        }

        self.may_replace_at = now + REPLACEMENT_INTERVAL;
        Some(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const MS: Duration = Duration::from_millis(1);

    /// Sends a call of 1 MiB on connection 0, and then another one that is answered after `latency`.
    fn due_after(connection: usize, size_bytes: usize, latency: Duration) -> Option<Duration> {
        let mut stragglers = Stragglers::default();
        stragglers.note_sent(0, MIB, Duration::ZERO);

        let later = stragglers.note_sent(connection, size_bytes, Duration::ZERO);
        stragglers.note_finished(later, true, latency);
        stragglers.due_at()
    }

    #[test]
    fn a_call_straggles_only_if_a_sibling_is_much_faster_for_its_size() {
        assert_eq!(due_after(1, MIB, 10 * MS), Some(WAIT_MIN));
        assert_eq!(due_after(1, MIB, 1000 * MS), Some(8000 * MS));
        assert_eq!(due_after(1, MIB / 100, 10 * MS), Some(8080 * MS));
        assert_eq!(due_after(0, MIB, 10 * MS), None);
    }

    #[test]
    fn earlier_calls_and_refusals_prove_nothing() {
        let mut stragglers = Stragglers::default();
        let earlier = stragglers.note_sent(1, MIB, Duration::ZERO);
        stragglers.note_sent(0, MIB, MS);
        let refused = stragglers.note_sent(1, MIB, MS);

        stragglers.note_finished(earlier, true, 2 * MS);
        stragglers.note_finished(refused, false, 2 * MS);
        assert_eq!(stragglers.due_at(), None);
    }

    #[test]
    fn replacements_are_spaced_and_finished_calls_leave_nothing_behind() {
        let mut stragglers = Stragglers::default();
        let ids = [0, 1, 2].map(|connection| stragglers.note_sent(connection, MIB, Duration::ZERO));
        stragglers.note_finished(ids[2], true, MS);

        assert_eq!(stragglers.take_due(WAIT_MIN / 2), None);
        assert_eq!(stragglers.take_due(WAIT_MIN), Some(0));
        stragglers.note_finished(ids[0], false, WAIT_MIN);

        let next_at = WAIT_MIN + REPLACEMENT_INTERVAL;
        assert_eq!(stragglers.take_due(WAIT_MIN), None);
        assert_eq!(stragglers.due_at(), Some(next_at));
        assert_eq!(stragglers.take_due(next_at), Some(1));

        stragglers.note_finished(ids[1], false, next_at);
        assert!(stragglers.calls.is_empty());
    }
}
