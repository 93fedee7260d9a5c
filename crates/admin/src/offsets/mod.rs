//! Log positions as users write them, and the lookup of offsets.

mod available;
mod leaders;
mod lookup;
mod position;
mod time_range;

pub use available::{available_offsets, is_offline};
pub use leaders::{ask_ends, complete_start_offsets, key_of, poll_offsets};
pub use lookup::{find_group_offsets, find_offsets};
pub use position::LogPosition;
pub use time_range::{TimeRange, misdated_partitions};
