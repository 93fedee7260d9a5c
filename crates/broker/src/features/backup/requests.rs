//! Serves the operator's requests to write a backup now, and to describe the stored ones.
//!
//! A backup can outlast any request, so the client repeats its request with the same id until there is an outcome. A new
//! controller simply sees a new request.
//!
//! Invariants:
//! - The backup that answers a request was begun after the request arrived.
//! - At most [`REQUESTS_MAX`] requests are remembered.

use std::collections::VecDeque;

use floe_metadata::State;
use floe_model::{Level, RequestId};
use floe_remote::{BACKUPS_FOLDER, Stamp};
use floe_rpc::{BackupState, BackupSummary};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Backups;
use super::coverage::{needing, summarize};
use super::protocol::Request;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;

const REQUESTS_MAX: usize = 64;
const NO_BUCKET: &str = "a node has no bucket; set remote.url on all nodes";

/// The controller's description of a failed backup. Released nodes exchange it as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the backup has failed: {0}")]
pub(super) struct BackupFailed(pub(super) String);

/// The stored backup, or why there is none.
type Outcome = Result<Stamp, BackupFailed>;

enum Stage {
    Waiting,
    Running,
    Ended(Outcome),
}

struct BackupRequest {
    id: RequestId,
    stage: Stage,
}

/// The requests that this node has received as the controller, oldest first.
#[derive(Default)]
pub(super) struct Requests(Mutex<VecDeque<BackupRequest>>);

impl Requests {
    /// Returns the outcome of a request if it has one. An unknown request is registered if there is room.
    fn poll(&self, id: RequestId) -> Option<Outcome> {
        let mut requests = self.0.lock();
        if let Some(request) = requests.iter().find(|request| request.id == id) {
            return match &request.stage {
                Stage::Ended(outcome) => Some(outcome.clone()),
                Stage::Waiting | Stage::Running => None,
            };
        }

        if requests.len() == REQUESTS_MAX && matches!(requests[0].stage, Stage::Ended(_)) {
            requests.pop_front();
        }
        if requests.len() < REQUESTS_MAX {
            requests.push_back(BackupRequest {
                id,
                stage: Stage::Waiting,
            });
        }
        None
    }

    /// Assigns the waiting requests to the backup that begins now, and returns whether any request lacks an outcome.
    pub(super) fn begin(&self) -> bool {
        let mut is_requested = false;

        for request in self.0.lock().iter_mut() {
            if matches!(request.stage, Stage::Waiting) {
                request.stage = Stage::Running;
            }
            is_requested |= matches!(request.stage, Stage::Running);
        }

        is_requested
    }

    pub(super) fn end(&self, outcome: &Outcome) {
        for request in self.0.lock().iter_mut() {
            if matches!(request.stage, Stage::Running) {
                request.stage = Stage::Ended(outcome.clone());
            }
        }
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

fn unreadable(error: &BackupError) -> Error {
    Error::invalid_request(format!("the node cannot read the backups: {error}"))
}

impl Backups {
    /// The controller's part of [`Self::back_up_now`].
    pub(super) fn poll_request(&self, id: RequestId) -> Option<Outcome> {
        if self.store().is_none() {
            return Some(Err(BackupFailed(NO_BUCKET.to_owned())));
        }

        self.requests.poll(id)
    }

    /// Requests a backup, and returns `None` until it is stored.
    pub(crate) async fn back_up_now(&self, id: RequestId) -> Result<Option<BackupSummary>, Error> {
        let core = &self.core;
        core.check_serving_metadata()?;
        let store = self
            .store()
            .ok_or_else(|| Error::invalid_request(NO_BUCKET))?;

        if core.feature_level() < Level::BACKUPS_ON_REQUEST {
            return Err(Error::invalid_request(
                "a backup on request requires feature level 17; upgrade all nodes, and run floe cluster upgrade",
            ));
        }

        let controller = core.controller.leader().ok_or(Error::NotController(None))?;
        let outcome = self
            .call::<Option<Outcome>>(controller, Request::BackUpNow(id))
            .await;
        match outcome.ok_or(Error::NotController(None))? {
            None => Ok(None),
            Some(Ok(stamp)) => self.summary_of(store, stamp).await.map(Some),
            Some(Err(failure)) => Err(Error::invalid_request(failure.to_string())),
        }
    }

    /// Describes the newest backup that was begun before `before_ms`.
    pub(crate) async fn describe(&self, before_ms: i64) -> Result<Option<BackupSummary>, Error> {
        self.core.check_serving_metadata()?;
        let store = self
            .store()
            .ok_or_else(|| Error::invalid_request(NO_BUCKET))?;
        let stamps = store
            .stamps(BACKUPS_FOLDER)
            .await
            .map_err(|error| unreadable(&error))?;

        let Some(stamp) = stamps.into_iter().rfind(|stamp| stamp.at_ms < before_ms) else {
            return Ok(None);
        };
        self.summary_of(store, stamp).await.map(Some)
    }

    async fn summary_of(
        &self,
        store: BackupStore<'_>,
        stamp: Stamp,
    ) -> Result<BackupSummary, Error> {
        let damaged = BackupSummary::new(stamp.at_ms, BackupState::Unreadable);
        let gaps = Box::pin(self.unreadable_anywhere()).await;

        // Requests take turns, because a backup can be as large as the metadata.
        let _turn = self.describing.lock().await;
        let backup = match store.backup(stamp).await {
            Ok(backup) => backup,
            Err(error) if error.is_of_object() => return Ok(damaged),
            Err(error) => return Err(unreadable(&error)),
        };

        let describe = move || match State::from_snapshot(&backup.metadata) {
            Ok(state) => summarize(stamp, &backup, &state, &needing(&backup, gaps)),
            Err(_) => damaged,
        };
        self.core
            .env
            .spawn
            .blocking(describe)
            .await
            .map_err(|_| Error::ShuttingDown)
    }
}

#[cfg(test)]
mod tests {
    use floe_model::versioned;

    use super::*;

    #[test]
    fn a_failure_is_encoded_as_the_text_that_released_nodes_exchange() {
        let released = versioned::encode(&Err::<Stamp, _>("no space"));
        let outcome: Outcome = Err(BackupFailed("no space".to_owned()));

        assert_eq!(versioned::encode(&outcome), released);
        assert_eq!(
            versioned::decode_any_size::<Outcome>(&released).unwrap(),
            outcome
        );
    }

    #[test]
    fn a_request_waits_for_a_backup_that_begins_after_it_and_requests_are_bounded() {
        let requests = Requests::default();
        let stored = Ok(Stamp::default());

        assert_eq!(requests.poll(RequestId([1; 16])), None);
        assert!(requests.begin());
        assert_eq!(requests.poll(RequestId([2; 16])), None);
        requests.end(&stored);

        assert_eq!(requests.poll(RequestId([1; 16])), Some(stored));
        assert_eq!(requests.poll(RequestId([2; 16])), None);

        for number in 3..=u8::MAX {
            requests.poll(RequestId([number; 16]));
        }
        assert_eq!(requests.0.lock().len(), REQUESTS_MAX);
    }
}
