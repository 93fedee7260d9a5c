//! What this node's log cleaner is working on, for the leaders that slow down producers on its behalf.

use floe_model::RaftGroupId;
use floe_rpc::CleanerState;
use parking_lot::Mutex;

/// The partition that is being cleaned, if any, and the state of that pass. Only the cleaner changes it.
#[derive(Default)]
pub(crate) struct CleanerActivity(Mutex<Option<(RaftGroupId, CleanerState)>>);

impl CleanerActivity {
    pub(crate) fn report(&self, group: RaftGroupId, state: CleanerState) {
        *self.0.lock() = Some((group, state));
    }

    pub(crate) fn state_of(&self, group: RaftGroupId) -> CleanerState {
        let current = self.0.lock().filter(|(cleaned, _)| *cleaned == group);
        current.map_or(CleanerState::Idle, |(_, state)| state)
    }
}
