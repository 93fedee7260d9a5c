//! Encodes and decodes one block of a key file.
//!
//! A block is a sequence of entries in ascending key order. Each entry has the length of the prefix that it shares
//! with the previous key, the length of the rest of the key, that rest, and `offset * 2 + is_tombstone`. The three
//! numbers are unsigned LEB128.

use floe_model::Offset;

use crate::Position;

pub(crate) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn take_number(input: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = input.split_first()?;
        *input = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Appends a length and that many bytes.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(crate) fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len_bytes = usize::try_from(take_number(input)?).ok()?;
    let (bytes, rest) = input.split_at_checked(len_bytes)?;
    *input = rest;
    Some(bytes)
}

/// The length of the longest common prefix.
pub(crate) fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

/// Appends an entry whose key has its first `shared` bytes in common with the previous key of the block.
pub(crate) fn put_entry(out: &mut Vec<u8>, key: &[u8], shared: usize, position: Position) {
    put_number(out, shared as u64);
    put_bytes(out, &key[shared..]);
    let offset = position.offset.0.cast_unsigned();
    put_number(out, (offset << 1) | u64::from(position.is_tombstone));
}

/// Iterates over the entries of a block, and reuses one buffer for their keys.
#[derive(Default)]
pub(crate) struct BlockReader {
    bytes: Vec<u8>,
    read_bytes: usize,
    key: Vec<u8>,
}

impl BlockReader {
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.read_bytes == self.bytes.len()
    }

    /// The key of the entry that `advance` returned last.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    /// Decodes the next entry. Returns `None` if the remaining bytes do not start with an entry.
    pub(crate) fn advance(&mut self) -> Option<Position> {
        let mut rest = &self.bytes[self.read_bytes..];
        let shared = usize::try_from(take_number(&mut rest)?).ok();
        let shared = shared.filter(|shared| *shared <= self.key.len())?;
        let suffix = take_bytes(&mut rest)?;
        let packed = take_number(&mut rest)?;
        self.key.truncate(shared);
        self.key.extend_from_slice(suffix);
        self.read_bytes = self.bytes.len() - rest.len();
        Some(Position {
            offset: Offset((packed >> 1).cast_signed()),
            is_tombstone: packed & 1 == 1,
        })
    }
}
