//! The options that choose a schema registry and turn decoding on.

pub(crate) mod decoding;
pub(crate) mod registry;
pub(crate) mod rows;
