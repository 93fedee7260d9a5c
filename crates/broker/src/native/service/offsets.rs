//! Serves the native lookups of offsets and record times, which are authorized partition by partition.

use floe_access::Operation;
use floe_rpc::{Failure, ListOffsets, ListedOffset, RecordTime, RecordTimes};

use crate::broker::Broker;
use crate::native::authorization::ClientService;
use crate::native::requests::list_offsets;

impl ClientService {
    pub(super) async fn look_up_offsets(
        &self,
        request: ListOffsets,
    ) -> Result<Vec<ListedOffset>, Failure> {
        let list = |broker: &Broker, parts| {
            let broker = broker.clone();
            async move { Ok(list_offsets(&broker, parts).await?) }
        };
        let refuse = |key, failure| ListedOffset {
            key,
            outcome: Err(failure),
        };
        let parts = request.parts;
        self.by_part(Operation::Describe, parts, |part| part.key, list, refuse)
            .await
    }

    pub(super) async fn look_up_times(
        &self,
        request: RecordTimes,
    ) -> Result<Vec<RecordTime>, Failure> {
        let serve = |broker: &Broker, places| {
            let broker = broker.clone();
            async move { Ok(broker.record_times(RecordTimes { places }).await?) }
        };
        let refuse = |key, failure| RecordTime {
            key,
            outcome: Err(failure),
        };
        let places = request.places;
        self.by_part(Operation::Describe, places, |(key, _)| *key, serve, refuse)
            .await
    }
}
