//! The numbered sections in the snapshots of topic partitions and offsets partitions.
//!
//! Layout of a section, little-endian: number u16, length u32, body. Each feature has its own number. A reader must
//! refuse a number that it does not know, because skipping the section would make the replicas diverge.

use bytes::{Buf, BufMut};

/// Appends a section to `out`.
pub(crate) fn write(out: &mut Vec<u8>, number: u16, body: &[u8]) {
    out.put_u16_le(number);
    out.put_u32_le(u32::try_from(body.len()).expect("a section is smaller than 4 GiB"));
    out.put_slice(body);
}

/// Removes the first section from `rest`, and returns its number and body. Returns `None` if it is truncated.
pub(crate) fn read<'a>(rest: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let number = rest.try_get_u16_le().ok()?;
    let length = rest.try_get_u32_le().ok()? as usize;
    Some((number, rest.split_off(..length)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_round_trips_and_every_truncation_is_refused() {
        let mut bytes = Vec::new();
        write(&mut bytes, 258, &[7, 8]);
        assert_eq!(bytes, [2, 1, 2, 0, 0, 0, 7, 8]);
        for length in 0..bytes.len() {
            assert_eq!(read(&mut &bytes[..length]), None);
        }
        bytes.push(9);
        let mut rest = &bytes[..];
        assert_eq!(read(&mut rest), Some((258, &[7, 8][..])));
        assert_eq!(rest, [9]);
    }
}
