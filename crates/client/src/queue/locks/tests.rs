//! The life of one lock, with leaders that the tests play.

use floe_model::{PartitionIndex, TopicId};
use tokio::sync::oneshot;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const RECORD_ID: RecordId = RecordId {
    key: PartitionKey {
        topic_id: TopicId([1; 16]),
        partition: PartitionIndex(0),
    },
    offset: Offset(7),
};

fn grant(addr: &str) -> Grant {
    Grant {
        addr: addr.into(),
        connection: None,
    }
}

fn not_locked() -> Error {
    Error::code_error(ErrorCode::FencedToken)
}

/// A job that the node "a" has delivered, and that may run for three hours.
struct Running {
    locks: Locks,
    id: u64,
    lost: CancellationToken,
    now: Duration,
}

impl Running {
    fn start() -> Self {
        let now = Duration::ZERO;
        let mut locks = Locks::new(3 * HOUR);
        let (id, lost) = locks.fetched(RECORD_ID, 1, &grant("a"), now).unwrap();
        Self {
            locks,
            id,
            lost,
            now,
        }
    }

    fn review(&mut self, after: Duration, leader: &str) -> Review {
        self.now += after;
        self.locks.review(|_| Some(leader.into()), self.now)
    }

    fn finish(&mut self, outcome: JobOutcome) -> oneshot::Receiver<Result<(), Error>> {
        let (reply, done) = oneshot::channel();
        self.locks.finish(self.id, outcome, Some(reply), self.now);
        done
    }

    fn acknowledgement(&mut self, addr: &str) -> Option<LockOperation> {
        self.locks
            .take_outbox()
            .acknowledgements
            .remove(addr)?
            .pop()
    }

    fn move_to_b(&mut self, answer: Result<&Grant, Error>, supports_claims: bool) {
        self.review(LATE_AFTER, "b");
        let claims = self.locks.take_outbox().claims.remove("b").unwrap();
        self.locks
            .claimed(&claims[0], answer, supports_claims, self.now);
    }

    fn is_new_job_from(&mut self, addr: &str) -> bool {
        self.locks
            .fetched(RECORD_ID, 2, &grant(addr), self.now)
            .is_some()
    }
}

#[test]
fn renewals_last_as_long_as_configured_and_then_the_record_gets_another_job() {
    let mut job = Running::start();
    job.review(2 * HOUR, "a");
    let renewal = job.acknowledgement("a").unwrap();
    job.locks.acknowledged(&renewal, Ok(()));

    job.review(HOUR, "a");
    assert!(job.acknowledgement("a").is_none());
    assert!(job.is_new_job_from("a"));

    let stored = job.finish(JobOutcome::Accept).try_recv().unwrap();
    assert_eq!(stored.unwrap_err().kind(), ErrorKind::Fenced);
    assert!(job.acknowledgement("a").is_none());
}

#[test]
fn an_outcome_that_a_hanging_leader_does_not_answer_goes_to_its_successor() {
    let mut job = Running::start();
    let mut done = job.finish(JobOutcome::Accept);
    let unanswered = job.acknowledgement("a").unwrap();
    assert!(job.review(LATE_AFTER, "a").is_layout_suspect);

    job.move_to_b(Ok(&grant("b")), true);
    job.locks.acknowledged(&unanswered, Err(not_locked()));
    let repeated = job.acknowledgement("b").unwrap();
    assert_eq!(repeated.outcome, JobOutcome::Accept);

    job.locks.acknowledged(&repeated, Ok(()));
    done.try_recv().unwrap().unwrap();
    assert!(job.locks.all.is_empty() && job.locks.by_record.is_empty());
}

#[test]
fn a_refused_claim_loses_the_job_and_an_outage_does_not() {
    let mut job = Running::start();
    job.move_to_b(Err(Error::code_error(ErrorCode::NotLeader)), true);
    assert!(!job.lost.is_cancelled());

    job.move_to_b(Err(not_locked()), true);
    assert!(job.lost.is_cancelled());

    assert!(!job.is_new_job_from("b"));
    drop(job.finish(JobOutcome::Retry(None)));
    assert_eq!(
        job.acknowledgement("b").unwrap().outcome,
        JobOutcome::Return
    );
}

#[test]
fn an_outcome_gives_up_on_a_partition_without_a_leader() {
    let mut job = Running::start();
    job.move_to_b(Err(Error::code_error(ErrorCode::ShuttingDown)), true);
    let mut done = job.finish(JobOutcome::Accept);

    job.review(OUTCOME_TIMEOUT, "b");
    let error = done.try_recv().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

#[test]
fn with_an_older_leader_the_job_continues_only_if_a_fetch_returns_its_record() {
    for is_fetched in [true, false] {
        let mut job = Running::start();
        job.move_to_b(Err(not_locked()), false);
        assert_eq!(job.review(Duration::ZERO, "b").refetches, 1);

        if is_fetched {
            assert!(!job.is_new_job_from("b"));
        }
        assert_eq!(job.review(REFETCH_TIMEOUT, "b").refetches, 0);
        assert_eq!(job.lost.is_cancelled(), !is_fetched);
    }
}

#[test]
fn a_retry_that_overtakes_the_answer_to_its_release_is_a_new_job() {
    for answer in [Ok(()), Err(Error::code_error(ErrorCode::Timeout))] {
        let mut job = Running::start();
        let mut done = job.finish(JobOutcome::Retry(None));
        let release = job.acknowledgement("a").unwrap();
        assert!(job.is_new_job_from("a"));

        job.locks.acknowledged(&release, answer.clone());
        assert_eq!(done.try_recv().unwrap().is_ok(), answer.is_ok());
        assert_eq!(
            (job.locks.undecided(), job.locks.pending_outcomes()),
            (1, 0)
        );
        assert!(!job.is_new_job_from("a"));
    }
}
