//! The buffer that decoders write to, which grows with the data and stops at a limit.
//!
//! Invariants:
//! - The buffer never grows beyond the limit.
//! - A reused buffer is not cleared, so only the bytes that a decoder has reported as written are ever read.

use super::Fault;

/// The factor by which the space grows when a decoder has to start again. The failed attempts before the last one
/// add at most a third to its work.
const GROWTH: usize = 4;
const ATTEMPT_BYTES_MIN: usize = 1 << 10;

pub(super) struct Output {
    buffer: Vec<u8>,
    written_bytes: usize,
    limit_bytes: usize,
}

/// The two parts of an [`Output`].
pub(super) struct Space<'a> {
    pub(super) written: &'a [u8],
    pub(super) free: &'a mut [u8],
}

impl Output {
    /// Starts an empty output that overwrites `buffer`.
    pub(super) fn new(buffer: Vec<u8>, limit_bytes: usize) -> Self {
        Self {
            buffer,
            written_bytes: 0,
            limit_bytes,
        }
    }

    pub(super) fn written(&self) -> &[u8] {
        &self.buffer[..self.written_bytes]
    }

    /// How much more the limit allows.
    pub(super) fn allowed_bytes(&self) -> usize {
        self.limit_bytes - self.written_bytes
    }

    /// Provides at least `wanted_bytes` of free space, or else all that the limit allows.
    pub(super) fn space(&mut self, wanted_bytes: usize) -> Space<'_> {
        let needed_bytes = self.written_bytes + wanted_bytes.min(self.allowed_bytes());
        if needed_bytes > self.buffer.len() {
            self.grow_to(needed_bytes);
        }

        let end = self.buffer.len().min(self.limit_bytes);
        let (written, free) = self.buffer[..end].split_at_mut(self.written_bytes);
        Space { written, free }
    }

    fn grow_to(&mut self, size_bytes: usize) {
        if size_bytes <= self.buffer.capacity() {
            self.buffer.resize(size_bytes, 0);
        } else if self.written_bytes == 0 {
            // Nothing has to be copied, so the old buffer is freed first.
            self.buffer = Vec::new();
            self.buffer = vec![0; size_bytes];
        } else {
            let capacity = size_bytes.next_power_of_two().min(self.limit_bytes);
            self.buffer.reserve_exact(capacity - self.buffer.len());
            self.buffer.resize(size_bytes, 0);
        }
    }

    /// Records that a decoder has filled the first `count` bytes of the free space.
    pub(super) fn advance(&mut self, count: usize) {
        debug_assert!(count <= self.allowed_bytes());
        self.written_bytes += count;
    }

    /// Appends `count` bytes, which the caller must overwrite.
    pub(super) fn append(&mut self, count: usize) -> Result<&mut [u8], Fault> {
        if count > self.allowed_bytes() {
            return Err(Fault::TooLarge);
        }

        let start = self.written_bytes;
        self.space(count);
        self.advance(count);
        Ok(&mut self.buffer[start..self.written_bytes])
    }

    /// Appends data of unknown size with a decoder that cannot resume. `decode` returns how much it has written, or
    /// `TooLarge` to be called again with more space.
    pub(super) fn append_with_retries(
        &mut self,
        expected_bytes: usize,
        mut decode: impl FnMut(Space<'_>) -> Result<usize, Fault>,
    ) -> Result<(), Fault> {
        let mut wanted_bytes = expected_bytes.max(ATTEMPT_BYTES_MIN);
        loop {
            let space = self.space(wanted_bytes);
            let free_bytes = space.free.len();

            match decode(space) {
                Ok(count) => {
                    self.advance(count);
                    return Ok(());
                }
                Err(Fault::TooLarge) if free_bytes < self.allowed_bytes() => {
                    wanted_bytes = free_bytes.saturating_mul(GROWTH);
                }
                Err(fault) => return Err(fault),
            }
        }
    }

    pub(super) fn into_written(mut self) -> Vec<u8> {
        self.buffer.truncate(self.written_bytes);

        // Decoded records keep the whole buffer alive, and its size was only an estimate.
        if self.buffer.capacity() > 2 * self.written_bytes {
            self.buffer.shrink_to_fit();
        }
        self.buffer
    }

    /// Returns the whole buffer, for another output.
    pub(super) fn into_buffer(self) -> Vec<u8> {
        self.buffer
    }
}
