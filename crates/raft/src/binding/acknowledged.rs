//! Records the votes and appends that the other replicas of a Raft group acknowledged to this one.
//!
//! Raft assumes that a replica never loses what it acknowledged, but a disk can be damaged or
//! restored from a backup. These records detect that case when a replica restarts.
//!
//! The records also confirm linearizable reads. Openraft's own confirmation can be stale, because openraft attributes a
//! reply to the newest request that ends at the same entry, even if that request was never sent. Each read therefore
//! increments a counter, the *round*, and each request records the round in which it was sent.
//!
//! Invariants:
//! - A healthy replica's term never decreases, and within one term its log never gets shorter. A
//!   replica that restarts with less than it acknowledged has lost data.
//! - An acknowledgement is recorded when the reply arrives, before openraft counts it.
//! - A reply is ignored if the replica restarted and had its log checked while the reply was in
//!   flight, because the acknowledged data may be gone.
//! - Only replies to requests sent in a read's round, or in a later one, confirm the read.

use std::sync::atomic::{AtomicU64, Ordering};

use floe_model::{LogId, ReplicaId, Term};
use floe_rpc::LogEnd;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The acknowledgements that this replica received from the other replicas of its group.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements {
    /// One entry per replica. A group has only a few replicas, so a vector is enough.
    replicas: Mutex<Vec<Acknowledgement>>,
    /// The newest round of read confirmations.
    round: AtomicU64,
    round_answered: Notify,
}

/// The values of two counters at the time when a request was sent to a replica. They show whether the reply is outdated
/// when it arrives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestStamp {
    /// How often this node had checked, after a restart of the replica, that the replica's log had lost no data.
    checks: u64,
    round: u64,
}

#[derive(Debug)]
struct Acknowledgement {
    replica: ReplicaId,
    /// The newest term in which the replica acknowledged a vote or an append.
    term: Term,
    /// The last entry that the replica acknowledged in that term, if this node was the leader.
    end: Option<LogId>,
    /// The last entry that the replica had when it voted for this node in `term`, if the local log has that entry too.
    /// If another candidate wins the term, the replica may have to truncate the entry.
    voted_at: Option<LogId>,
    checks: u64,
    /// Identifies the newest append for which the replica accepted this node as leader: the append's term, and its
    /// round (a counter that each linearizable read increments).
    followed: (Term, u64),
    /// The newest term in which the replica accepted a part of a snapshot, and the most bytes of one transfer in it.
    transferred: (Term, u64),
}

impl Acknowledgements {
    /// Captures the counters that later show whether a reply from `replica` is outdated. Call this before sending a
    /// vote request or an append to `replica`.
    pub(crate) fn ask(&self, replica: ReplicaId) -> RequestStamp {
        let replicas = self.replicas.lock();
        let known = replicas.iter().find(|known| known.replica == replica);
        RequestStamp {
            checks: known.map_or(0, |known| known.checks),
            round: self.round.load(Ordering::SeqCst),
        }
    }

