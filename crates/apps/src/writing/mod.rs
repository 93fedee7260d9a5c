//! Handles a post: checks its records, hands them to the topic's writer, and reports their outcomes.
//!
//! Invariants:
//! - No record of a request is enqueued unless all of them have passed every check.
//! - A status from 400 to 499 means that nothing was written.

pub(crate) mod body;
mod encoding;
pub(crate) mod rules;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use floe_client::{Ack, Error, Header, Record, TopicName};
use floe_web::header::{HeaderValue, RETRY_AFTER};
use floe_web::{Document, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use self::body::Content;
use self::writer::{Enqueued, Submission, Writer};
use crate::refusal::Refusal;
use crate::service::Service;
use crate::tokens::Token;
use crate::tokens::grants::{Permission, Target};

/// The header that names the token's user.
const USER_HEADER: &[u8] = b"floe.app.user";
/// An upper bound on what a record and its batch add to the key, the value and the user.
const RECORD_OVERHEAD_BYTES: usize = 128;
/// An upper bound on the lengths that are stored with each further header.
const HEADER_OVERHEAD_BYTES: usize = 5;

/// The queues of the topics that have been written to.
#[derive(Default)]
pub(crate) struct Writers {
    queues: Mutex<BTreeMap<TopicName, mpsc::Sender<Submission>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "status", rename_all = "snake_case")]
enum Outcome {
    Written { partition: u32, offset: i64 },
    Refused,
    Unknown,
}

impl Outcome {
    fn of(delivered: &Result<Ack, Error>) -> Self {
        match delivered {
            Ok(ack) => Self::Written {
                partition: ack.partition.0,
                offset: ack.offset.0,
            },
            Err(error) if error.is_outcome_unknown() => Self::Unknown,
            Err(_) => Self::Refused,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Written { .. } => "written",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Serialize)]
struct Receipt {
    records: Vec<Outcome>,
    /// The first failure.
    #[serde(skip)]
    failure: Option<Refusal>,
}

pub(crate) async fn post(
    service: &Arc<Service>,
    token: &Token,
    topic: &TopicName,
    body: Vec<u8>,
    content: Content,
    deadline_ms: Option<i64>,
) -> Result<Document, Refusal> {
    let began_at = service.env.clock.now();
    let mut records = body::parse(&body, content, service.config.limits.request_records)?;
    drop(body);
    authorize(token, topic, &mut records)?;

    let count = records.len();
    let receipt = match write(service, topic, records, deadline_ms).await {
        Ok(receipt) => receipt,
        Err(refusal) => Receipt {
            records: vec![Outcome::Refused; count],
            failure: Some(refusal),
        },
    };

    let metrics = &service.metrics;
    let elapsed = service.env.clock.now().saturating_sub(began_at);
    metrics.write_seconds.observe(elapsed.as_secs_f64());
    for outcome in &receipt.records {
        metrics.count_record(outcome.name());
    }

    respond(service, &receipt)
}

/// Turns the outcomes of a post's records into its response.
fn respond(service: &Service, receipt: &Receipt) -> Result<Document, Refusal> {
    let Some(failure) = &receipt.failure else {
        return Ok(Document::json(StatusCode::OK, receipt));
    };

    let is_refused = |outcome: &Outcome| *outcome == Outcome::Refused;
    if failure.status.is_client_error() && receipt.records.iter().all(is_refused) {
        return Err(failure.clone());
    }

    service.metrics.count_refusal(failure.code);
    let report =
        json!({ "code": failure.code, "error": failure.reason, "records": receipt.records });
    Ok(Document::json(StatusCode::SERVICE_UNAVAILABLE, &report)
        .with(RETRY_AFTER, HeaderValue::from_static("1")))
}

/// Checks each record against the grants, and marks it with its user.
fn authorize(token: &Token, topic: &TopicName, records: &mut [Record]) -> Result<(), Refusal> {
    let user = token.bearer.identity.user.as_str();
    let header = Header {
        key: Bytes::from_static(USER_HEADER),
        value: Some(Bytes::copy_from_slice(user.as_bytes())),
    };

    for record in records {
        let permission = if record.value.is_some() {
            Permission::Write
        } else {
            Permission::Delete
        };
        let target = record.key.as_deref().map_or(Target::Keyless, Target::Key);
        token.grants.check(permission, topic.as_str(), target)?;

        record.headers.insert(0, header.clone());
    }
    Ok(())
}

/// An error means that no record was enqueued.
async fn write(
    service: &Arc<Service>,
    topic: &TopicName,
    records: Vec<Record>,
    deadline_ms: Option<i64>,
) -> Result<Receipt, Refusal> {
    let total_bytes = records.iter().map(size_bytes).sum();
    let Some(_reservation) = service.budgets.unacknowledged_bytes.take(total_bytes) else {
        return Err(Refusal::busy("unacknowledged records"));
    };

    let (reply, replied) = oneshot::channel();
    let submission = Submission {
        records,
        arrived_at: service.env.clock.now(),
        deadline_ms,
        reply,
    };
    submit(service, topic, submission)?;

    let Ok(enqueued) = replied.await else {
        return Err(Refusal::unavailable("the topic"));
    };
    let Enqueued {
        deliveries,
        _producer,
        _reservations,
    } = enqueued?;

    let mut receipt = Receipt {
        records: Vec::with_capacity(deliveries.len()),
        failure: None,
    };
    for delivery in deliveries {
        let delivered = match delivery {
            Ok(delivery) => delivery.await,
            Err(error) => Err(error),
        };

        receipt.records.push(Outcome::of(&delivered));
        if let Err(error) = delivered
            && receipt.failure.is_none()
        {
            receipt.failure = Some(Refusal::of_write(&error));
        }
    }
    Ok(receipt)
}

/// Queues a submission, and starts the topic's writer if it has none.
fn submit(
    service: &Arc<Service>,
    topic: &TopicName,
    mut submission: Submission,
) -> Result<(), Refusal> {
    let mut queues = service.writers.queues.lock();
    if let Some(queue) = queues.get(topic) {
        submission = match queue.try_send(submission) {
            Ok(()) => return Ok(()),
            Err(TrySendError::Full(_)) => return Err(Refusal::busy("unacknowledged records")),
            Err(TrySendError::Closed(submission)) => submission,
        };
    }

    // A connection has one request at a time.
    let (queue, submissions) = mpsc::channel(service.config.limits.connections());
    queue
        .try_send(submission)
        .map_err(|_| Refusal::unavailable("the topic"))?;
    service.spawn(Writer::run(Arc::clone(service), topic.clone(), submissions));

    queues.retain(|_, queue| !queue.is_closed());
    queues.insert(topic.clone(), queue);
    Ok(())
}

/// An upper bound on the size of a batch with only this record.
fn size_bytes(record: &Record) -> usize {
    let headers = record.headers.iter().map(|header| &header.value);
    let parts = headers.chain([&record.key, &record.value]).flatten();
    let further_headers = record.headers.iter().skip(1);
    let names_bytes: usize = further_headers
        .map(|header| header.key.len() + HEADER_OVERHEAD_BYTES)
        .sum();

    RECORD_OVERHEAD_BYTES + names_bytes + parts.map(Bytes::len).sum::<usize>()
}
