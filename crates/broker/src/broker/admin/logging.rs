//! Changes the log level of this node.

use floe_rpc::{NodeLogLevel, SetLogLevel};

use super::Admin;
use crate::error::Error;

impl Admin<'_> {
    pub(crate) fn set_log_level(self, request: SetLogLevel) -> Result<NodeLogLevel, Error> {
        let node = format!("node {}", request.node);
        let change = match &request.log_override {
            None => self.audit("reset_log_level", node),
            Some(log_override) => self
                .audit("set_log_level", node)
                .with("level", log_override.level.name())
                .with("duration_ms", log_override.duration_ms)
                .with("modules", &log_override.modules),
        };

        change.record(self.broker.set_log_level(request))
    }
}
