//! Drops the futures of the Rust client at each of their first polls, goes on using the objects, and checks the records.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use floe_client::{Change, Client, Consumer, Error, Message, Record, Start};
use floe_testkit::eventually;
use tokio::time::{sleep, timeout};

use crate::rust_fixture::start_floe;

const PATIENCE: Duration = Duration::from_secs(30);
/// A session or transaction timeout that must not be what lets the test continue.
const NEVER: Duration = Duration::from_secs(240);
const RECORDS: usize = 30;

/// Where a future is dropped.
#[derive(Clone, Copy, Debug)]
struct Cut {
    polls: usize,
    /// Whether the client's tasks can run between the last poll and the drop.
    is_late: bool,
}

fn cuts() -> impl Iterator<Item = Cut> {
    (0..6).flat_map(|polls| [false, true].map(|is_late| Cut { polls, is_late }))
}

impl Cut {
    /// Returns `None` if the future was dropped before it had finished.
    async fn of<F: Future>(self, future: F) -> Option<F::Output> {
        let mut future = Box::pin(future);
        let mut left = self.polls;
        let polling = poll_fn(|cx| {
            if left > 0
                && let Poll::Ready(output) = future.as_mut().poll(cx)
            {
                return Poll::Ready(Some(output));
            }
            left = left.saturating_sub(1);
            if left == 0 {
                Poll::Ready(None)
            } else {
                Poll::Pending
            }
        });

        let output = timeout(PATIENCE, polling).await.unwrap();
        if self.is_late && output.is_none() {
            sleep(Duration::from_millis(5)).await;
        }
        output
    }

    /// Like `of`, for a call that must not fail.
    async fn ok<T>(self, future: impl Future<Output = Result<T, Error>>) -> Option<T> {
        self.of(future).await.map(Result::unwrap)
    }
}

pub(crate) fn numbered(number: usize) -> Record {
    Record::new(number.to_string()).key(number.to_string())
}

fn number(message: &Message) -> usize {
    let text = str::from_utf8(message.value.as_ref().unwrap()).unwrap();
    text.parse().unwrap()
}

pub(crate) async fn next(consumer: &mut Consumer) -> Message {
    let message = timeout(PATIENCE, consumer.next()).await.unwrap();
    message.unwrap().unwrap()
}

/// Creates a table of one partition, with the numbers below `count`.
pub(crate) async fn fill(client: &Client, topic: &str, count: usize) {
    let request = client.admin().create_topic(topic).partitions(1);
    let request = request.config("key.index.enable", "true");
    request.send().await.unwrap();

    let producer = client.producer(topic).build().await.unwrap();
    for number in 0..count {
        drop(producer.enqueue(numbered(number)).await.unwrap());
    }
    producer.close().await.unwrap();
}

/// Reads a whole topic, which requires that it has no open transaction.
async fn numbers_in(client: &Client, topic: &str) -> Vec<usize> {
    let producer = client.producer(topic).build().await.unwrap();
    let end = producer.send(numbered(0)).await.unwrap().offset;
    let reader = client.reader().topic(topic, Start::Start);
    let mut reader = reader.build().await.unwrap();

    let mut numbers = Vec::new();
    loop {
        let message = next(&mut reader).await;
        if message.offset == end {
            return numbers;
        }
        numbers.push(number(&message));
    }
}

async fn committed(client: &Client, group: &str) -> usize {
    let offsets = client.admin().group_offsets(group).await.unwrap();
    usize::try_from(offsets.iter().map(|it| it.offset.0).sum::<i64>()).unwrap()
}

#[tokio::test]
async fn every_future_may_be_dropped_at_each_of_its_first_polls() {
    let floe = start_floe().await.unwrap();
    let client = &floe.client;
    fill(client, "input", RECORDS).await;

    Box::pin(consumer(client)).await;
    Box::pin(members(client)).await;
    Box::pin(producers(client)).await;
    Box::pin(transactions(client)).await;
    Box::pin(pipeline(client)).await;
    Box::pin(table(client)).await;
    Box::pin(queue(client)).await;
}

