//! What this node's log cleaners are working on and what waits for them, for the leaders that slow down producers on their
//! behalf.

use std::collections::BTreeMap;

use floe_journal::RaftGroupLog;
use floe_model::RaftGroupId;
use floe_rpc::CleanerState;
use parking_lot::Mutex;

/// The partitions for which a pass is due. Only the compaction task changes it.
#[derive(Default)]
pub(crate) struct CleanerActivity {
    /// The partitions that are being cleaned, and the states of their passes.
    running: Mutex<BTreeMap<RaftGroupId, CleanerState>>,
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
    /// Records the state of a pass that is running. `Idle` means that it has ended.
    pub(crate) fn report(&self, group: RaftGroupId, state: CleanerState) {
        let mut running = self.running.lock();
        if state == CleanerState::Idle {
            running.remove(&group);
        } else {
            running.insert(group, state);
        }
    }

    pub(crate) fn begin_waiting(&self, pass: WaitingPass) {
        self.waiting.lock().insert(pass.log.id(), pass);
    }

    pub(crate) fn end_waiting(&self, group: RaftGroupId) {
        self.waiting.lock().remove(&group);
    }

    pub(crate) fn is_cleaning(&self, group: RaftGroupId) -> bool {
        self.running.lock().contains_key(&group)
    }

    pub(crate) fn running_count(&self) -> usize {
        self.running.lock().len()
    }

    pub(crate) fn state_of(&self, group: RaftGroupId) -> CleanerState {
        if let Some(state) = self.running.lock().get(&group) {
            return *state;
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
        let running = self.running.lock();
        let waiting = self.waiting.lock();
        let others = waiting
            .iter()
            .filter(|(group, _)| !running.contains_key(*group));
        others
            .map(|(_, pass)| pass.grown_percent())
            .max()
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_running_pass_has_its_own_state() {
        let activity = CleanerActivity::default();
        let groups = [RaftGroupId(7), RaftGroupId(8)];
        let states = || groups.map(|group| activity.state_of(group));

        activity.report(groups[0], CleanerState::Behind);
        activity.report(groups[1], CleanerState::KeepingUp);
        assert_eq!(states(), [CleanerState::Behind, CleanerState::KeepingUp]);

        activity.report(groups[1], CleanerState::Idle);
        assert_eq!(states(), [CleanerState::Behind, CleanerState::Idle]);
        assert_eq!(activity.running_count(), 1);
    }
}
