//! Lists a queue's dead letters with their reasons, and redrives them.
//!
//! Invariants:
//! - A redrive stops only between two steps, also if its client disconnects.
//! - A repeated request continues its unfinished redrive, which therefore ends even if its records fail again.
//! - A node runs one redrive at a time, so a repeated request reopens no record twice.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{DeadLetter, DeadLetterError, Redrive, RedriveStep};
use floe_model::Level;
use floe_model::ordering::OrderBy as _;
use floe_web::{Document, Request, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::Api;
use super::queues::queue_error;
use crate::changes::WORK_TIMEOUT;
use crate::error::ApiError;
use crate::query::{number, parameter};
use crate::records::shown;

/// The default number of letters in a response.
const LETTERS: usize = 50;
/// The reasons are counted in at most this many letters, and for at most this long.
const SCANNED_MAX: usize = 1000;
const SCAN_TIME: Duration = Duration::from_secs(5);
const REASON_CHARS_MAX: usize = 1024;
/// One request begins no further step of a redrive after this time.
const REDRIVE_TIME: Duration = Duration::from_secs(5);
/// A user keeps this many unfinished redrives, each for this long.
const PAUSED_MAX: usize = 8;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The body of `POST queue/redrive`.
#[derive(Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(crate) struct RedriveOrder {
    queue: String,
    #[serde(default)]
    republish: bool,
    #[serde(default)]
    skip_missing: bool,
    #[serde(default)]
    preview: bool,
}

/// One user's unfinished redrives, oldest first.
#[derive(Default)]
pub(super) struct PausedRedrives(Mutex<Vec<PausedRedrive>>);

struct PausedRedrive {
    order: RedriveOrder,
    redrive: Redrive,
    since: Duration,
}

impl PausedRedrives {
    /// Also drops a redrive of the queue that has other options, because its position will be outdated.
    fn take(&self, order: &RedriveOrder, now: Duration) -> Option<Redrive> {
        let mut all = self.0.lock();
        all.retain(|it| now.saturating_sub(it.since) < PAUSE_MAX);

        let index = all
            .iter()
            .position(|it| it.order.queue == order.queue && !order.preview)?;
        let paused = all.remove(index);
        (paused.order == *order).then_some(paused.redrive)
    }

    fn put(&self, paused: PausedRedrive) {
        let mut all = self.0.lock();
        if all.len() == PAUSED_MAX {
            all.remove(0);
        }
        all.push(paused);
    }
}

impl From<DeadLetterError> for ApiError {
    fn from(error: DeadLetterError) -> Self {
        match error {
            DeadLetterError::Client(error) => queue_error(error),
            DeadLetterError::SettingsHidden(_) => Self::new(StatusCode::FORBIDDEN, "denied", error),
            _ => Self::invalid(error),
        }
    }
}

impl Api {
    /// Handles `GET queue/dead-letters`, which lists the first letters that have not been redriven.
    pub(super) async fn dead_letters(&self, request: &Request) -> Result<Document, ApiError> {
        self.check_records()?;
        let queue = parameter(request, "name")?;
        let limit = number(request, "limit")?.unwrap_or(LETTERS);
        let decoding = self.decoding(request).await?;

        let admin = self.admin().await?;
        let mut letters = Box::pin(admin.dead_letters(queue.as_str()).open()).await?;
        let _turn = self.searches.acquire().await;

        let mut rows = Vec::new();
        let mut counts = BTreeMap::<Option<String>, usize>::new();
        let scan = Box::pin(async {
            for _ in 0..SCANNED_MAX {
                let Some(letter) = letters.try_next().await? else {
                    return Ok(true);
                };

                *counts.entry(reason_of(&letter)).or_default() += 1;
                if rows.len() < limit {
                    let mut row = place_of(&letter);
                    row["deliveries"] = json!(letter.deliveries());
                    row["reason"] = json!(reason_of(&letter));
                    row["letter"] = shown(&letter.message, &decoding.one(&letter.message).await);
                    rows.push(row);
                }
            }
            letters.try_next().await.map(|next| next.is_none())
        });
        let is_complete = tokio::time::timeout(SCAN_TIME, scan)
            .await
            .unwrap_or(Ok(false))?;

        let mut counts = Vec::from_iter(counts);
        counts.order_by_key(|(_, count)| Reverse(*count));
        let reasons = counts
            .iter()
            .map(|(reason, count)| json!({ "reason": reason, "count": count }));

        let page =
            json!({ "letters": rows, "reasons": Vec::from_iter(reasons), "complete": is_complete });
        Ok(Document::json(StatusCode::OK, &page))
    }

