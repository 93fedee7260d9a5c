//! The failures of Avro conversions, and the limits that bound their stack and memory.
//!
//! Invariant: only reading the bytes of a payload reports [`Cause::Malformed`], which is what applications skip.

use std::fmt::Display;

use super::datum::Datum;
use super::library;
use crate::typed::CodecError;

/// The nesting of records, arrays and maps. `serde_json` has the same limit, which fits a thread's stack of 2 MiB.
const DEPTH_MAX: usize = 128;
/// The memory of one value, which is also the default of `apache-avro`.
const MEMORY_BYTES_MAX: usize = 512 << 20;

pub(super) type Result<T, E = Fault> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Fault {
    pub(super) cause: Cause,
    reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The payload violates the schema with which it was written.
    Malformed,
    /// A schema is invalid, or the reader's cannot read a value of the writer's.
    Schema,
    /// The Rust type and the codec's schema disagree.
    Mismatch,
    Limit,
}

impl Cause {
    pub(super) fn because(self, reason: impl Display) -> Fault {
        Fault {
            cause: self,
            reason: reason.to_string(),
        }
    }
}

impl Fault {
    pub(super) fn in_field(self, name: &str) -> Self {
        self.cause.because(format_args!("field '{name}': {self}"))
    }
}

impl serde::ser::Error for Fault {
    fn custom<T: Display>(reason: T) -> Self {
        Cause::Mismatch.because(reason)
    }
}

impl serde::de::Error for Fault {
    fn custom<T: Display>(reason: T) -> Self {
        Cause::Mismatch.because(reason)
    }
}

impl From<Fault> for CodecError {
    fn from(fault: Fault) -> Self {
        match fault.cause {
            Cause::Malformed => Self::BadRecord(fault.reason),
            Cause::Schema => Self::IncompatibleSchema(fault.reason),
            Cause::Mismatch => Self::type_mismatch(fault),
            Cause::Limit => Self::TooLarge(fault.reason),
        }
    }
}

/// Counts the memory of one pass over a value. A payload's size does not bound it, because nulls, records and defaults
/// occupy no bytes there.
#[derive(Default)]
pub(super) struct Budget {
    spent_bytes: usize,
}

impl Budget {
    pub(super) fn spend(&mut self, bytes: usize) -> Result<()> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.spent_bytes > MEMORY_BYTES_MAX && self.spent_bytes > library::memory_bytes_max() {
            let mebibytes = MEMORY_BYTES_MAX.max(library::memory_bytes_max()) >> 20;
            return Err(
                Cause::Limit.because(format_args!("it expands to more than {mebibytes} MiB"))
            );
        }
        Ok(())
    }

    pub(super) fn spend_on_value(&mut self) -> Result<()> {
        self.spend(size_of::<Datum<'_>>())
    }
}

/// Returns the depth of what a record, array or map at `depth` contains.
pub(super) fn deeper(depth: usize) -> Result<usize> {
    if depth >= DEPTH_MAX && depth >= library::depth_max() {
        return Err(
            Cause::Limit.because(format_args!("it has more than {depth} levels of nesting"))
        );
    }
    Ok(depth + 1)
}