    /// Starts a new confirmation round for a linearizable read.
    pub(crate) fn begin_round(&self) -> u64 {
        self.round.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Records that `replica` answered an append and accepted this node as the leader of `term`.
    pub(crate) fn note_followed(&self, replica: ReplicaId, asked: RequestStamp, term: Term) {
        let mut replicas = self.replicas.lock();
        let acknowledgement = entry(&mut replicas, replica);
        if acknowledgement.followed < (term, asked.round) {
            acknowledgement.followed = (term, asked.round);
            self.round_answered.notify_waiters();
        }
    }

    /// Waits until a majority, as defined by `is_majority`, has accepted this node as the leader of `term`. Only
    /// replies to requests that were sent after `begin_round` returned `round` are counted.
    pub(crate) async fn confirmed(
        &self,
        round: u64,
        term: Term,
        is_majority: impl Fn(&[ReplicaId]) -> bool,
    ) {
        loop {
            let answered = self.round_answered.notified();
            let followers: Vec<_> = {
                let replicas = self.replicas.lock();
                let is_fresh =
                    |one: &&Acknowledgement| one.followed.0 >= term && one.followed.1 >= round;
                replicas
                    .iter()
                    .filter(is_fresh)
                    .map(|one| one.replica)
                    .collect()
            };
            if is_majority(&followers) {
                return;
            }
            answered.await;
        }
    }

    /// Records that `replica` voted for this node in `term` with a log that ended at `voted_at`.
    /// Returns `false` if the vote is stale because the replica has restarted since.
    pub(crate) fn note_vote(
        &self,
        replica: ReplicaId,
        asked: RequestStamp,
        term: Term,
        voted_at: Option<LogId>,
    ) -> bool {
        let counts = self.note(replica, asked, term, None);
        let mut replicas = self.replicas.lock();
        let acknowledgement = entry(&mut replicas, replica);
        if counts && acknowledgement.term == term {
            acknowledgement.voted_at = voted_at;
        }
        counts
    }

    /// Records that `replica` acknowledged its log up to `end` in `term`. Returns `false` if the
    /// acknowledgement is stale because the replica has restarted since.
    pub(crate) fn note(
        &self,
        replica: ReplicaId,
        asked: RequestStamp,
        term: Term,
        end: Option<LogId>,
    ) -> bool {
        let mut replicas = self.replicas.lock();
        let acknowledgement = entry(&mut replicas, replica);
        if acknowledgement.checks != asked.checks {
            return false;
        }
        if term > acknowledgement.term {
            (
                acknowledgement.term,
                acknowledgement.end,
                acknowledgement.voted_at,
            ) = (term, end, None);
        } else if term == acknowledgement.term {
            acknowledgement.end = acknowledgement.end.max(end);
        }
        true
    }

    /// The last entry that `replica` is known to have in its log, if this node leads in `term`.
    pub(crate) fn end(&self, replica: ReplicaId, term: Term) -> Option<LogId> {
        let replicas = self.replicas.lock();
        let known = replicas.iter().find(|known| known.replica == replica);
        let known = known.filter(|known| known.term == term)?;
        known.end.max(known.voted_at)
    }

    /// Records that `replica` has accepted the first `sent_bytes` of a snapshot, including its compacted segments.
    pub(crate) fn note_transferred(&self, replica: ReplicaId, term: Term, sent_bytes: u64) {
        let mut replicas = self.replicas.lock();
        let acknowledgement = entry(&mut replicas, replica);
        acknowledgement.transferred = acknowledgement.transferred.max((term, sent_bytes));
    }

    /// A number that grows whenever a replica gets further in `term`. Repeating a failed transfer does not change it.
    pub(crate) fn caught_up(&self, term: Term) -> u64 {
        let reached = |known: &Acknowledgement| {
            let end = known.end.filter(|_| known.term == term);
            let (transferred_in, sent_bytes) = known.transferred;
            let sent_bytes = if transferred_in == term {
                sent_bytes
            } else {
                0
            };
            end.map_or(0, |end| end.index.0).saturating_add(sent_bytes)
        };
        self.replicas
            .lock()
            .iter()
            .map(reached)
            .fold(0, u64::saturating_add)
    }

    /// Whether a restarted replica has lost a vote or entries that it acknowledged to this node.
    pub(crate) fn is_lost(&self, restarted: &LogEnd) -> bool {
        let mut replicas = self.replicas.lock();
        let acknowledgement = entry(&mut replicas, restarted.replica);
        acknowledgement.checks += 1;
        // Compare logs only within one term: a later leader may have truncated the acknowledged
        // entries.
        restarted.term < acknowledgement.term
            || (restarted.term == acknowledgement.term
                && restarted.last_log_id < acknowledgement.end)
    }
}

fn entry(replicas: &mut Vec<Acknowledgement>, replica: ReplicaId) -> &mut Acknowledgement {
    let index = replicas.iter().position(|known| known.replica == replica);
    let index = index.unwrap_or_else(|| {
        replicas.push(Acknowledgement {
            replica,
            term: Term(0),
            end: None,
            voted_at: None,
            checks: 0,
            followed: (Term(0), 0),
            transferred: (Term(0), 0),
        });
        replicas.len() - 1
    });
    &mut replicas[index]
}

#[cfg(test)]
mod tests {
    use floe_model::{LogIndex, RaftGroupId};

    use super::*;

    const REPLICA: ReplicaId = ReplicaId(7);

    fn id(term: u64, index: u64) -> LogId {
        LogId {
            term: Term(term),
            index: LogIndex(index),
        }
    }

    fn restarted(term: u64, last_log_id: Option<LogId>) -> LogEnd {
        LogEnd {
            group: RaftGroupId(1000),
            replica: REPLICA,
            term: Term(term),
            last_log_id,
        }
    }

    fn noted(acknowledged: &Acknowledgements, term: u64, end: Option<LogId>) -> bool {
        let asked = acknowledged.ask(REPLICA);
        acknowledged.note(REPLICA, asked, Term(term), end)
    }

