//! Explains why a change of offsets could not be planned while a partition is unavailable.
//!
//! Invariant: these errors say that nothing was changed, so they are only for the steps before a request's first change.

use std::time::Duration;

use floe_admin::health::leaderless_partitions;
use floe_client::{Admin, Error, ErrorKind, Start};
use futures::FutureExt as _;

use crate::error::ApiError;

/// How long a user waits for a partition's leader, which is enough for an election.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit of the request that only improves an error message.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails soon if a partition of `topic` has no leader. The plan itself needs a longer timeout, because it may search a bucket.
pub(crate) async fn check_leaders(admin: &Admin, topic: &str) -> Result<(), ApiError> {
    let quick = admin.clone().timeout(LEADER_TIMEOUT);
    match quick.offsets(topic, Start::End).boxed().await {
        Ok(_) => Ok(()),
        Err(error) => Err(unplanned(admin, topic, error).await),
    }
}

/// The error for a failed lookup in `topic`.
pub(crate) async fn unplanned(admin: &Admin, topic: &str, error: Error) -> ApiError {
    if !is_outage(&error) {
        return error.into();
    }

    let quick = admin.clone().timeout(LISTING_TIMEOUT);
    let mut topics = quick.topics().boxed().await.unwrap_or_default();
    topics.retain(|it| it.name.as_str() == topic);

    let what = match leaderless_partitions(&topics) {
        Some(partitions) => format!("{partitions}; nothing was changed"),
        None => format!("a partition of '{topic}' is unavailable ({error}); nothing was changed"),
    };
    ApiError::from(error).saying(what)
}

/// Whether the cluster has not answered, as opposed to having refused.
pub(crate) fn is_outage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut)
        || error.is_outcome_unknown()
}
