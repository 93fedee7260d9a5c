//! Terminal output: tables, JSON, records and progress. Errors and stderr are in `floe_process`.

pub(crate) mod escape;
pub(crate) mod gaps;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod record_format;
pub(crate) mod record_renderer;
