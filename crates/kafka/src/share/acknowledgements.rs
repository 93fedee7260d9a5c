//! Validates and applies the acknowledgements in a request.
//!
//! Invariant: if one batch of a partition is malformed, none of that partition's takes effect.

use std::collections::BTreeMap;

use floe_broker::api::{Acknowledgement, Outcome, PartitionKey, ShareSession};
use floe_kafka_codec::messages::{AcknowledgementBatch, ShareTopic};
use floe_model::{Offset, TopicId};
use futures::future::join_all;

use super::{Fault, key_of};
use crate::context::RequestContext;
use crate::errors::admin::AdminError;

/// Kafka's numbers for the types of acknowledgements.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
/// No group can lock more records of a partition.
const RANGES_MAX: usize = 10_000;

pub(crate) type Results = Vec<(PartitionKey, Result<(), Fault>)>;

fn outcome_of(kind: i8, may_renew: bool) -> Result<Outcome, &'static str> {
    match kind {
        GAP | ACCEPT => Ok(Outcome::Accept),
        RELEASE => Ok(Outcome::Release { delay_ms: None }),
        REJECT => Ok(Outcome::Reject { reason: None }),
        RENEW if may_renew => Ok(Outcome::Renew),
        RENEW => Err("a renewal needs IsRenewAck"),
        _ => Err("the type of an acknowledgement is unknown"),
    }
}

fn decode<'a>(
    batches: impl Iterator<Item = &'a AcknowledgementBatch>,
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, &'static str> {
    let mut all = Vec::<Acknowledgement>::new();
    let mut floor = 0;
    for batch in batches {
        let first = batch.first_offset;
        let types = &batch.acknowledge_types;
        if first < floor || batch.last_offset < first {
            return Err("the offsets of acknowledgements must ascend without overlapping");
        }
        floor = batch
            .last_offset
            .checked_add(1)
            .ok_or("an offset is too large")?;

        let each = match i64::try_from(types.len()) {
            Ok(1) => floor - first,
            Ok(count) if count == floor - first => 1,
            _ => return Err("a batch of acknowledgements needs one type, or one for each offset"),
        };

        for (place, &kind) in (0..).zip(types) {
            let start = Offset(first + place);
            let outcome = outcome_of(kind, may_renew)?;
            let adjacent = all
                .last_mut()
                .filter(|it| it.offsets.end == start && it.outcome == outcome);
            match adjacent {
                Some(last) => last.offsets.end = start + each,
                None => all.push(Acknowledgement {
                    offsets: start..start + each,
                    outcome,
                }),
            }
            if all.len() > RANGES_MAX {
                return Err("the request has more acknowledgements than a partition has locks");
            }
        }
    }

    Ok(all)
}

pub(crate) fn has_any(topics: &[ShareTopic]) -> bool {
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|it| !it.acknowledgement_batches.is_empty())
}

/// Applies the acknowledgements. The returned future resolves when they are committed.
pub(crate) async fn apply(
    cx: &RequestContext,
    session: &ShareSession,
    topics: &[ShareTopic],
    denied: &BTreeMap<TopicId, Fault>,
    may_renew: bool,
) -> impl Future<Output = Results> + use<> {
    let mut by_partition = BTreeMap::<PartitionKey, Vec<&AcknowledgementBatch>>::new();
    for topic in topics {
        for partition in topic
            .partitions
            .iter()
            .filter(|it| !it.acknowledgement_batches.is_empty())
        {
            let key = key_of(topic.topic_id, partition.partition_index);
            by_partition
                .entry(key)
                .or_default()
                .extend(&partition.acknowledgement_batches);
        }
    }

    let mut commits = Vec::with_capacity(by_partition.len());
    for (key, batches) in by_partition {
        let decoded = decode(batches.into_iter(), may_renew);
        let commit = match (denied.get(&key.topic_id), decoded) {
            (Some(fault), _) => Err(fault.clone()),
            (None, Err(reason)) => Err(Fault::Gateway(AdminError::invalid(reason))),
            (None, Ok(all)) => cx
                .broker()
                .share_acknowledge(session, key, &all)
                .await
                .map_err(Fault::Broker),
        };
        commits.push(async move { (key, async { commit?.await.map_err(Fault::Broker) }.await) });
    }

    join_all(commits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(batches: &[(i64, i64, &[i8])]) -> Result<Vec<(i64, i64)>, &'static str> {
        let batch = |&(first_offset, last_offset, types): &(_, _, &[i8])| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        };
        let batches: Vec<_> = batches.iter().map(batch).collect();
        Ok(decode(batches.iter(), false)?
            .iter()
            .map(|it| (it.offsets.start.0, it.offsets.end.0))
            .collect())
    }

    #[test]
    fn equal_neighbors_are_merged_and_a_range_is_not_expanded() {
        let batches: [(_, _, &[i8]); 2] = [
            (0, 3, &[ACCEPT, GAP, RELEASE, ACCEPT]),
            (4, 1 << 62, &[ACCEPT]),
        ];
        assert_eq!(
            decoded(&batches),
            Ok(vec![(0, 2), (2, 3), (3, (1 << 62) + 1)])
        );
    }

    #[test]
    fn malformed_batches_are_refused() {
        let wrong: [&[(i64, i64, &[i8])]; 8] = [
            &[(-1, 0, &[ACCEPT])],
            &[(2, 1, &[ACCEPT])],
            &[(0, i64::MAX, &[ACCEPT])],
            &[(0, 2, &[ACCEPT]), (2, 3, &[ACCEPT])],
            &[(0, 2, &[ACCEPT, ACCEPT])],
            &[(0, 0, &[])],
            &[(0, 0, &[5])],
            &[(0, 0, &[RENEW])],
        ];
        assert_eq!(wrong.map(|it| decoded(it).is_err()), [true; 8]);
    }
}
