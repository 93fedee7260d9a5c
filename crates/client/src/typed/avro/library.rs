//! What the codec takes from the crate `apache-avro`: its helper types, and the settings that a program gives it.
//!
//! The library's own conversions select the branches of unions by position and misread byte defaults, so the codec does
//! not use them. Programs annotate their types with its helpers, though, and those keep their state inside the library.

use std::sync::LazyLock;

pub(super) use apache_avro::Uuid;
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{BigDecimal, Decimal, Schema, util};
use serde::{Serialize, Serializer};

/// The type that the helpers `apache_avro::serde::bytes` and `fixed` ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BytesHint {
    Bytes,
    Fixed,
}

// Each of these functions sets a value only if the program has not, and returns the one in effect.

pub(super) fn is_human_readable() -> bool {
    util::set_serde_human_readable(util::DEFAULT_SERDE_HUMAN_READABLE)
}

pub(super) fn memory_bytes_max() -> usize {
    util::max_allocation_bytes(util::DEFAULT_MAX_ALLOCATION_BYTES)
}

pub(super) fn depth_max() -> usize {
    // The library logs a warning for each call with another value than the program's.
    static DEPTH_MAX: LazyLock<usize> = LazyLock::new(|| {
        util::max_decode_recursion_depth(util::DEFAULT_MAX_DECODE_RECURSION_DEPTH)
    });
    *DEPTH_MAX
}

/// Returns the hint of the helper that is serializing on this thread. It is private, but shows in the library's output.
pub(super) fn bytes_hint() -> Option<BytesHint> {
    const FIXED_OR_BYTES: &str = r#"[{"type": "fixed", "name": "Empty", "size": 0}, "bytes"]"#;
    static UNION: LazyLock<Option<Schema>> =
        LazyLock::new(|| Schema::parse_str(FIXED_OR_BYTES).ok());
    static WRITER: LazyLock<Option<GenericDatumWriter<'static>>> =
        LazyLock::new(|| GenericDatumWriter::builder(UNION.as_ref()?).build().ok());

    if matches!(apache_avro::to_value(NoBytes), Ok(Value::Fixed(..))) {
        return Some(BytesHint::Fixed);
    }

    // Without a hint, the library takes the first branch.
    let written = WRITER.as_ref()?.write_ser_to_vec(&NoBytes).ok()?;
    (written != [0]).then_some(BytesHint::Bytes)
}

struct NoBytes;

impl Serialize for NoBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&[])
    }
}

/// Returns the number of digits of a decimal's unscaled value, or `None` if it has no bytes.
pub(super) fn decimal_digits(bytes: &[u8]) -> Option<u64> {
    let unscaled = Decimal::new(bytes).ok()?;
    Some(BigDecimal::new(unscaled.into(), 0).digits())
}
