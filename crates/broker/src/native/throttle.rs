//! Native clients that take more than their quota wait for their answers.
//!
//! Their protocol has no word for a pause, and they take a node that does not read for a dead one. So a request is
//! held for no longer than its client waits, and whoever would have to wait longer hears that the node is busy and
//! asks again. Invariant: nothing waits before records are queued, which keeps their order.

use std::time::Duration;

use floe_access::QuotaKey;
use floe_rpc::{
    ClientApi as _, ClientApiRequest, ClientApiResponse, Context, FetchPartReply, Serve as _,
    ServerError,
};

use crate::error::Error;
use crate::native::authorization::ClientService;
use crate::native::requests::produced_bytes;

/// Native clients do not name themselves.
const CLIENT_ID: &str = "";
/// Half of what a client gives an ordinary request.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// Answers a request and counts what it takes.
pub(crate) async fn answer(
    service: ClientService,
    context: Context,
    mut request: ClientApiRequest,
) -> Result<ClientApiResponse, ServerError> {
    let (broker, user) = (service.for_all(), service.user_name());
    let charge = |key, amount| broker.charge(key, user, CLIENT_ID, amount);
    let clock = &broker.core.env.clock;
    let mut answer_at = clock.now();
    match &mut request {
        ClientApiRequest::Produce { request } => {
            if charge(QuotaKey::ProducerByteRate, 0.0) > HOLD_MAX {
                hold(HOLD_MAX).await;
                broker.core.metrics.failed("produce", &Error::AboveQuota);
                return Ok(ClientApiResponse::Produce(Err(Error::AboveQuota.into())));
            }
            answer_at += charge(
                QuotaKey::ProducerByteRate,
                produced_bytes(&request.parts) as f64,
            );
        }
        ClientApiRequest::Fetch { request } => {
            // Before the records are read: they would hold memory that other readers wait for.
            let wait = charge(QuotaKey::ConsumerByteRate, 0.0);
            hold(wait).await;
            if wait > HOLD_MAX {
                broker.core.metrics.failed("fetch", &Error::AboveQuota);
                return Ok(ClientApiResponse::Fetch(Err(Error::AboveQuota.into())));
            }
            request.bytes_max = broker.fetch_bytes_max(user, CLIENT_ID, request.bytes_max);
        }
        _ => {}
    }
    let answering = Box::pin(service.clone().serve().serve(context, request));
    let (answer, busy) = broker.timed(answering).await;
    if let Ok(ClientApiResponse::Fetch(Ok(parts))) = &answer {
        let _of_the_next = charge(QuotaKey::ConsumerByteRate, read_bytes(parts) as f64);
    }
    let wait = charge(QuotaKey::RequestPercentage, busy.as_secs_f64() * 100.0);
    hold(wait.max(answer_at.saturating_sub(clock.now()))).await;
    answer
}

async fn hold(wait: Duration) {
    if !wait.is_zero() {
        tokio::time::sleep(wait.min(HOLD_MAX)).await;
    }
}

fn read_bytes(parts: &[FetchPartReply]) -> usize {
    let batches = parts.iter().flat_map(|part| &part.outcome).flatten();
    batches
        .map(|batch| batch.prefix.len() + batch.body.len())
        .sum()
}
