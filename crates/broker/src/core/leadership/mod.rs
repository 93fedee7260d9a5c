//! The shared state of leader reports and leader transfer.

pub(super) mod full_disk;
pub(super) mod role_changes;
