//! The delivery demo: simulated couriers produce positions, three consumer groups read them, a queue sends the
//! notifications, and the results are verified against the log at the end. A live map shows the run in a browser.
//!
//! The demo uses Floe only as a user would, through `floe serve` processes and the client library.
//!
//! Invariants:
//! - The couriers' movement is a pure function of the seed.
//! - The groups' expected results are computed from a fresh read of the log, by the groups' own code.

mod city;
mod controls;
mod courier;
mod failovers;
mod fleet;
mod groups;
mod map;
mod nodes;
mod options;
mod position;
mod positions;
mod reading;
mod report;
mod senders;
mod snapshot;
mod story;
mod strip;

pub use city::{City, Corner, DamagedExtract, Point, Restaurant};
pub use courier::Courier;
pub use nodes::NodesError;
pub use options::DemoOptions;
pub use position::{Phase, Position};
pub use positions::Positions;
pub use report::{GroupReport, Report, Verdict};
pub use senders::{QueueFigures, QueueReport};
pub use snapshot::{Failover, GroupLine, NodeLine, Snapshot};
pub use story::{DemoError, run};
