//! Partition segments and state files: their formats, their indexes and how they are read.

pub(crate) mod cache;
pub(crate) mod cache_use;
pub(crate) mod cold_reads;
pub(crate) mod descriptors;
pub(crate) mod disk_reader;
pub(crate) mod file_access;
pub(crate) mod format;
pub(crate) mod index_file;
pub(crate) mod list;
pub(crate) mod reader;
pub(crate) mod sparse_index;
pub(crate) mod state_file;
pub(crate) mod survey;
pub(crate) mod unsynced;
