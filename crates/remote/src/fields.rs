//! Reads and writes the little-endian fields that the formats share.

use bytes::{Buf as _, BufMut as _};
use floe_model::Offset;

pub(crate) fn offset(rest: &mut &[u8]) -> Option<Offset> {
    rest.try_get_i64_le().ok().map(Offset)
}

/// Reads a count u32 and that many items. Each item consumes input, so a wrong count allocates nothing.
pub(crate) fn list<T>(rest: &mut &[u8], item: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let count = rest.try_get_u32_le().ok()?;
    (0..count).map(|_| item(rest)).collect()
}

pub(crate) fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&T, &mut Vec<u8>)) {
    out.put_u32_le(length(items.len()));
    items.iter().for_each(|item| put(item, out));
}

pub(crate) fn length(count: usize) -> u32 {
    u32::try_from(count).expect("an object is smaller than 4 GiB")
}
