//! Reports the queues whose settings conflict with their topics, before any job is lost or blocked.
//!
//! Invariant: only the controller reports them, because the metadata decides and the cost grows with the number of queues.

use floe_rpc::FindingReport;

use super::NAMED_MAX;
use crate::core::Core;
use crate::report::message::Message;

pub(super) fn findings(core: &Core) -> Vec<FindingReport> {
    if !core.controller.is_local() {
        return Vec::new();
    }

    let state = core.metadata.state();
    let has_bucket = core.config.remote.bucket.is_some();
    let mut found = Vec::new();

    for queue in state.shares().names().filter(|it| state.is_share_group(it)) {
        let mut problems = state.queue_setup(queue, has_bucket).check();
        problems.retain(|it| !it.conflict.may_be_intended());

        for problem in problems {
            let message = Message {
                what: problem.describe(queue.as_str()),
                advice: problem.advice().to_owned(),
                command: problem.command(),
            };
            found.push(message.warning("queue_misconfigured", None));
            if found.len() == NAMED_MAX {
                return found;
            }
        }
    }
    found
}
