//! Decodes one record from the uncompressed payload of a batch.
//!
//! Layout: length varint, attributes i8, timestamp delta varlong, offset delta varint, key and
//! value as {length varint or -1, bytes}, header count varint, headers as {key length varint, key,
//! value as above}. The fields must fill the length exactly.
//!
//! Everything is inlined into the loops over records, because calls would cost more than the decoding.
//!
//! Invariant: decoding allocates nothing. A forged header count is harmless, because decoding fails
//! as soon as the input runs out.

use floe_model::Offset;

use crate::{BatchHeader, RecordFault, varint};

/// The fields of a record as slices of the payload.
pub(crate) struct RecordSlices<'a> {
    pub(crate) timestamp_delta_ms: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) header_count: usize,
    /// The encoded headers, without their count.
    pub(crate) headers: &'a [u8],
}

impl RecordSlices<'_> {
    #[inline(always)]
    pub(crate) fn offset_in(&self, batch: &BatchHeader) -> Offset {
        Offset(batch.base_offset.0.saturating_add(self.offset_delta.into()))
    }
}

/// Reads one record and advances `payload` past it. Calls `on_header` for each header in order.
#[inline(always)]
pub(crate) fn read_record<'a>(
    payload: &mut &'a [u8],
    mut on_header: impl FnMut(&'a [u8], Option<&'a [u8]>),
) -> Result<RecordSlices<'a>, RecordFault> {
    let length = read_length(payload)?;
    let mut fields = take(payload, length)?;
    take(&mut fields, 1)?; // attributes; none is defined
    let record = RecordSlices {
        timestamp_delta_ms: varint::get_i64(&mut fields)?,
        offset_delta: varint::get_i32(&mut fields)?,
        key: read_nullable(&mut fields)?,
        value: read_nullable(&mut fields)?,
        header_count: read_length(&mut fields)?,
        headers: fields,
    };
    for _ in 0..record.header_count {
        let (key, value) = read_header(&mut fields)?;
        on_header(key, value);
    }
    match fields.len() {
        0 => Ok(record),
        count => Err(RecordFault::TrailingBytes { count }),
    }
}

/// Reads the key and the value of one header.
#[inline(always)]
pub(crate) fn read_header<'a>(
    fields: &mut &'a [u8],
) -> Result<(&'a [u8], Option<&'a [u8]>), RecordFault> {
    let key_length = read_length(fields)?;
    let key = take(fields, key_length)?;
    Ok((key, read_nullable(fields)?))
}

#[inline(always)]
fn read_nullable<'a>(fields: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordFault> {
    match varint::get_i32(fields)? {
        -1 => Ok(None),
        length => take(fields, to_usize(length)?).map(Some),
    }
}

#[inline(always)]
fn read_length(fields: &mut &[u8]) -> Result<usize, RecordFault> {
    varint::get_i32(fields).and_then(to_usize)
}

#[inline(always)]
fn to_usize(length: i32) -> Result<usize, RecordFault> {
    usize::try_from(length).map_err(|_| RecordFault::Length { length })
}

#[inline(always)]
fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], RecordFault> {
    let (taken, rest) = bytes
        .split_at_checked(count)
        .ok_or(RecordFault::Truncated)?;
    *bytes = rest;
    Ok(taken)
}
