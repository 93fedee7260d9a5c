//! Remembers the outcomes of recent requests, so that each request is applied only once.
//!
//! A client that gets no response retries, possibly through another node, and the network may
//! deliver the first attempt much later. All attempts carry the same request id. A duplicate
//! changes nothing and gets the original outcome.

use std::collections::VecDeque;

use floe_model::RequestId;
use serde::{Deserialize, Serialize};

use crate::{Outcome, encode_outcome};

/// The number of request outcomes that are remembered in order to detect retries. It far exceeds the number of requests
/// that can be applied while one attempt of a request is delayed.
const KEPT: usize = 1024;
/// The maximum encoded size of an outcome that is remembered for retries. The only larger outcome is an error that
/// quotes an overlong setting. That error need not be remembered, because a retry of the request fails again anyway.
const ANSWER_BYTES_MAX: usize = 512;

/// The most recent outcomes, with the newest at the back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AnsweredRequests(VecDeque<(RequestId, Outcome)>);

impl AnsweredRequests {
    /// The outcome of a request, if it is remembered.
    pub(crate) fn answer(&self, id: RequestId) -> Option<&Outcome> {
        let known = self.0.iter().rev().find(|(answered, _)| *answered == id);
        known.map(|(_, outcome)| outcome)
    }

    pub(crate) fn remember(&mut self, id: RequestId, outcome: Outcome) {
        if encode_outcome(&outcome).len() > ANSWER_BYTES_MAX {
            return;
        }
        if self.0.len() == KEPT {
            self.0.pop_front();
        }
        self.0.push_back((id, outcome));
    }
}
