//! Random access to partitions, for tools that browse a topic instead of consuming it.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{ErrorCode, Offset, TopicPartition, limits};
use floe_record::{BatchError, BatchRecords, Compression, StampedBatch};
use floe_rpc::{Fetch, FetchPart, FetchPartReply};

use crate::connection::Connections;
use crate::consumer::records_of;
use crate::error::Cause;
use crate::routing::{Call, RetryState, is_final};
use crate::{Client, Error, Message};

/// The timeout of one fetch request to one node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may wait for stored records that it must first load from the bucket, or find memory for.
const LOAD_WAIT_MS: u32 = 2_000;
/// A piece ends after the batch with which it has decompressed this much, because batches can expand a thousandfold.
const DECODED_BYTES_MAX: usize = 64 << 20;
/// A piece ends, even inside a batch, once its messages and their lists of headers take this much memory.
const MESSAGES_BYTES_MAX: usize = 16 << 20;

/// A chunk of consecutive records from one partition. Returned by [`PieceReader::read`].
#[derive(Clone, Debug)]
pub struct Piece {
    /// The records, in offset order.
    pub messages: Vec<Message>,
    /// The offset at which the next chunk starts.
    pub next_offset: Offset,
    /// The first offset that the partition still holds.
    pub log_start_offset: Offset,
    /// The last stable offset, which is the high watermark unless a transaction is open.
    pub high_watermark: Offset,
}

/// Reads chunks of partitions at arbitrary offsets. Returned by [`Client::pieces`]. Clones share
/// their connections.
#[derive(Clone)]
pub struct PieceReader {
    client: Client,
    connections: Connections,
}

impl PieceReader {
    pub(crate) fn new(client: Client) -> Self {
        let connections = Connections::new(Arc::clone(&client.core.dialler));
        Self {
            client,
            connections,
        }
    }

    /// Reads about `bytes_max` bytes of records, starting at `offset`. Returns at least one batch
    /// if one is available, or the first part of a batch with very many records or headers. Waits for records that are
    /// stored in the bucket, but not for new ones. This method is cancel safe.
    ///
    /// # Errors
    /// `NotFound`, `OutOfRange`, `Corrupt`, `Unavailable`.
    pub async fn read(
        &self,
        target: &TopicPartition,
        offset: Offset,
        bytes_max: usize,
        timeout: Duration,
    ) -> Result<Piece, Error> {
        let TopicPartition { topic, partition } = target;
        let known = self.client.core.layouts.topic(topic);
        let mut layout = match known {
            Some(layout) => layout,
            None => self.client.fresh_layout_of(topic, false, timeout).await?,
        };
        let mut retry = RetryState::new(&self.client, timeout);
        let mut is_loading = false;
        loop {
            let key = layout.key(*partition)?;
            let bytes_max =
                u32::try_from(bytes_max.min(limits::FRAME_BYTES_MAX)).unwrap_or(u32::MAX);
            let fetch = Fetch {
                wait_ms_max: if is_loading { LOAD_WAIT_MS } else { 0 },
                min_bytes: is_loading.into(),
                bytes_max,
                parts: vec![FetchPart {
                    key,
                    offset,
                    bytes_max,
                    owner: None,
                }],
            };
            let error = match self.client.core.layouts.leader(key) {
                None => self.client.core.layouts.missing_leader(key),
                Some((_, _, addr)) => {
                    let ask = |call: Call| call.fetch(fetch);
                    let timeout = retry.left().min(ATTEMPT_TIMEOUT);
                    let asked = self.connections.ask(&addr, timeout, false, ask).await;
                    let piece = match asked {
                        Ok(replies) => self.piece(target, offset, replies).await,
                        Err(error) => Err(error),
                    };
                    match piece {
                        // Callers would take an empty piece for the end of the records.
                        Ok(piece)
                            if piece.next_offset <= offset && offset < piece.high_watermark =>
                        {
                            is_loading = true;
                            Error::from(Cause::NotLoaded { offset })
                        }
                        Err(error) if is_stale(&error) || !is_final(&error) => error,
                        outcome => return outcome,
                    }
                }
            };
            retry
                .pause(error)
                .await
                .map_err(|error| error.in_partition(topic, *partition))?;
            // Refresh the topic's metadata, and fail if the topic was deleted. Other refresh errors are ignored
            // here, because they recur in the next attempt.
            match self
                .client
                .fresh_layout_of(topic, false, retry.left())
                .await
            {
                Ok(fresh) => layout = fresh,
                Err(error) if is_final(&error) => return Err(error),
                Err(_) => {}
            }
        }
    }