    /// Handles `POST queue/redrive`.
    pub(crate) async fn redrive(self: &Arc<Self>, order: RedriveOrder) -> Result<Value, ApiError> {
        // Older leaders do not remember what they have reopened, so an abandoned request could repeat records.
        if self.poller.broker.feature_level() < Level::REDRIVE_POSITIONS {
            let error = "a redrive over HTTP requires feature level 17";
            let refusal = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error);
            return Err(refusal.next("floe queue redrive --help"));
        }

        if order.preview {
            return Box::pin(self.run_redrive(order)).await;
        }

        let turn = Arc::clone(&self.shared.redrive_turn).lock_owned();
        let Ok(turn) = tokio::time::timeout(2 * REDRIVE_TIME, turn).await else {
            let error = "this node is running another redrive; try again in a moment";
            return Err(ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "busy",
                error,
            ));
        };

        let api = Arc::clone(self);
        let (sender, outcome) = oneshot::channel();
        self.spawn(async move {
            let _turn = turn;
            drop(sender.send(Box::pin(api.run_redrive(order)).await));
        });

        outcome.await.map_err(|_| {
            let error = "the redrive was interrupted; repeat the request to continue";
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error)
        })?
    }

    async fn start_redrive(&self, order: &RedriveOrder) -> Result<Redrive, ApiError> {
        let admin = self.admin().await?.timeout(WORK_TIMEOUT);
        let request = admin
            .redrive(order.queue.as_str())
            .republish(order.republish)
            .skip_missing(order.skip_missing)
            .dry_run(order.preview);
        Ok(Box::pin(request.start()).await?)
    }

    async fn run_redrive(&self, order: RedriveOrder) -> Result<Value, ApiError> {
        let clock = &self.poller.env.clock;
        let mut redrive = match self.paused_redrives.take(&order, clock.now()) {
            Some(redrive) => redrive,
            None => self.start_redrive(&order).await?,
        };

        let before = redrive.counts();
        let deadline = clock.now() + REDRIVE_TIME;
        let mut missing = None;
        let state = loop {
            match Box::pin(redrive.step()).await? {
                RedriveStep::Advanced if clock.now() < deadline => {}
                RedriveStep::Finished => break "finished",
                RedriveStep::Waiting => break "waiting",
                RedriveStep::Missing(letter) => {
                    missing = Some(place_of(&letter));
                    break "missing";
                }
                RedriveStep::Advanced => break "unfinished",
            }
        };

        let counts = redrive.counts();
        let outcome = json!({
            "queue": order.queue,
            "preview": order.preview,
            "state": state,
            "missing": missing,
            "reopened": counts.reopened - before.reopened,
            "already_reopened": counts.already_reopened - before.already_reopened,
            "republished": counts.republished - before.republished,
            "skipped": counts.skipped - before.skipped,
            "overwritten": counts.overwritten - before.overwritten,
        });

        if !order.preview && matches!(state, "waiting" | "unfinished") {
            let since = clock.now();
            self.paused_redrives.put(PausedRedrive {
                order,
                redrive,
                since,
            });
        }
        Ok(outcome)
    }
}

/// The address of a letter's original record.
fn place_of(letter: &DeadLetter) -> Value {
    json!({ "topic": letter.topic, "partition": letter.partition.0, "offset": letter.offset.0 })
}

fn reason_of(letter: &DeadLetter) -> Option<String> {
    Some(letter.reason()?.chars().take(REASON_CHARS_MAX).collect())
}
