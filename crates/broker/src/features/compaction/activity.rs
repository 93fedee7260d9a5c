//! What this node's log cleaner is working on and what waits for it, for the leaders that slow down producers on its
//! behalf.

use std::collections::BTreeMap;

use floe_journal::RaftGroupLog;
use floe_model::RaftGroupId;
use floe_rpc::CleanerState;
use parking_lot::Mutex;

/// The partitions for which a pass is due. Only the compaction task changes it.
#[derive(Default)]
pub(crate) struct CleanerActivity {
    /// The partition that is being cleaned, if any, and the state of that pass.
    current: Mutex<Option<(RaftGroupId, CleanerState)>>,
    waiting: Mutex<BTreeMap<RaftGroupId, WaitingPass>>,
}

/// A pass that is due and has not begun.
#[derive(Clone)]
pub(crate) struct WaitingPass {
    pub(crate) log: RaftGroupLog,
    /// The log's counter of applied bytes when the pass became due.
    pub(crate) applied_bytes: u64,
    /// How much producers may add before the cleaner is behind.
    pub(crate) allowance_bytes: u64,
}

impl WaitingPass {
    fn grown_percent(&self) -> u64 {
        let grown_bytes = self.log.applied_bytes().saturating_sub(self.applied_bytes);
        grown_bytes.saturating_mul(100) / self.allowance_bytes.max(1)
    }
}

impl CleanerActivity {
    /// Records the state of the pass that is running. `Idle` means that it has ended.
    pub(crate) fn report(&self, group: RaftGroupId, state: CleanerState) {
        *self.current.lock() = (state != CleanerState::Idle).then_some((group, state));
    }

    pub(crate) fn begin_waiting(&self, pass: WaitingPass) {
        self.waiting.lock().insert(pass.log.id(), pass);
    }

    pub(crate) fn end_waiting(&self, group: RaftGroupId) {
        self.waiting.lock().remove(&group);
    }

    pub(crate) fn is_cleaning(&self, group: RaftGroupId) -> bool {
        self.current
            .lock()
            .is_some_and(|(cleaned, _)| cleaned == group)
    }

    pub(crate) fn state_of(&self, group: RaftGroupId) -> CleanerState {
        let current = self.current.lock().filter(|(cleaned, _)| *cleaned == group);
        if let Some((_, state)) = current {
            return state;
        }
        match self
            .waiting
            .lock()
            .get(&group)
            .map(WaitingPass::grown_percent)
        {
            None => CleanerState::Idle,
            Some(..100) => CleanerState::KeepingUp,
            Some(100..) => CleanerState::Behind,
        }
    }

    /// The largest part of its allowance that a waiting partition has used.
    pub(crate) fn waiting_percent_max(&self) -> u64 {
        let current = self.current.lock().map(|(group, _)| group);
        let waiting = self.waiting.lock();
        let others = waiting.iter().filter(|(group, _)| Some(**group) != current);
        others
            .map(|(_, pass)| pass.grown_percent())
            .max()
            .unwrap_or(0)
    }
}
