//! The positions of applications on a standby: queues, trims, and offsets that are deleted or beyond the end.

use floe_model::GroupName;

use super::relay::{RESTRICTED_QUEUE, Relay};
use super::*;

const QUEUE: &str = "mailer";
const LIMIT: &str = "share.delivery.count.limit";

impl Site {
    pub(super) async fn log_start(&self) -> i64 {
        let starts = self.admin().offsets(TOPIC, Start::Start).await.unwrap();
        starts[&PartitionIndex(0)].unwrap().0
    }

    pub(super) async fn status_says(&self, text: &str) {
        eventually(text, async || {
            let status = self.admin().mirrors().await.unwrap();
            status[0].problems.iter().any(|it| it.contains(text))
        })
        .await;
    }

    /// Waits for a whole round that begins after this call.
    async fn copies_positions(&self) {
        let now_ms = self.admin().mirrors().await.unwrap()[0].at_ms;
        eventually("a round", async || {
            self.admin().mirrors().await.unwrap()[0].offsets_read_at_ms > Some(now_ms)
        })
        .await;
    }

    async fn set_queue(&self, start: i64) {
        let request = self.admin().alter_queue(QUEUE).create().topic(TOPIC);
        request
            .config(LIMIT, "7")
            .config("share.auto.offset.reset", "latest")
            .send()
            .await
            .unwrap();

        let partition = TopicPartition::new(TOPIC, 0).unwrap();
        self.admin()
            .reset_queue(QUEUE, &[(partition, Offset(start))])
            .await
            .unwrap();
    }

    async fn queue_start(&self) -> Option<i64> {
        let queue = self.admin().describe_queue(QUEUE).await.ok()?;
        Some(queue.topics.first()?.partitions[0]?.start_offset.0)
    }

    async fn queue_reaches(&self, start: i64) {
        eventually(&format!("the queue at {start}"), async || {
            self.queue_start().await == Some(start)
        })
        .await;
    }