async fn consumer(client: &Client) {
    let builder = client.consumer("one").topics(["input"]).manual_commit();
    let mut consumer = builder.build().await.unwrap();

    let mut received = Vec::new();
    for cut in cuts() {
        cut.of(consumer.wait_for_assignment()).await;
        if let Some(message) = cut.of(consumer.next()).await {
            received.push(number(&message.unwrap().unwrap()));
        }
        let last = next(&mut consumer).await;
        received.push(number(&last));

        let partition = last.topic_partition();
        cut.ok(consumer.commit()).await;
        cut.ok(consumer.commit_offsets(&[(partition.clone(), last.offset)]))
            .await;
        cut.ok(consumer.committed()).await;
        cut.ok(consumer.end_offsets()).await;

        let partitions = [partition];
        if cut
            .ok(consumer.seek_to(&partitions, Start::End))
            .await
            .is_some()
        {
            consumer.seek(&partitions[0], last.offset + 1).unwrap();
        }
    }

    consumer.commit().await.unwrap();
    assert_eq!(received, Vec::from_iter(0..received.len()));
    assert_eq!(committed(client, "one").await, received.len());
}

/// A member that stayed in the group would keep the partition from the next one.
async fn members(client: &Client) {
    let builder = client.consumer("many").topics(["input"]);
    let builder = builder.session_timeout(NEVER).rebalance_timeout(NEVER);
    let handled = RefCell::new(BTreeSet::new());

    for cut in cuts() {
        cut.ok(builder.clone().build()).await;

        let mut consumer = builder.clone().build().await.unwrap();
        let message = next(&mut consumer).await;
        handled.borrow_mut().insert(number(&message));
        if cut.is_late {
            cut.ok(consumer.close()).await;
        } else {
            // Only the first handler finishes.
            let handler = async |later: Message| {
                if later.offset > message.offset + 1 {
                    loop {
                        sleep(Duration::from_millis(1)).await;
                    }
                }
                handled.borrow_mut().insert(number(&later));
                Ok(())
            };
            cut.ok(consumer.process(4, handler)).await;
        }

        eventually("the members to leave", async || {
            let group = client.admin().describe_group("many").await.unwrap();
            group.members.is_empty()
        })
        .await;
    }

    let handled = handled.into_inner();
    assert_eq!(handled, (0..committed(client, "many").await).collect());
}

async fn producers(client: &Client) {
    fill(client, "single", 0).await;
    fill(client, "multi", 0).await;
    // The buffer holds one record, so that `enqueue` waits.
    let builder = client.producer("single").buffer_bytes(1);
    let single = builder.clone().build().await.unwrap();
    let multi = client.multi_topic_producer().buffer_bytes(1);
    let multi = multi.build().await.unwrap();

    let (mut in_single, mut in_multi) = (Vec::new(), Vec::new());
    for (index, cut) in cuts().enumerate() {
        cut.ok(builder.clone().build()).await;
        for number in [3 * index + 1, 3 * index + 2] {
            let delivery = cut.ok(single.enqueue(numbered(number))).await;
            in_single.extend(delivery.map(|_| number));
            let delivery = cut.ok(multi.enqueue("multi", numbered(number))).await;
            in_multi.extend(delivery.map(|_| number));
        }
        cut.ok(single.flush()).await;
        cut.ok(multi.flush()).await;

        // With room in the buffer, the first poll enqueues the record.
        single.flush().await.unwrap();
        cut.ok(single.send(numbered(3 * index + 3))).await;
        in_single.extend((cut.polls > 0).then_some(3 * index + 3));
    }

    for cut in cuts() {
        cut.of(single.clone().close()).await;
        cut.of(multi.clone().close()).await;
    }
    single.close().await.unwrap();
    multi.close().await.unwrap();
    assert_eq!(numbers_in(client, "single").await, in_single);
    assert_eq!(numbers_in(client, "multi").await, in_multi);
}

