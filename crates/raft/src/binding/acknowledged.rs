//! What the other replicas of a group acknowledged to this one.
//!
//! An acknowledged append or vote is on the disk of the one that gave it: from then on its term
//! never falls, and within one term its log never ends earlier, because the one leader of that
//! term never takes back what it gave. So a replica that comes back with less has lost something.
//! It is noted where the reply arrives, before openraft counts it. A reply that was on its way
//! while the replica restarted and its log was checked is void: what it promises may be gone.
//!
//! Linearizable reads are confirmed here as well. Openraft credits a reply with the time of the newest request
//! that ends at the same entry, even if that request was never sent, so its confirmation can be stale. Each read
//! therefore begins a round, and only replies to requests sent in that round or a later one confirm it.

use std::sync::atomic::{AtomicU64, Ordering};

use floe_model::{LogId, ReplicaId, Term};
use floe_rpc::LogEnd;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The acknowledgements that one replica got from the others of its group.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements {
    /// Few: a group has a handful of replicas.
    replicas: Mutex<Vec<Promise>>,
    /// The newest round of reads.
    round: AtomicU64,
    round_answered: Notify,
}

/// The moment at which a request was sent to a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked {
    /// How often the replica's log had been checked.
    checks: u64,
    round: u64,
}

#[derive(Debug)]
struct Promise {
    replica: ReplicaId,
    /// The newest term in which it acknowledged anything.
    term: Term,
    /// The furthest entry that it acknowledged to the leader of that term, if that was us.
    end: Option<LogId>,
    /// Where its log ended when it voted for us in that term, if we have that entry. If another replica wins
    /// the term, the voter may have to truncate that entry.
    voted_at: Option<LogId>,
    checks: u64,
    /// The term and the round of the newest append for which it accepted this replica as its leader.
    followed: (Term, u64),
}

impl Acknowledgements {
    /// To be called before `replica` is asked for what it may acknowledge.
    pub(crate) fn ask(&self, replica: ReplicaId) -> Asked {
        let replicas = self.replicas.lock();
        let known = replicas.iter().find(|known| known.replica == replica);
        Asked {
            checks: known.map_or(0, |known| known.checks),
            round: self.round.load(Ordering::SeqCst),
        }
    }

    /// Begins a round for a read.
    pub(crate) fn begin_round(&self) -> u64 {
        self.round.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// `replica` answered an append as a follower of this replica in `term`.
    pub(crate) fn note_followed(&self, replica: ReplicaId, asked: Asked, term: Term) {
        let mut replicas = self.replicas.lock();
        let promised = entry(&mut replicas, replica);
        if promised.followed < (term, asked.round) {
            promised.followed = (term, asked.round);
            self.round_answered.notify_waiters();
        }
    }

    /// Waits until `is_majority` holds for the replicas that followed this one in `term` after `round` began.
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
                let is_fresh = |one: &&Promise| one.followed.0 >= term && one.followed.1 >= round;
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

    /// `replica` voted for us in `term`, and its log ended with `voted_at`, which we have. Returns
    /// whether that counts.
    pub(crate) fn note_vote(
        &self,
        replica: ReplicaId,
        asked: Asked,
        term: Term,
        voted_at: Option<LogId>,
    ) -> bool {
        let counts = self.note(replica, asked, term, None);
        let mut replicas = self.replicas.lock();
        let promised = entry(&mut replicas, replica);
        if counts && promised.term == term {
            promised.voted_at = voted_at;
        }
        counts
    }

    /// `replica` acknowledged in `term` its log up to `end`. Returns whether that counts.
    pub(crate) fn note(
        &self,
        replica: ReplicaId,
        asked: Asked,
        term: Term,
        end: Option<LogId>,
    ) -> bool {
        let mut replicas = self.replicas.lock();
        let promised = entry(&mut replicas, replica);
        if promised.checks != asked.checks {
            return false;
        }
        if term > promised.term {
            (promised.term, promised.end, promised.voted_at) = (term, end, None);
        } else if term == promised.term {
            promised.end = promised.end.max(end);
        }
        true
    }

    /// The furthest entry that `replica` is known to have in its log, if we lead in `term`.
    pub(crate) fn end(&self, replica: ReplicaId, term: Term) -> Option<LogId> {
        let replicas = self.replicas.lock();
        let known = replicas.iter().find(|known| known.replica == replica);
        let known = known.filter(|known| known.term == term)?;
        known.end.max(known.voted_at)
    }

    /// Whether a restarted replica lacks anything that it acknowledged here.
    pub(crate) fn is_lost(&self, restarted: &LogEnd) -> bool {
        let mut replicas = self.replicas.lock();
        let promised = entry(&mut replicas, restarted.replica);
        promised.checks += 1;
        // In a later term another leader may have had it drop what it acknowledged to us.
        restarted.term < promised.term
            || (restarted.term == promised.term && restarted.last_log_id < promised.end)
    }
}

fn entry(replicas: &mut Vec<Promise>, replica: ReplicaId) -> &mut Promise {
    let place = replicas.iter().position(|known| known.replica == replica);
    let place = place.unwrap_or_else(|| {
        replicas.push(Promise {
            replica,
            term: Term(0),
            end: None,
            voted_at: None,
            checks: 0,
            followed: (Term(0), 0),
        });
        replicas.len() - 1
    });
    &mut replicas[place]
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
        // Nor when this node leads again: what counts is what it acknowledged in the new term.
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
