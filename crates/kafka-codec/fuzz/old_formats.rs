//! libFuzzer on the converter of message formats 0 and 1.
#![no_main]

mod legacy;
mod memory;

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

static SEEDS: LazyLock<Vec<(String, Vec<u8>)>> = LazyLock::new(legacy::seeds);

// The input is also applied to a valid one as a difference, so that an empty corpus reaches the codecs.
fuzz_target!(|input: &[u8]| {
    legacy::run(input);

    if let Some((choice, changes)) = input.split_first() {
        let mut damaged = SEEDS[usize::from(*choice) % SEEDS.len()].1.clone();
        for (byte, change) in damaged.iter_mut().rev().zip(changes) {
            *byte ^= change;
        }
        legacy::run(&damaged);
    }
});
