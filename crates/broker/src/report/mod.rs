//! The types in which features report their metrics, budgets, findings and readiness.

pub(crate) mod budget;
pub(crate) mod findings;
pub(crate) mod gauges;
pub(crate) mod message;
pub(crate) mod status;
pub(crate) mod wording;
