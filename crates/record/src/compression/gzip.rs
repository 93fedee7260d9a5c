//! Gzip compression, with one decoder for each thread.
//!
//! Invariant: the decoder is reset before each member, and holds no input between batches.

use std::cell::Cell;
use std::io::{Read as _, Write as _};

use bytes::buf::Reader;
use bytes::{Buf as _, Bytes};
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

use super::{EXPECTED_RATIO, Fault, Output};

/// The output grows in steps of at most this size, so that little is zeroed in vain.
const STEP_BYTES_MAX: usize = 256 << 10;

type Decoder = GzDecoder<Reader<Bytes>>;

thread_local! {
    static DECODER: Cell<Option<Decoder>> = const { Cell::new(None) };
}

pub(super) fn compress(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
    let written = encoder.write_all(plain).and_then(|()| encoder.finish());
    written.expect("writing to memory cannot fail")
}

pub(super) fn decompress(packed: &Bytes, output: &mut Output) -> Result<(), Fault> {
    let mut decoder = DECODER
        .take()
        .unwrap_or_else(|| Decoder::new(Bytes::new().reader()));
    let expected_bytes = packed.len().saturating_mul(EXPECTED_RATIO);

    let mut rest = packed.clone();
    while !rest.is_empty() {
        decoder.reset(rest.reader());
        read_member(&mut decoder, expected_bytes, output)?;
        rest = std::mem::take(decoder.get_mut().get_mut());
    }

    DECODER.set(Some(decoder));
    Ok(())
}

fn read_member(
    decoder: &mut Decoder,
    expected_bytes: usize,
    output: &mut Output,
) -> Result<(), Fault> {
    while output.allowed_bytes() > 0 {
        let step_bytes = if output.space(0).free.is_empty() {
            expected_bytes
                .max(output.written().len())
                .min(STEP_BYTES_MAX)
        } else {
            0
        };

        match decoder.read(output.space(step_bytes).free) {
            Ok(0) => return Ok(()),
            Ok(count) => output.advance(count),
            Err(_) => return Err(Fault::Invalid),
        }
    }

    // One more byte distinguishes output that is too large from output that fits exactly.
    match decoder.read(&mut [0]) {
        Ok(0) => Ok(()),
        Ok(_) => Err(Fault::TooLarge),
        Err(_) => Err(Fault::Invalid),
    }
}
