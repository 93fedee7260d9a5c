//! Bounds the size of text that comes from outside, before it is stored or shown.

/// The longest prefix of `text` that has at most `bytes_max` bytes and ends at a character boundary.
#[must_use]
pub fn truncated(text: &str, bytes_max: usize) -> &str {
    let mut ends = (0..=text.len().min(bytes_max)).rev();
    ends.find_map(|end| text.get(..end)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_is_kept_whole_or_not_at_all() {
        for (bytes_max, expected) in [(0, ""), (1, "a"), (3, "a"), (4, "a€"), (usize::MAX, "a€")]
        {
            assert_eq!(truncated("a€", bytes_max), expected);
        }
    }
}