    async fn wait_for(&self, group: &str) -> Result<MirrorOutcome, String> {
        self.change(MirrorAction::CopyGroup(GroupName::new(group).unwrap()))
            .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_follows_until_a_worker_joins_it_and_then_follows_back() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a", "b", "c"]).await;
    old.set_queue(1).await;
    new.add(Vec::new()).await.unwrap();
    new.queue_reaches(1).await;
    let settings = new.admin().describe_queue(QUEUE).await.unwrap().settings;
    assert!(
        settings
            .iter()
            .any(|it| it.name == LIMIT && it.value == "7"),
        "{settings:?}"
    );

    for start in [0, 2] {
        old.set_queue(start).await;
        new.queue_reaches(start).await;
    }
    assert_eq!(new.wait_for(QUEUE).await, Ok(MirrorOutcome::Copied(1)));

    let mut jobs = new.client.queue(QUEUE).build().await.unwrap();
    let job = jobs.try_next().await.unwrap().unwrap();
    assert_eq!(job.message().offset, Offset(2));
    job.ack().await.unwrap();
    jobs.close().await;

    old.set_queue(1).await;
    new.status_says("it is used in this cluster").await;
    new.copies_positions().await;
    assert_eq!(new.queue_start().await, Some(3));

    new.fail_over().await;
    let mut former = old.client.queue(QUEUE).build().await.unwrap();
    former
        .try_next()
        .await
        .unwrap()
        .unwrap()
        .ack()
        .await
        .unwrap();
    old.point_at(&new);
    old.add(Vec::new()).await.unwrap();

    old.status_says("while it has members").await;
    old.refuses_to_promote("while it has members").await;
    former.close().await;
    old.queue_reaches(3).await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trims_queues_and_offsets_wait_for_the_output_in_a_new_topic() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a", "b", "c"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(3).await;

    old.admin()
        .create_topic("ordered")
        .partitions(1)
        .send()
        .await
        .unwrap();
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let written = transaction.enqueue("ordered", Record::new("output")).await;
    written.unwrap().await.unwrap();

    old.admin()
        .trim(TOPIC, PartitionIndex(0), Offset(1))
        .await
        .unwrap();
    old.commit(2).await;
    old.set_queue(2).await;
    new.status_says("wait for the records of ordered/0").await;

    // The leader has seen the trim once it has copied these.
    for end in [4, 5] {
        old.write(&["later"]).await;
        new.reaches_offset(end).await;
    }
    new.queue_reaches(0).await;
    eventually("the first record", async || {
        new.committed().await == Some(0)
    })
    .await;
    assert_eq!(new.log_start().await, 0);

    transaction.commit().await.unwrap();
    new.copies_positions().await;
    new.queue_reaches(2).await;
    assert_eq!((new.log_start().await, new.committed().await), (1, Some(2)));

    // A replay does not wait.
    let mut transaction = producer.begin().await.unwrap();
    let written = transaction.enqueue("ordered", Record::new("output")).await;
    written.unwrap().await.unwrap();
    old.commit(1).await;
    old.set_queue(1).await;
    new.queue_reaches(1).await;
    eventually("the reset", async || new.committed().await == Some(1)).await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_records_are_deleted_while_the_trims_wait() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    old.admin()
        .create_topic("ordered")
        .partitions(1)
        .send()
        .await
        .unwrap();
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let written = transaction.enqueue("ordered", Record::new("output")).await;
    written.unwrap().await.unwrap();
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(1).await;

    old.admin()
        .alter_topic(TOPIC)
        .config("retention.ms", "1")
        .send()
        .await
        .unwrap();
    eventually("the retention", async || new.log_start().await == 1).await;
    new.status_says("wait for the records of ordered/0").await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offset_beyond_the_end_is_lowered_and_deleted_groups_lose_their_copies() {
    let (old, mut new) = Site::pair(1, &[]).await;
    old.write(&["a", "b"]).await;
    old.commit(5_000).await;
    old.set_queue(1).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(2).await;
    assert_eq!(new.wait_for("billing").await, Ok(MirrorOutcome::Copied(1)));
    assert_eq!(new.committed().await, Some(2));
    new.queue_reaches(1).await;

    // The new controller has never seen these groups at the source.
    new.kill(1).await;
    for group in ["billing", QUEUE] {
        old.admin().delete_group(group).await.unwrap();
    }
    new.restart(1).await;
    new.copies_positions().await;
    assert_eq!(new.committed().await, None);
    eventually("no queue", async || {
        new.admin().queues().await.unwrap().is_empty()
    })
    .await;

    // The copy of a topic that the source deletes keeps its positions.
    old.commit(1).await;
    old.set_queue(1).await;
    new.copies_positions().await;
    old.admin().delete_topic(TOPIC).await.unwrap();
    new.copies_positions().await;
    new.copies_positions().await;
    assert_eq!(
        (new.committed().await, new.queue_start().await),
        (Some(1), Some(1))
    );
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_without_settings_prevents_a_promotion_until_it_is_configured() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    old.admin()
        .alter_queue(RESTRICTED_QUEUE)
        .create()
        .topic(TOPIC)
        .send()
        .await
        .unwrap();

    let relay = Relay::changing(&old, |_, _| {}).await;
    relay.mirror_into(&new).await;
    new.status_says("follows without its settings").await;
    new.refuses_to_promote("would discard failed jobs").await;

    new.admin()
        .alter_queue(RESTRICTED_QUEUE)
        .config(LIMIT, "7")
        .send()
        .await
        .unwrap();
    new.refuses_to_promote("or set errors.deadletterqueue.topic.name here")
        .await;

    new.admin()
        .alter_queue(RESTRICTED_QUEUE)
        .config("errors.deadletterqueue.topic.name", "")
        .send()
        .await
        .unwrap();
    new.begin_promotion(100, 25_000).await;
    assert_eq!(new.cutover().await, 1);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ordered_queue_keeps_its_order_after_a_failover() {
    let (old, new) = Site::pair(1, &[]).await;
    let producer = old.client.producer(TOPIC).build().await.unwrap();
    for key in ["a", "a", "a", "b"] {
        producer.send(Record::new("job").key(key)).await.unwrap();
    }
    old.set_queue(1).await;
    let queue = old.admin().alter_queue(QUEUE);
    let queue = queue.config("share.key.ordering.enable", "true");
    queue.send().await.unwrap();

    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(4).await;
    new.queue_reaches(1).await;
    new.fail_over().await;

    let mut jobs = new.client.queue(QUEUE).in_flight(8).build().await.unwrap();
    let first = jobs.try_next().await.unwrap().unwrap();
    let second = jobs.try_next().await.unwrap().unwrap();
    assert_eq!(first.message().offset, Offset(1));
    assert_eq!(second.message().offset, Offset(3));

    first.ack().await.unwrap();
    let third = jobs.try_next().await.unwrap().unwrap();
    assert_eq!(third.message().offset, Offset(2));
    old.stop(new).await;
}
