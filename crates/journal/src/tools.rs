//! Tools that run without a broker: offline inspection, repair and a storage benchmark.

pub mod bench;
pub mod offline;
pub mod repair;
