//! Operations that an administrator requests: decommission, reassignment, upgrade and safe stop.

pub(crate) mod drain;
pub(crate) mod reassignment;
pub(crate) mod safe_stop;
pub(crate) mod stop_turn;
pub(crate) mod upgrade;
