//! The prefix by which a serializer names the schema of a key or value: a zero byte and the id in four bytes.

use super::SchemaId;

/// The payload with the prefix of its schema.
#[must_use]
pub fn frame(id: SchemaId, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.0.to_be_bytes(), payload].concat()
}

/// The schema id and the payload, or `None` if the bytes cannot have come from a serializer.
#[must_use]
pub fn unframe(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = u32::try_from(i32::from_be_bytes(*id)).ok()?;
    (id > 0).then_some((SchemaId(id), payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_positive_id_after_a_zero_byte_is_a_prefix() {
        assert_eq!(frame(SchemaId(258), b"x"), [0, 0, 0, 1, 2, b'x']);
        assert_eq!(unframe(&[0, 0, 0, 1, 2]), Some((SchemaId(258), &[][..])));
        for bytes in [
            &[0, 0, 0, 1][..],
            &[1, 0, 0, 0, 1],
            &[0; 5],
            &[0, 128, 0, 0, 1],
        ] {
            assert_eq!(unframe(bytes), None);
        }
    }
}
