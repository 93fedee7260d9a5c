//! Leaves the partitions out of a queue fetch if the node remembers them from the previous one.
//!
//! An older node would close the connection at a new kind of request, which would end the consumer's locks. The client
//! therefore begins with a fetch without partitions, which only newer nodes answer with [`QueueRecords::LIST_AGAIN`].
//!
//! Invariant: the partitions are left out only after the same process has answered a fetch for the same list.

use std::sync::Arc;

use floe_rpc::{PartitionKey, QueueFetch, QueueRecords};

use crate::Error;

/// What the node at one address remembers. `P` identifies its process.
pub(super) struct Listing<P> {
    process: Option<P>,
    can_remember: bool,
    remembered: Option<Arc<[PartitionKey]>>,
}

impl<P> Default for Listing<P> {
    fn default() -> Self {
        Self {
            process: None,
            can_remember: false,
            remembered: None,
        }
    }
}

impl<P: PartialEq> Listing<P> {
    /// Fetches from `partitions`. `request` has no partitions yet.
    pub(super) async fn fetch<F: Future<Output = Result<QueueRecords, Error>>>(
        &mut self,
        process: P,
        mut request: QueueFetch,
        partitions: Arc<[PartitionKey]>,
        send: impl Fn(QueueFetch) -> F,
    ) -> Result<QueueRecords, Error> {
        // After an error, it is unknown what the node remembers.
        let remembered = self.remembered.take();

        if self.process.as_ref() != Some(&process) {
            let probe = QueueFetch {
                records_max: 0,
                wait_ms_max: 0,
                ..request.clone()
            };
            self.can_remember = send(probe).await? == QueueRecords::LIST_AGAIN;
            self.process = Some(process);
        } else if remembered.is_some_and(|list| Arc::ptr_eq(&list, &partitions)) {
            let records = send(request.clone()).await?;
            if records != QueueRecords::LIST_AGAIN {
                self.remembered = Some(partitions);
                return Ok(records);
            }
        }

        request.partitions = partitions.to_vec();
        let records = send(request).await?;
        if self.can_remember {
            self.remembered = Some(partitions);
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use floe_model::{GroupName, PartitionIndex, TopicId};
    use floe_rpc::QueueMember;
    use futures::FutureExt as _;

    use super::*;

    fn keys(count: u32) -> Arc<[PartitionKey]> {
        let key = |index| PartitionKey {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(index),
        };
        (0..count).map(key).collect()
    }

    /// Returns the number of partitions in each request of one fetch.
    fn sent(
        listing: &mut Listing<u8>,
        process: u8,
        keys: &Arc<[PartitionKey]>,
        asks_for_list: bool,
    ) -> Vec<usize> {
        let request = QueueFetch {
            member: QueueMember {
                group: GroupName::new("mailer").unwrap(),
                member_id: "m".to_owned(),
            },
            partitions: Vec::new(),
            records_max: 1,
            bytes_max: 1,
            wait_ms_max: 1,
        };
        let counts = RefCell::new(Vec::new());
        let send = |request: QueueFetch| {
            counts.borrow_mut().push(request.partitions.len());
            let mut records = QueueRecords::LIST_AGAIN;
            if !(asks_for_list && request.partitions.is_empty()) {
                records.lock_ms = 1_000;
            }
            std::future::ready(Ok(records))
        };

        let fetch = listing.fetch(process, request, Arc::clone(keys), send);
        assert_eq!(fetch.now_or_never().unwrap().unwrap().lock_ms, 1_000);
        counts.into_inner()
    }

    #[test]
    fn partitions_are_listed_after_a_change_or_a_reconnection_and_always_for_an_older_node() {
        let listing = &mut Listing::default();
        let two = keys(2);
        let three = keys(3);
        assert_eq!(sent(listing, 1, &two, true), [0, 2]);
        assert_eq!(sent(listing, 1, &two, false), [0]);
        assert_eq!(sent(listing, 1, &three, false), [3]);
        assert_eq!(sent(listing, 1, &three, true), [0, 3]);

        assert_eq!(sent(listing, 2, &three, false), [0, 3]);
        assert_eq!(sent(listing, 2, &three, false), [3]);
    }
}
