//! Simulated machines.

mod disk_faults;
mod disk_speed;
mod file_state;
mod gate;
mod vfs;

pub use disk_faults::LostPages;
pub use disk_speed::DiskSpeed;
pub use gate::Gate;
pub use vfs::{CrashPlan, SimVfs};
