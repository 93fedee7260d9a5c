//! Authorizes and serves native fetch requests.
//!
//! Invariant: each partition is authorized separately, so a denial does not fail the others.

use std::pin::pin;

use floe_access::Operation;
use floe_model::{LeaderEpoch, Offset};
use floe_rpc::{Failure, Fetch, FetchPartReply};

use crate::broker::Broker;
use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn read_batches(
        &self,
        request: Fetch,
    ) -> Result<Vec<FetchPartReply>, Failure> {
        let Fetch {
            wait_ms_max,
            min_bytes,
            bytes_max,
            parts,
        } = request;
        let fetch = |broker: &Broker, parts| {
            let request = Fetch {
                wait_ms_max,
                min_bytes,
                bytes_max,
                parts,
            };
            let broker = broker.clone();
            async move {
                let read = broker.fetch(request.into()).await;
                let read =
                    read.inspect_err(|error| broker.core().metrics.failed("fetch", error))?;
                Ok(read.into_iter().map(Into::into).collect())
            }
        };
        let refuse = |key, failure| FetchPartReply {
            key,
            log_start_offset: Offset(0),
            high_watermark: Offset(0),
            leader_epoch: LeaderEpoch(-1),
            outcome: Err(failure),
        };
        let keys = parts.iter().map(|part| part.key).collect();
        let fetching = self.by_part(Operation::Read, parts, |part| part.key, fetch, refuse);
        self.while_readable(keys, pin!(fetching), refuse).await
    }
}
