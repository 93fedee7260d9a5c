//! Background work: filling partition segments, checkpointing and removing obsolete files.

pub(crate) mod checkpoint_image;
pub(crate) mod checkpointer;
pub(crate) mod direct_write;
pub(crate) mod file_removal;
pub(crate) mod file_watch;
pub(crate) mod image_file;
mod index_fill;
pub(crate) mod queue;
pub(crate) mod recent_states;
pub(crate) mod reclaim;
mod reserve;
mod segment_sync;
pub(crate) mod segment_write;
mod segment_writers;
pub(crate) mod worker;
