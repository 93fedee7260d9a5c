//! Adds the current leader to the error response of a client that contacted the wrong node
//! (KIP-951).

use std::cell::OnceCell;

use floe_broker::api::{Error, LeaderHint};
use floe_kafka_codec::messages::{LeaderIdAndEpoch, NodeEndpoint};

use crate::context::RequestContext;
use crate::lookup::endpoints::{Endpoints, kafka_id};

/// Collects the current partition leaders that one response reports with its errors (KIP-951), and the
/// endpoints of those leaders. Endpoints are looked up lazily, because most responses have no errors.
pub(crate) struct LeaderHints<'a> {
    cx: &'a RequestContext,
    endpoints: OnceCell<Endpoints>,
    named: Vec<NodeEndpoint>,
}

impl<'a> LeaderHints<'a> {
    pub(crate) fn new(cx: &'a RequestContext) -> Self {
        Self {
            cx,
            endpoints: OnceCell::new(),
            named: Vec::new(),
        }
    }

    /// Returns the partition leader that `failure` names, if clients can reach that leader. Never returns this
    /// node, because this node has just rejected the request.
    pub(crate) fn of(&mut self, failure: &Error) -> LeaderIdAndEpoch {
        let me = self.cx.broker().node_id();
        let hint = failure.leader().filter(|hint| hint.node != me);
        self.name(hint)
    }

    /// Returns `hint` if clients can reach that leader, which may be this node.
    pub(crate) fn name(&mut self, hint: Option<&LeaderHint>) -> LeaderIdAndEpoch {
        let endpoints = || self.endpoints.get_or_init(|| self.cx.endpoints());
        let endpoint = hint.and_then(|hint| endpoints().get(hint.node));
        let (Some(hint), Some(endpoint)) = (hint, endpoint) else {
            return LeaderIdAndEpoch::default();
        };
        if !self.named.contains(endpoint) {
            self.named.push(endpoint.clone());
        }
        LeaderIdAndEpoch {
            leader_id: kafka_id(hint.node),
            leader_epoch: hint.epoch.0,
        }
    }

    /// Returns the endpoints of all the leaders that the response names in its errors.
    pub(crate) fn into_endpoints(self) -> Vec<NodeEndpoint> {
        self.named
    }
}
