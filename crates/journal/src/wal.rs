//! The journal: its file format, its write queue and its writer.

pub(crate) mod aligned_buffer;
pub(crate) mod bundle;
pub(crate) mod bundle_encoder;
pub(crate) mod end_mark;
pub(crate) mod file;
pub(crate) mod file_header;
pub(crate) mod frame;
mod pace;
pub(crate) mod position;
pub(crate) mod prewriter;
pub(crate) mod queue;
pub(crate) mod restoration;
pub(crate) mod saturation;
pub(crate) mod space;
pub(crate) mod sync_latency;
pub(crate) mod write_through;
pub(crate) mod writer;
