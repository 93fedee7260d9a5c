//! Returns the newest record of a key.
//!
//! Invariant: few gets run at a time, because the size of a record is known only after it has been read.

use floe_client::TopicName;
use floe_web::{Document, StatusCode};
use tokio::time::timeout;

use crate::documents::RecordDocument;
use crate::refusal::Refusal;
use crate::service::{CLUSTER_TIMEOUT, Service};
use crate::users::User;
use crate::watches::TopicKey;

pub(crate) async fn latest(
    service: &Service,
    user: &User,
    wanted: &TopicKey<TopicName>,
) -> Result<Document, Refusal> {
    let reading = async {
        let _turn_of_user = user.gets.acquire().await;
        user.returned_bytes.check(service.env.clock.now())?;

        let _turn = service.gets.acquire().await;
        Box::pin(read(service, user, wanted)).await
    };

    timeout(CLUSTER_TIMEOUT, reading)
        .await
        .unwrap_or_else(|_| Err(Refusal::unavailable("the topic")))
}

async fn read(
    service: &Service,
    user: &User,
    wanted: &TopicKey<TopicName>,
) -> Result<Document, Refusal> {
    let table = service.open_table(&wanted.topic).await;
    let table = table.map_err(|error| Refusal::of_read(&error))?;

    let lookup = Box::pin(table.get_checked([wanted.key.clone()])).await;
    let mut lookup = lookup.map_err(|error| Refusal::of_read(&error))?;
    let Some(message) = lookup.records.pop().flatten() else {
        if !lookup.unavailable_partitions.is_empty() {
            return Err(Refusal::unavailable("a partition that may have the key"));
        }
        return Ok(Document::error(
            StatusCode::NOT_FOUND,
            "no_value",
            "the key has no value",
        ));
    };
    user.returned_bytes.charge(
        message.value.as_deref().unwrap_or_default().len(),
        service.env.clock.now(),
    );

    let mut decoded = None;
    if let Some(schemas) = service.schemas_of(&wanted.topic) {
        decoded = schemas
            .decode(std::slice::from_ref(&message))
            .await
            .pop()
            .flatten();
    }

    let mut record = RecordDocument::new(&message, decoded.as_deref(), usize::MAX);
    record.unavailable_partitions = lookup.unavailable_partitions;
    Ok(Document::json(StatusCode::OK, &record))
}
