//! Reads what a cluster has of the pipelines: all committed records, and where each application would resume.
//!
//! Invariant: the positions are read before the records, so a running application never appears ahead of its output.

use std::collections::{BTreeMap, BTreeSet};

use floe_client::{Client, Error, ErrorKind, Offset, Start, TopicName, TopicPartition};
use futures::future::join_all;

use super::{ABORTED, GROUP, INBOX, Id, ORDERS, Place, QUEUE, TASKS, TIMEOUT, TOPICS, id_of};
use crate::workload::RETRY;
use crate::workload::queue::retrying;

const PIECE_BYTES: usize = 1 << 20;

/// The contents of a cluster.
#[derive(Default)]
pub struct Inventory {
    pub(super) logs: BTreeMap<Place, Log>,
    /// The first offset of each input that its application has not passed.
    pub(super) positions: BTreeMap<Place, Offset>,
}

/// The committed records of one partition.
#[derive(Default)]
pub(super) struct Log {
    pub(super) ids: BTreeMap<Offset, Id>,
    pub(super) shows_aborted: bool,
}

impl Inventory {
    /// Reads everything, however long it takes.
    pub async fn take(client: &Client) -> Self {
        let positions = positions(client).await;
        let topics =
            join_all(TOPICS.map(|topic| retrying(move || read_topic(client, topic)))).await;

        Self {
            logs: topics.into_iter().flatten().collect(),
            positions,
        }
    }

    /// The number of input offsets that the applications have passed.
    pub fn passed_count(&self) -> u64 {
        self.positions.values().map(|it| it.0.unsigned_abs()).sum()
    }

    pub(super) fn ids_in(&self, topics: &[&str]) -> BTreeSet<Id> {
        let logs = self
            .logs
            .iter()
            .filter(|(place, _)| topics.contains(&place.topic));
        logs.flat_map(|(_, log)| log.ids.values().copied())
            .collect()
    }
}

/// Waits until the applications have passed all their inputs.
pub async fn await_processing(client: &Client) {
    let admin = client.admin().timeout(TIMEOUT);

    for topic in [ORDERS, TASKS, INBOX] {
        let starts = retrying(|| admin.offsets(topic, Start::Start)).await;
        for (index, end) in retrying(|| admin.offsets(topic, Start::End)).await {
            let place = Place {
                topic,
                partition: index.0,
            };
            while positions(client)
                .await
                .get(&place)
                .copied()
                .max(starts[&index])
                < end
            {
                tracing::debug!(%place, ?end, "an input is not processed yet");
                tokio::time::sleep(RETRY * 2).await;
            }
        }
    }
}

async fn positions(client: &Client) -> BTreeMap<Place, Offset> {
    loop {
        if let Some(positions) = retrying(|| try_positions(client)).await {
            return positions;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Returns `None` if a leader has not answered.
async fn try_positions(client: &Client) -> Result<Option<BTreeMap<Place, Offset>>, Error> {
    let admin = client.admin().timeout(TIMEOUT);
    let mut positions = BTreeMap::new();

    let committed = match admin.group_offsets(GROUP).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        committed => committed?,
    };
    for one in committed {
        let place = Place {
            topic: ORDERS,
            partition: one.key.partition.0,
        };
        positions.insert(place, one.offset);
    }

    let queue = admin.describe_queue(QUEUE).await?;
    for (partition, progress) in (0..).zip(queue.topics.iter().flat_map(|it| &it.partitions)) {
        let Some(progress) = progress else {
            return Ok(None);
        };
        positions.insert(
            Place {
                topic: TASKS,
                partition,
            },
            progress.start_offset,
        );
    }

    for start in admin
        .offsets(INBOX, Start::Start)
        .await?
        .into_values()
        .flatten()
    {
        positions.insert(Place::first_of(INBOX), start);
    }
    Ok(Some(positions))
}

async fn read_topic(client: &Client, topic: &'static str) -> Result<BTreeMap<Place, Log>, Error> {
    let admin = client.admin().timeout(TIMEOUT);
    let starts = admin.offsets(topic, Start::Start).await?;
    let reader = client.pieces();
    let mut logs = BTreeMap::new();

    for (partition, end) in admin.offsets(topic, Start::End).await? {
        let target = TopicPartition {
            topic: TopicName::new(topic).expect("a valid name"),
            partition,
        };
        let mut log = Log::default();
        let mut next = starts[&partition].unwrap_or_default();

        while Some(next) < end {
            let piece = reader.read(&target, next, PIECE_BYTES, TIMEOUT).await?;
            for message in &piece.messages {
                log.shows_aborted |= message.value.as_deref() == Some(ABORTED.as_bytes());
                log.ids
                    .extend(id_of(message).map(|id| (message.offset, id)));
            }
            next = piece.next_offset;
        }
        logs.insert(
            Place {
                topic,
                partition: partition.0,
            },
            log,
        );
    }
    Ok(logs)
}
