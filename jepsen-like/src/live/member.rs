//! A group member that reads its assigned partitions, commits its positions, and occasionally leaves the group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_client::{Client, Consumer, Offset, RebalanceEvent, RebalanceEvents, TopicPartition};
use floe_env::Rng;

use super::Follower;
use super::run::{FETCH_WAIT, RETRY, Run, poll};
use crate::{Action, Join, Key, PolledValues, Protocol, Stage};

const CLOSE_LIMIT: Duration = Duration::from_secs(10);

/// Consumes as a member of `group` until the run is over. The `session` timeout should be short, so that faults
/// outlast it.
pub async fn consume<R: Run>(run: &R, client: &Client, group: &str, session: Duration, rng: &Rng) {
    while !run.is_over() {
        let builder = client.consumer(group).topics([run.topic()]);
        let builder = builder.session_timeout(session).rebalance_timeout(session);
        let builder = builder.manual_commit().fetch_wait(FETCH_WAIT);
        let joined = tokio::select! {
            biased;
            joined = builder.build() => joined,
            () = run.over() => return,
        };
        match joined {
            Ok(consumer) => membership(run, group, consumer, rng).await,
            Err(error) => {
                tracing::debug!(%error, "no member");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// One membership, from joining to leaving.
async fn membership<R: Run>(run: &R, group: &str, mut consumer: Consumer, rng: &Rng) {
    let mut member = Member {
        run,
        group,
        process: run.book().new_process(),
        events: consumer.rebalance_events(),
        read: BTreeMap::new(),
        is_behind: false,
    };
    member.subscribe();
    for _ in 0..run.polls(rng) {
        if run.is_over() {
            break;
        }
        if !member.poll(&mut consumer).await {
            tokio::time::sleep(RETRY).await;
            return;
        }
        if rng.chance(0.5) {
            member.commit(&mut consumer).await;
        }
        if !member.is_behind {
            run.pause(rng).await;
        }
    }
    if run.is_over() || rng.chance(0.5) {
        // Commits are manual: closing commits what was read, or nothing.
        drop(tokio::time::timeout(CLOSE_LIMIT, consumer.close()).await);
    }
}

struct Member<'a, R> {
    run: &'a R,
    group: &'a str,
    process: u64,
    events: RebalanceEvents,
    /// The next offset of each partition that was read and has not been revoked since.
    read: BTreeMap<TopicPartition, Offset>,
    /// Whether more records were available at the last poll.
    is_behind: bool,
}

impl<R: Run> Member<'_, R> {
    fn subscribe(&self) {
        let (book, topic) = (self.run.book(), self.run.topic().to_owned());
        book.note(self.process, Action::Subscribe(vec![topic]));
        // Record only the group, because the client library does not expose generations or assignments.
        let join = Join {
            group: self.group.to_owned(),
            member: self.process.to_string(),
            generation: 0,
            keys: Vec::new(),
            protocol: Some(Protocol::Native),
        };
        book.note(self.process, Action::Join(join));
    }

    /// Polls briefly. Returns `false` if the membership has ended.
    async fn poll(&mut self, consumer: &mut Consumer) -> bool {
        let book = self.run.book();
        let open = book.begin(self.process, Action::Poll(PolledValues::new()));
        let reading = poll(self.run, consumer).await;
        self.is_behind = reading.is_full;
        let moved = self.moved().await;
        let owned = consumer.assignment();
        for (key, values) in &reading.polled {
            let place = owned.iter().find(|place| self.key(place) == *key);
            if let (Some(place), Some((offset, _))) = (place, values.last()) {
                self.read.insert(place.clone(), *offset + 1);
            }
        }
        let (stage, is_over) = (reading.stage(), reading.error.is_some());
        let error = reading.error.map(|error| error.to_string());
        book.end_moved(open, stage, Action::Poll(reading.polled), error, moved);
        self.run.operation_ended();
        !is_over
    }

    /// The keys that rebalances have moved since the last call.
    async fn moved(&mut self) -> Vec<Key> {
        let mut moved = BTreeSet::new();
        while let Ok(Some(event)) = tokio::time::timeout(Duration::ZERO, self.events.next()).await {
            let (RebalanceEvent::Assigned(places)
            | RebalanceEvent::Revoked(places)
            | RebalanceEvent::Lost(places)) = &event;
            for place in places {
                moved.insert(self.key(place));
                self.read.remove(place);
            }
        }
        moved.into_iter().collect()
    }

    async fn commit(&mut self, consumer: &mut Consumer) {
        let owned: BTreeSet<TopicPartition> = consumer.assignment().into_iter().collect();
        let offsets: Vec<(TopicPartition, Offset)> = self
            .read
            .iter()
            .filter(|(place, _)| owned.contains(place))
            .map(|(place, offset)| (place.clone(), *offset))
            .collect();
        if offsets.is_empty() {
            return;
        }
        let action = || Action::Commit {
            group: self.group.to_owned(),
            generation: 0,
            offsets: offsets
                .iter()
                .map(|(place, offset)| (self.key(place), *offset))
                .collect(),
        };
        let open = self.run.book().begin(self.process, action());
        let (stage, error) = match consumer.commit_offsets(&offsets).await {
            Ok(()) => {
                for (place, offset) in &offsets {
                    self.run.reached(Follower::Group, place.partition, *offset);
                }
                (Stage::Ok, None)
            }
            Err(error) => (Stage::Info, Some(error.to_string())),
        };
        self.run.book().end(open, stage, action(), error);
        self.run.operation_ended();
    }

    fn key(&self, place: &TopicPartition) -> Key {
        self.run.key(place.partition)
    }
}
