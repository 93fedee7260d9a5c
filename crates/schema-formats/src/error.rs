//! The error of an invalid schema or record: a place and a reason.
//!
//! A path is built from the inside out while the error is returned, so that valid input does not pay for it.
//!
//! Invariant: both parts are short, even if they quote the input.

use std::fmt;

use crate::limits::Limit;

const PART_BYTES_MAX: usize = 600;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}{}{reason}", if place.is_empty() { "" } else { ": " })]
pub(crate) struct Invalid {
    place: String,
    reason: String,
}

impl Invalid {
    /// An error whose place the callers add.
    pub(crate) fn new(reason: impl fmt::Display) -> Self {
        Self::at("", reason)
    }

    pub(crate) fn at(place: impl fmt::Display, reason: impl fmt::Display) -> Self {
        Self {
            place: clipped(place.to_string()),
            reason: clipped(reason.to_string()),
        }
    }

    /// Sets the place unless there is one.
    pub(crate) fn or_at(self, place: &str) -> Self {
        if self.place.is_empty() {
            self.prefixed(format_args!("{place}"))
        } else {
            self
        }
    }

    pub(crate) fn in_field(self, name: &str) -> Self {
        self.prefixed(format_args!(".{name}"))
    }

    pub(crate) fn in_item(self, index: usize) -> Self {
        self.prefixed(format_args!("[{index}]"))
    }

    /// Completes a path, which then reads like `$.items[0].price`.
    pub(crate) fn in_document(self) -> Self {
        self.prefixed(format_args!("$"))
    }

    pub(crate) fn in_import(self, name: &str) -> Self {
        let separator = if self.place.is_empty() { "" } else { ", " };
        self.prefixed(format_args!("reference '{name}'{separator}"))
    }

    pub(crate) fn reason(&self) -> &str {
        &self.reason
    }

    pub(crate) fn bytes(&self) -> usize {
        self.place.len() + self.reason.len()
    }

    fn prefixed(mut self, prefix: fmt::Arguments<'_>) -> Self {
        self.place = clipped(format!("{prefix}{}", self.place));
        self
    }
}

impl From<Limit> for Invalid {
    fn from(limit: Limit) -> Self {
        Self::new(limit)
    }
}

/// Shortens text that may quote a large input.
pub(crate) fn clipped(text: String) -> String {
    if text.len() <= PART_BYTES_MAX {
        return text;
    }

    format!("{}...", floe_model::truncated(&text, PART_BYTES_MAX))
}
