//! Reads and changes the log level of this node, and reads its recent log lines.
//!
//! Invariant: nothing here needs the metadata or the disk, so it works on a node that has neither.

use floe_rpc::{NodeLogLevel, RecentLog, SetLogLevel};

use crate::broker::Broker;
use crate::config::logging::Logger;
use crate::error::Error;

impl Broker {
    pub(crate) fn log_level(&self) -> Result<NodeLogLevel, Error> {
        let logger = self.logger()?;

        let mut level = NodeLogLevel::default();
        level.node = self.node_id();
        level.configured = logger.configured_filter().to_owned();
        level.log_override = logger.active_override();
        Ok(level)
    }

    pub(crate) fn set_log_level(&self, request: SetLogLevel) -> Result<NodeLogLevel, Error> {
        if request.node != self.node_id() {
            return Err(Error::invalid_request(format!(
                "the request is for node {}, but node {} has received it; check the advertised addresses",
                request.node,
                self.node_id()
            )));
        }

        if let Some(log_override) = &request.log_override
            && let Err(fault) = log_override.check()
        {
            return Err(Error::invalid_request(fault.to_string()));
        }

        self.logger()?.set_override(request.log_override);
        self.log_level()
    }

    pub(crate) fn recent_log(&self) -> Result<RecentLog, Error> {
        Ok(self.logger()?.recent_log())
    }

    fn logger(&self) -> Result<&dyn Logger, Error> {
        match &self.config().logger {
            Some(logger) => Ok(logger.as_ref()),
            None => Err(Error::invalid_request(
                "the program that runs this node does not give it access to the log",
            )),
        }
    }
}