    #[test]
    fn only_new_entries_and_the_longest_transfer_count_as_catching_up() {
        let acknowledged = Acknowledgements::default();
        let mut before = 0;
        let mut has_grown = || {
            let now = acknowledged.caught_up(Term(2));
            now > std::mem::replace(&mut before, now)
        };
        noted(&acknowledged, 1, Some(id(1, 50)));
        acknowledged.note_transferred(REPLICA, Term(1), 900);
        assert!(!has_grown(), "an earlier term");
        for (sent_bytes, is_further) in [
            (100, true),
            (200, true),
            (100, false),
            (200, false),
            (300, true),
        ] {
            acknowledged.note_transferred(REPLICA, Term(2), sent_bytes);
            assert_eq!(has_grown(), is_further, "{sent_bytes} bytes");
        }
        for (index, is_further) in [(5, true), (5, false), (6, true)] {
            noted(&acknowledged, 2, Some(id(1, index)));
            assert_eq!(has_grown(), is_further, "index {index}");
        }
    }

    #[test]
    fn a_log_that_ends_before_what_it_acknowledged_is_lost() {
        let acknowledged = Acknowledgements::default();
        assert!(noted(&acknowledged, 2, Some(id(2, 9))));
        assert!(noted(&acknowledged, 2, Some(id(2, 5))));
        assert!(acknowledged.is_lost(&restarted(2, Some(id(2, 8)))));
        assert!(acknowledged.is_lost(&restarted(2, None)));
        assert!(!acknowledged.is_lost(&restarted(2, Some(id(2, 9)))));
        assert!(!acknowledged.is_lost(&restarted(2, Some(id(2, 12)))));
    }

    #[test]
    fn a_log_cut_by_a_later_leader_is_not_lost() {
        let acknowledged = Acknowledgements::default();
        noted(&acknowledged, 2, Some(id(2, 9)));
        assert!(!acknowledged.is_lost(&restarted(3, Some(id(2, 5)))));
        // If this node leads again, only acknowledgements of the new term count.
        noted(&acknowledged, 4, Some(id(2, 4)));
        assert!(!acknowledged.is_lost(&restarted(4, Some(id(2, 5)))));
    }

    #[test]
    fn a_log_that_another_leader_of_the_voted_term_cut_is_not_lost() {
        let acknowledged = Acknowledgements::default();
        let asked = acknowledged.ask(REPLICA);
        assert!(acknowledged.note_vote(REPLICA, asked, Term(2), Some(id(1, 9))));
        assert_eq!(acknowledged.end(REPLICA, Term(2)), Some(id(1, 9)));
        assert_eq!(acknowledged.end(REPLICA, Term(3)), None);
        assert!(!acknowledged.is_lost(&restarted(2, Some(id(1, 5)))));
        assert!(acknowledged.is_lost(&restarted(1, Some(id(1, 9)))));
    }

    #[test]
    fn a_disk_that_forgot_a_vote_it_gave_is_lost() {
        let acknowledged = Acknowledgements::default();
        noted(&acknowledged, 5, None);
        assert!(acknowledged.is_lost(&restarted(4, Some(id(4, 100)))));
        assert!(!acknowledged.is_lost(&restarted(5, None)));
    }

    #[tokio::test]
    async fn a_read_is_confirmed_only_by_a_request_that_was_sent_after_it() {
        let acknowledged = Acknowledgements::default();
        let before = acknowledged.ask(REPLICA);
        let round = acknowledged.begin_round();
        let confirmed = acknowledged.confirmed(round, Term(2), |all| all.contains(&REPLICA));
        let mut confirmed = std::pin::pin!(confirmed);
        acknowledged.note_followed(REPLICA, acknowledged.ask(REPLICA), Term(1));
        assert!(futures::poll!(&mut confirmed).is_pending());
        acknowledged.note_followed(REPLICA, before, Term(2));
        assert!(futures::poll!(&mut confirmed).is_pending());
        acknowledged.note_followed(REPLICA, acknowledged.ask(REPLICA), Term(2));
        assert!(futures::poll!(&mut confirmed).is_ready());
    }

    #[test]
    fn a_reply_from_before_the_check_is_void() {
        let acknowledged = Acknowledgements::default();
        let asked = acknowledged.ask(REPLICA);
        assert!(!acknowledged.is_lost(&restarted(2, Some(id(2, 1)))));
        assert!(!acknowledged.note(REPLICA, asked, Term(2), Some(id(2, 3))));
        assert!(noted(&acknowledged, 2, Some(id(2, 2))));
        assert!(!acknowledged.is_lost(&restarted(2, Some(id(2, 2)))));
    }
}
