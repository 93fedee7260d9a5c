//! The requests that were answered last, so that each is carried out once.
//!
//! A client that gets no answer asks again, through another node if need be, while a network may
//! hold the first attempt back until long after the call is over. All attempts carry one id: the
//! late one is known by it, changes nothing, and gets the answer of before.

use std::collections::VecDeque;

use floe_model::RequestId;
use serde::{Deserialize, Serialize};

use crate::{Outcome, encode_outcome};

/// How many are remembered: far more than are made while a network holds one back.
const KEPT: usize = 1024;
/// Longest answer that is remembered, encoded, bytes. Only a refusal that quotes an overlong setting
/// is longer, and that is refused again.
const ANSWER_BYTES_MAX: usize = 512;

/// The last answers, the newest at the end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AnsweredRequests(VecDeque<(RequestId, Outcome)>);

impl AnsweredRequests {
    /// The answer to a request, if it had one.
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
