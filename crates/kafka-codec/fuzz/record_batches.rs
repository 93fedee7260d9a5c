//! libFuzzer on the decoder of record batches.
#![no_main]

mod batch;
mod memory;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|body: &[u8]| {
    batch::run(body);
});