/// Each transaction writes its number twice, and no later call helps to end it.
async fn transactions(client: &Client) {
    fill(client, "pairs", 0).await;
    let builder = client.transactional_producer("pairs");
    let mut producer = builder.transaction_timeout(NEVER).build().await.unwrap();

    for (index, cut) in cuts().enumerate().filter(|(_, cut)| cut.polls > 0) {
        for (number, is_commit) in [(index, true), (100 + index, false)] {
            let mut transaction = producer.begin().await.unwrap();
            for _ in 0..2 {
                let delivery = transaction.enqueue("pairs", numbered(number)).await;
                delivery.unwrap().await.unwrap();
            }

            let ended = if is_commit {
                cut.ok(transaction.commit()).await
            } else {
                cut.ok(transaction.abort()).await
            };

            let numbers = numbers_in(client, "pairs").await;
            let count = numbers.iter().filter(|it| **it == number).count();
            let is_possible = match count {
                0 => !is_commit || ended.is_none(),
                2 => is_commit,
                _ => false,
            };
            assert!(is_possible, "{count} of {number} after {cut:?}");
        }
    }
}

/// The loop of the manual, which asks for the next message before it begins another transaction.
async fn pipeline(client: &Client) {
    fill(client, "copies", 0).await;
    let builder = client.transactional_producer("copier");
    let mut producer = builder.transaction_timeout(NEVER).build().await.unwrap();
    let builder = client.consumer("copier").topics(["input"]).manual_commit();
    let mut consumer = builder.build().await.unwrap();

    for cut in cuts() {
        let copy = numbered(number(&next(&mut consumer).await));
        drop(cut.ok(producer.begin()).await);

        let mut transaction = producer.begin().await.unwrap();
        if cut
            .ok(transaction.enqueue("copies", copy.clone()))
            .await
            .is_none()
        {
            drop(transaction.enqueue("copies", copy).await.unwrap());
        }
        cut.ok(transaction.commit_with(&mut consumer)).await;
    }

    let copied = number(&next(&mut consumer).await);
    producer.close().await.unwrap();
    assert!(copied > 0);
    assert_eq!(
        numbers_in(client, "copies").await,
        Vec::from_iter(0..copied)
    );
}

async fn table(client: &Client) {
    let request = client.admin().create_topic("table").partitions(2);
    let request = request.config("key.index.enable", "true");
    request.send().await.unwrap();
    let table = client.table("table").await.unwrap();
    let mut watch = table.watch().keys(["key"]).start();

    for (index, cut) in cuts().enumerate() {
        cut.ok(table.put("key", "1000")).await;
        cut.ok(table.delete("key")).await;
        table.put("key", index.to_string()).await.unwrap();
        cut.ok(table.get("key")).await;
        assert_eq!(number(&table.get("key").await.unwrap().unwrap()), index);

        let mut change = cut.of(watch.next()).await.flatten();
        while !matches!(&change, Some(Ok(Change::Record(it))) if number(it) == index) {
            change = Some(timeout(PATIENCE, watch.next()).await.unwrap().unwrap());
        }

        let mut listing = table.list().start();
        let listed = match cut.of(listing.next()).await {
            Some(listed) => listed,
            None => listing.next().await,
        };
        assert_eq!(number(&listed.unwrap().unwrap()), index);
    }
}

async fn queue(client: &Client) {
    let builder = || client.queue("workers").topics(["input"]);
    let mut jobs = builder().build().await.unwrap();
    let mut accepted = Vec::new();

    for cut in cuts() {
        cut.ok(builder().build()).await;
        let job = match cut.ok(jobs.try_next()).await {
            Some(job) => job,
            None => timeout(PATIENCE, jobs.try_next()).await.unwrap().unwrap(),
        };

        let job = job.unwrap();
        accepted.extend((cut.polls > 0).then(|| number(job.message())));
        cut.ok(job.ack()).await;
    }

    // This consumer stays open after its last call was cancelled, and must keep no job from the other one.
    Cut {
        polls: 1,
        is_late: true,
    }
    .ok(jobs.try_next())
    .await;
    let mut other = builder().build().await.unwrap();
    while accepted.len() < RECORDS {
        let job = timeout(PATIENCE, other.next()).await.unwrap();
        let job = job.unwrap().unwrap();
        accepted.push(number(job.message()));
        job.ack().await.unwrap();
    }

    accepted.sort_unstable();
    assert_eq!(accepted, Vec::from_iter(0..RECORDS));
}
