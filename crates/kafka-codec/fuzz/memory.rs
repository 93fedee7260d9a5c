//! Checks how much memory a decoder allocates. The counts are per thread, and omit what C libraries allocate.

/// Runs `work`, and returns its result with the most bytes that it had allocated at one time.
pub(crate) fn peak_bytes<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let mut result = None;
    let counted = allocation_counter::measure(|| result = Some(work()));

    let result = result.expect("the work has run");
    (result, counted.bytes_max as usize)
}

/// Runs `work`, and panics if it has more than `bytes_max` allocated at one time.
#[track_caller]
pub(crate) fn within<T>(bytes_max: usize, work: impl FnOnce() -> T) -> T {
    let (result, bytes) = peak_bytes(work);
    assert!(
        bytes <= bytes_max,
        "allocated {bytes} bytes, but only {bytes_max} are allowed"
    );
    result
}
