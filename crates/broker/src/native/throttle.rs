//! Enforces quotas on native clients by delaying their responses.
//!
//! The native protocol has no throttle time, and its clients treat a node that stops reading as failed. A
//! response is therefore delayed for less than the client's timeout. If a longer delay is needed, the request
//! fails with `Busy` and the client retries.
//!
//! Invariant: an accepted produce request is delayed only after its batches have been queued, which preserves
//! their order.

use std::time::Duration;

use floe_access::QuotaKey;
use floe_model::timeouts;
use floe_rpc::{
    ClientApi as _, ClientApiRequest, ClientApiResponse, Context, Serve as _, ServerError,
    SessionFetch, SessionRecords, TransactionalProduce, WireBatch,
};

use crate::error::{Error, RetryCause};
use crate::native::authorization::ClientService;
use crate::native::requests::produced_bytes;

const ABOVE_QUOTA: Error = Error::Retry(RetryCause::AboveQuota);

/// The longest time for which a response is delayed to enforce a quota. This is half of a client's timeout for an
/// ordinary request.
const HOLD_MAX: Duration = Duration::from_secs(1);
const _: () = assert!(2 * HOLD_MAX.as_millis() <= timeouts::CLIENT_ATTEMPT.as_millis());

/// Serves a request, charges it to the client's quotas, and delays the response if they are exceeded.
#[expect(
    clippy::too_many_lines,
    reason = "one arm for each request that has a quota"
)]
pub(crate) async fn answer(
    service: ClientService,
    context: Context,
    mut request: ClientApiRequest,
) -> Result<ClientApiResponse, ServerError> {
    let (broker, user) = (service.for_all(), service.user_name());
    let client_id = service.client_id.as_deref().unwrap_or_default();
    let charge = |key, amount| broker.charge(key, user, client_id, amount);
    let clock = &broker.core().env.clock;
    let mut answer_at = clock.now();
    let is_transactional = matches!(request, ClientApiRequest::ProduceInTransaction { .. });
    let is_in_session = matches!(request, ClientApiRequest::FetchInSession { .. });
    let mut refusal = None;
    match &mut request {
        ClientApiRequest::Produce { request }
        | ClientApiRequest::ProduceInTransaction {
            request: TransactionalProduce {
                produce: request, ..
            },
        } => {
            if charge(QuotaKey::ProducerByteRate, 0.0) > HOLD_MAX {
                hold(HOLD_MAX).await;
                broker.core().metrics.failed("produce", &ABOVE_QUOTA);
                let refused = Err(ABOVE_QUOTA.into());
                return Ok(match is_transactional {
                    true => ClientApiResponse::ProduceInTransaction(refused),
                    false => ClientApiResponse::Produce(refused),
                });
            }
            answer_at += charge(
                QuotaKey::ProducerByteRate,
                produced_bytes(&request.parts) as f64,
            );
        }
        ClientApiRequest::Fetch { request }
        | ClientApiRequest::FetchInSession {
            request: SessionFetch {
                changes: request, ..
            },
        } => {
            // Apply the quota delay before reading the records. Records that were read first and then delayed would
            // hold memory that other fetches need.
            let wait = charge(QuotaKey::ConsumerByteRate, 0.0);
            hold(wait).await;
            if wait > HOLD_MAX {
                broker.core().metrics.failed("fetch", &ABOVE_QUOTA);
                let failure = ABOVE_QUOTA.into();
                return Ok(match is_in_session {
                    true => ClientApiResponse::FetchInSession(Err(failure)),
                    false => ClientApiResponse::Fetch(Err(failure)),
                });
            }
            request.bytes_max = broker.fetch_bytes_max(user, client_id, request.bytes_max);
        }
        ClientApiRequest::QueueFetch { request } => {
            let wait = charge(QuotaKey::ConsumerByteRate, 0.0);
            hold(wait).await;
            if wait > HOLD_MAX {
                return Ok(ClientApiResponse::QueueFetch(Err(ABOVE_QUOTA.into())));
            }
            request.bytes_max = broker.fetch_bytes_max(user, client_id, request.bytes_max);
        }
        ClientApiRequest::Latest { request: asked }
        | ClientApiRequest::LatestInHistory { request: asked, .. } => {
            let wait = charge(QuotaKey::ConsumerByteRate, 0.0);
            hold(wait).await;
            asked.bytes_max = broker.fetch_bytes_max(user, client_id, asked.bytes_max);
            if wait > HOLD_MAX {
                if asked.from.is_some() && asked.wait_ms_max > 0 {
                    return Ok(latest_above_quota(&request));
                }
                // An empty page is still served. A client needs it from the other partitions before it can deliver
                // the record that has used up its quota.
                asked.records_max = 1;
                refusal = Some(latest_above_quota(&request));
            }
        }
        _ => {}
    }
    let answering = Box::pin(service.clone().serve().serve(context, request));
    let (answer, busy) = broker.timed(answering).await;
    let wait = charge(QuotaKey::RequestPercentage, busy.as_secs_f64() * 100.0);
    if let bytes @ 1.. = answer.as_ref().map_or(0, consumed_bytes) {
        if let Some(refusal) = refusal {
            return Ok(refusal);
        }
        let _of_the_next = charge(QuotaKey::ConsumerByteRate, bytes as f64);
    }
    hold(wait.max(answer_at.saturating_sub(clock.now()))).await;
    answer
}

/// The refusal of either request for the newest records of keys.
fn latest_above_quota(request: &ClientApiRequest) -> ClientApiResponse {
    let failure = ABOVE_QUOTA.into();
    match request {
        ClientApiRequest::Latest { .. } => ClientApiResponse::Latest(Err(failure)),
        _ => ClientApiResponse::LatestInHistory(Err(failure)),
    }
}

async fn hold(wait: Duration) {
    if !wait.is_zero() {
        tokio::time::sleep(wait.min(HOLD_MAX)).await;
    }
}

fn consumed_bytes(response: &ClientApiResponse) -> usize {
    match response {
        ClientApiResponse::Fetch(Ok(parts))
        | ClientApiResponse::FetchInSession(Ok(SessionRecords { parts, .. })) => {
            read_bytes(parts.iter().flat_map(|part| &part.outcome).flatten())
        }
        ClientApiResponse::QueueFetch(Ok(records)) => read_bytes(
            records
                .parts
                .iter()
                .flat_map(|it| &it.1)
                .flat_map(|it| &it.batches),
        ),
        ClientApiResponse::Latest(Ok(page)) | ClientApiResponse::LatestInHistory(Ok((page, _))) => {
            page.size_bytes()
        }
        _ => 0,
    }
}

fn read_bytes<'a>(batches: impl Iterator<Item = &'a WireBatch>) -> usize {
    batches
        .map(|batch| batch.prefix.len() + batch.body.len())
        .sum()
}
