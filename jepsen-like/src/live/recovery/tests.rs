//! What a history says of consumers that are served again after the faults, and of those that are not.

use std::io::BufReader;
use std::sync::Arc;

use floe_client::{Offset, PartitionIndex};
use floe_env::{Env, SimClock};

use super::*;
use crate::live::{FOLLOWERS, Follower};
use crate::{
    AnomalyKind, Doubt, Header, Key, Plan, PolledValues, Report, SCHEMA, SentValue, Stage, Verdict,
    check, read_history,
};

const PARTITION: PartitionIndex = PartitionIndex(0);

/// One topic with one producer that is always served.
struct Run {
    dir: tempfile::TempDir,
    book: Book,
    pulse: Pulse,
}

impl Run {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let header = Header {
            schema: SCHEMA,
            seed: 1,
            version: "0".to_owned(),
            plan: Plan {
                coverage_min: coverage_min(FOLLOWERS.len()),
                ..Plan::default()
            },
        };
        let env = Env {
            clock: Arc::new(SimClock::new(0)),
            ..Env::real().unwrap()
        };
        Self {
            book: Book::open(&dir.path().join("history"), &header, &env).unwrap(),
            pulse: Pulse::new("t", 1, &FOLLOWERS),
            dir,
        }
    }

    fn key() -> Key {
        Key("t/0".to_owned())
    }

    /// One record after the other, each consumed by all but `stuck`.
    async fn work(&self, stuck: &[Follower]) {
        let process = self.book.new_process();
        for place in 0..i64::MAX {
            let (value, offset) = (u64::try_from(place).unwrap(), Offset(place));
            let sent = |offset| {
                Action::Send(vec![SentValue {
                    key: Self::key(),
                    value,
                    offset,
                }])
            };
            let open = self.book.begin(process, sent(None));
            self.book.end(open, Stage::Ok, sent(Some(offset)), None);
            self.pulse.acked(PARTITION, offset, self.book.elapsed());
            for follower in FOLLOWERS.iter().filter(|one| !stuck.contains(one)) {
                self.pulse.reached(*follower, PARTITION, offset + 1);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Reads everything, and judges.
    fn judge(self) -> Report {
        let end = self.pulse.front()[&PARTITION];
        let ends = || Action::Drain([(Self::key(), end)].into());
        let draining = self.book.begin(self.book.new_process(), ends());
        let polled = (0..end.0).map(|place| (Offset(place), u64::try_from(place).unwrap()));
        let polled: PolledValues = [(Self::key(), polled.collect())].into();
        self.book
            .note(self.book.new_process(), Action::Poll(polled));
        self.book.end(draining, Stage::Ok, ends(), None);
        self.book.finish().unwrap();
        let file = std::fs::File::open(self.dir.path().join("history")).unwrap();
        check(&read_history(BufReader::new(file)).unwrap())
    }
}

async fn recovered(stuck: &[Follower]) -> Report {
    let run = Run::new();
    let pulses = [&run.pulse];
    tokio::select! {
        () = run.work(stuck) => {}
        () = come_back(&run.book, &pulses, Duration::from_secs(30)) => {}
    }
    run.judge()
}

#[tokio::test(start_paused = true)]
async fn a_run_whose_consumers_catch_up_after_the_faults_is_valid() {
    let report = recovered(&[]).await;
    assert_eq!(report.verdict, Verdict::Valid, "{report:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_reader_or_a_group_that_stays_stuck_after_the_faults_is_an_anomaly() {
    for stuck in FOLLOWERS {
        let report = recovered(&[stuck]).await;
        assert_eq!(report.verdict, Verdict::Invalid);
        let troubles = &report.anomalies[&AnomalyKind::Trouble];
        assert_eq!(troubles.count, 1, "{troubles:?}");
        let said = format!("{troubles:?}");
        assert!(said.contains(&stuck.to_string()), "{said}");
    }
    let report = recovered(&FOLLOWERS).await;
    let troubles = &report.anomalies[&AnomalyKind::Trouble];
    assert_eq!(troubles.count, FOLLOWERS.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_nobody_is_seen_to_consume_after_the_faults_shows_nothing() {
    let run = Run::new();
    let working = run.work(&FOLLOWERS);
    drop(tokio::time::timeout(Duration::from_secs(5), working).await);
    let report = run.judge();
    assert_eq!(report.verdict, Verdict::Unknown);
    let missed = Doubt::CoverageMissed {
        what: CAUGHT_UP.to_owned(),
        seen: 0,
        planned: FOLLOWERS.len() as u64,
    };
    assert!(report.doubts.contains(&missed), "{report:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_stays_silent_after_the_faults_is_named_with_its_topic() {
    let run = Run::new();
    come_back(&run.book, &[&run.pulse], Duration::from_secs(30)).await;
    let troubles = run.book.troubles();
    assert!(troubles[0].contains("a partition of t"), "{troubles:?}");
}
