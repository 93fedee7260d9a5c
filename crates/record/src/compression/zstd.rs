//! Zstandard compression, with single-pass decompression into a bounded buffer.
//!
//! A streaming decoder would allocate the window size that the frame header requests, up to 128
//! MiB, while single-pass decompression needs no window. A frame does not have to declare its size,
//! so decompression is retried with a larger buffer if necessary. Each thread has one decoder, which has a
//! fixed size and starts afresh with every frame.

use std::cell::Cell;

use ::zstd::zstd_safe::{self, DCtx, zstd_sys::ZSTD_ErrorCode};

use super::{EXPECTED_RATIO, Fault, Output};

const OUTPUT_TOO_SMALL: usize =
    (ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall as usize).wrapping_neg();
/// A frame's declared size determines the first buffer only up to this compression ratio.
const DECLARED_RATIO_MAX: usize = 64;

thread_local! {
    static DECODER: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

pub(super) fn compress(plain: &[u8]) -> Vec<u8> {
    ::zstd::bulk::compress(plain, ::zstd::DEFAULT_COMPRESSION_LEVEL)
        .expect("the output buffer is as large as the format can need")
}

pub(super) fn decompress(packed: &[u8], output: &mut Output) -> Result<(), Fault> {
    let mut decoder = DECODER.take().unwrap_or_default();

    let outcome = output.append_with_retries(expected_bytes(packed), |space| {
        match decoder.decompress(space.free, packed) {
            Ok(count) => Ok(count),
            Err(OUTPUT_TOO_SMALL) => Err(Fault::TooLarge),
            Err(_) => Err(Fault::Invalid),
        }
    });

    DECODER.set(Some(decoder));
    outcome
}

fn expected_bytes(packed: &[u8]) -> usize {
    let declared = zstd_safe::get_frame_content_size(packed).ok().flatten();
    match declared.and_then(|bytes| usize::try_from(bytes).ok()) {
        Some(bytes) => bytes.min(packed.len().saturating_mul(DECLARED_RATIO_MAX)),
        None => packed.len().saturating_mul(EXPECTED_RATIO),
    }
}