    async fn piece(
        &self,
        target: &TopicPartition,
        wanted: Offset,
        replies: Vec<FetchPartReply>,
    ) -> Result<Piece, Error> {
        let TopicPartition { topic, partition } = target;
        let in_partition = |error: Error| error.in_partition(topic, *partition);
        let reply = replies.into_iter().next().ok_or(Cause::Answer)?;
        let (log_start_offset, high_watermark) = (reply.log_start_offset, reply.high_watermark);
        let batches = reply.outcome.map_err(|failure| match failure.code {
            ErrorCode::OffsetOutOfRange => in_partition(Error::from(Cause::OutOfRange {
                offset: wanted,
                log_start_offset,
                high_watermark,
            })),
            _ => {
                if let Some(hint) = &failure.leader {
                    self.client.core.layouts.learn(reply.key, hint);
                }
                in_partition(Error::refused(&failure, None))
            }
        })?;

        let mut piece = Piece {
            messages: Vec::new(),
            next_offset: wanted,
            log_start_offset,
            high_watermark,
        };
        let batches: Vec<_> = batches.into_iter().map(|it| it.into_batch()).collect();
        let is_uncompressed = batches
            .iter()
            .flatten()
            .all(|it| it.header().compression() == Ok(Compression::None));

        let target = target.clone();
        let limits_headers = self.client.core.limits_headers;
        let decode = move || match piece.fill(&target, batches, limits_headers) {
            Ok(()) => Ok(piece),
            Err(source) => Err(Error::from(Cause::Corrupt {
                offset: piece.next_offset,
                source,
            })),
        };
        if is_uncompressed {
            return decode().map_err(in_partition);
        }

        // The console reads pieces inside a node, whose heartbeats must not wait for decompression.
        let decoded = self.client.core.env.spawn.compute(decode).await;
        decoded.map_err(|_| Cause::Closed)?.map_err(in_partition)
    }
}

impl Piece {
    /// Adds the records from `next_offset` on.
    fn fill(
        &mut self,
        target: &TopicPartition,
        batches: Vec<Result<StampedBatch, BatchError>>,
        limits_headers: bool,
    ) -> Result<(), BatchError> {
        let topic = Arc::new(target.topic.clone());
        let wanted = self.next_offset;
        let mut decoded_bytes = 0;
        let mut messages_bytes = 0;

        for batch in batches {
            let batch = batch?;
            let records = records_of(&batch)?;
            decoded_bytes += records.as_ref().map_or(0, BatchRecords::payload_bytes);

            // The first batch may begin below the wanted offset.
            for record in records
                .into_iter()
                .flatten()
                .filter(|it| it.offset >= wanted)
            {
                let offset = record.offset;
                self.next_offset = offset;

                messages_bytes += size_of::<Message>() + record.headers.decoded_bytes();
                if messages_bytes > MESSAGES_BYTES_MAX && !self.messages.is_empty() {
                    return Ok(());
                }
                if limits_headers {
                    record.headers.check_count()?;
                }

                self.messages.push(Message {
                    topic: Arc::clone(&topic),
                    partition: target.partition,
                    offset,
                    leader_epoch: batch.leader_epoch(),
                    timestamp_ms: record.timestamp_ms,
                    key: record.key,
                    value: record.value,
                    headers: record.headers.to_vec(),
                });
            }

            self.next_offset = batch.next_offset();
            if decoded_bytes >= DECODED_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }
}

/// Whether the error suggests that the cached topic id is stale, because the topic may have been recreated.
fn is_stale(error: &Error) -> bool {
    error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}

impl std::fmt::Debug for PieceReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PieceReader").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{LeaderEpoch, PartitionIndex, TopicName};
    use floe_record::{BatchBuilder, HEADERS_MAX, Header, Record};

    use super::*;

    fn filled(
        batches: Vec<Result<StampedBatch, BatchError>>,
        limits_headers: bool,
    ) -> Result<Piece, BatchError> {
        let target = TopicPartition {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionIndex(0),
        };
        let mut piece = Piece {
            messages: Vec::new(),
            next_offset: Offset(0),
            log_start_offset: Offset(0),
            high_watermark: Offset(12),
        };
        piece.fill(&target, batches, limits_headers).map(|()| piece)
    }

    #[test]
    fn a_stored_record_is_read_with_all_its_headers_unless_they_are_limited() {
        let count = HEADERS_MAX + 1;
        let header = Header {
            key: bytes::Bytes::new(),
            value: None,
        };
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            headers: vec![header; count],
            ..Record::default()
        });
        let batch = StampedBatch::split(builder.build()).unwrap();

        let piece = filled(vec![Ok(batch.clone())], false).unwrap();
        assert_eq!(piece.messages[0].headers.len(), count);

        let refusal = filled(vec![Ok(batch)], true).err();
        assert_eq!(refusal, Some(BatchError::TooManyHeaders { count }));
    }

    #[test]
    fn a_piece_of_batches_that_expand_greatly_ends_early() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.push(&Record {
            value: Some(vec![0; DECODED_BYTES_MAX / 8].into()),
            ..Record::default()
        });
        let mut batch = StampedBatch::split(builder.build()).unwrap();
        let batches = (0..12).map(|offset| {
            batch.stamp(Offset(offset), LeaderEpoch(0));
            Ok(batch.clone())
        });

        let piece = filled(batches.collect(), false).unwrap();
        assert_eq!(piece.messages.len(), 8);
        assert_eq!(piece.next_offset, Offset(8));
    }
}
