//! Tells a client which partitions have records of its keys, so that it need not send a request to each partition.
//!
//! Invariant: a key is ruled out only by a serving leader that has searched up to its high watermark. The
//! leadership is not confirmed with a majority, because that would cost a round trip for every partition.

use std::sync::Arc;
use std::time::Duration;

use floe_model::PartitionIndex;
use floe_rpc::{KeySelection, Latest, LocateKeys, PartitionKey, Payload};
use futures::future::join_all;

use super::{committed, normalize};
use crate::error::Error;
use crate::features::tables::Tables;

/// How many partitions are searched at a time.
const CONCURRENT_PARTITIONS: usize = 16;
/// The partitions that have not been searched after this time are left to the client.
const SEARCH_LIMIT: Duration = Duration::from_secs(1);

impl Tables {
    /// For each partition, returns the positions of the keys that may have a record there, or `None` if that is unknown.
    pub(crate) async fn locate_keys(
        &self,
        request: LocateKeys,
    ) -> Result<Vec<Option<Vec<u16>>>, Error> {
        self.core.check_serving()?;

        let LocateKeys {
            topic_id,
            partitions,
            keys,
        } = request;
        if partitions.len() > LocateKeys::PARTITIONS_MAX {
            return Err(Error::invalid_request(
                "the request has too many partitions",
            ));
        }

        let key_of = |partition| PartitionKey {
            topic_id,
            partition,
        };
        // A search of the index ignores the partition of the query.
        let mut query = Latest::new(key_of(PartitionIndex(0)), KeySelection::Keys(keys.clone()));
        normalize(&mut query)?;

        let mut located = Vec::with_capacity(partitions.len());
        let searching = async {
            for chunk in partitions.chunks(CONCURRENT_PARTITIONS) {
                let mut searches = Vec::with_capacity(chunk.len());
                for &partition in chunk {
                    searches.push(search(self, key_of(partition), &query, &keys));
                }
                located.extend(join_all(searches).await);
            }
        };
        let _is_complete = tokio::time::timeout(SEARCH_LIMIT, searching).await.is_ok();

        located.resize(partitions.len(), None);
        Ok(located)
    }
}

/// Returns the positions in `keys` of those that have a record in one partition, or `None` if this node cannot tell.
async fn search(
    tables: &Tables,
    key: PartitionKey,
    query: &Latest,
    keys: &[Payload],
) -> Option<Vec<u16>> {
    let partition = tables.core.partitions.get(&key)?;
    partition.serving_epoch().ok()?;

    let replica = tables.indexes.get(partition.group())?;
    if !Arc::ptr_eq(&replica.partition, &partition) {
        return None;
    }

    let found = committed::find_locally(tables, &replica, query).await?.keys;

    let mut positions = Vec::new();
    for (position, Payload(wanted)) in (0..).zip(keys) {
        if found.binary_search_by(|(key, _)| key.cmp(wanted)).is_ok() {
            positions.push(position);
        }
    }
    Some(positions)
}
