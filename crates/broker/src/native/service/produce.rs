//! Serves the native protocol's produce requests, with and without a transaction, and allocates producer ids.

use floe_access::{Operation, RequiredPermission, Resource, ResourceKind};
use floe_rpc::{Failure, Produce, ProducePartReply, ProducerIdentity};

use crate::broker::Broker;
use crate::features::produce;
use crate::features::produce::transactions::ProduceTransaction;
use crate::native::authorization::ClientService;
use crate::native::requests::produced_bytes;

/// The permissions that allow requesting a producer id. Any one of them is enough. If the client has none, the error
/// names the first permission in this list.
const TO_PRODUCE: [RequiredPermission<'static>; 2] = [
    RequiredPermission::OnAny(Operation::Write, ResourceKind::Topic),
    RequiredPermission::On(Operation::IdempotentWrite, Resource::Cluster),
];

impl ClientService {
    pub(super) async fn append(
        &self,
        request: Produce,
        transactional_id: Option<String>,
    ) -> Result<Vec<ProducePartReply>, Failure> {
        let Produce {
            acks,
            timeout_ms,
            parts,
        } = request;
        // Stop reading from the connection until this request's batches are queued. Later requests stay in the socket
        // meanwhile, which preserves the order of the requests.
        let not_reading = self.read_gate.close().await;
        let transaction = match transactional_id {
            None => None,
            Some(id) => Some(ProduceTransaction {
                transactional_id: Box::pin(self.as_producer(&id)).await?.1,
                adds_partitions: true,
            }),
        };
        let (broker, size_bytes) = (self.for_all(), produced_bytes(&parts));
        // A native producer has one request in flight for each partition.
        self.producer.set_resends_in_order(true);
        let admitting = broker.admit_produce(&self.producer, size_bytes, timeout_ms, || usize::MAX);
        let mut admission = admitting.await;
        admission.set_separate_bytes_max(floe_rpc::Payload::separate_bytes_max(size_bytes));
        let produce = |_: &Broker, parts| {
            let request = Produce {
                acks,
                timeout_ms,
                parts,
            };
            let request = produce::Produce {
                transaction,
                ..request.into()
            };
            let client_id = self.client_id.as_deref().unwrap_or("native");
            broker.observe_producer(client_id, self.for_edits().1.address, &request);

            async move {
                let started = broker.start_produce(request, admission).await;
                drop(not_reading);

                let replies = started.replies().await?;
                Ok(replies.into_iter().map(Into::into).collect())
            }
        };
        let refuse = |key, failure| ProducePartReply {
            key,
            outcome: Err(failure),
        };
        self.by_part(Operation::Write, parts, |part| part.key, produce, refuse)
            .await
    }

    pub(super) async fn allocate_producer_id(&self) -> Result<ProducerIdentity, Failure> {
        Ok(self.with_one(&TO_PRODUCE).await?.init_producer().await?)
    }
}
