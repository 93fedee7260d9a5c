//! Finds the line and the cause of an error in any of the TOML files that people write for Floe.

const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// The line of a byte offset, counted from 1.
pub fn line_at(text: &str, offset: usize) -> usize {
    1 + text
        .bytes()
        .take(offset)
        .filter(|&byte| byte == b'\n')
        .count()
}

/// Returns the line and the message. The message names a character that looks like a space, as text from a web page often has.
pub fn locate(error: &toml::de::Error, text: &str) -> (usize, String) {
    let number = line_at(text, error.span().map_or(0, |span| span.start));
    let line = text.lines().nth(number - 1).unwrap_or_default();
    let mut message = error.message().to_owned();

    let is_invisible = |c: &char| !c.is_ascii() && (c.is_whitespace() || *c == ZERO_WIDTH_SPACE);
    if let Some(c) = line.chars().find(is_invisible) {
        message.push_str(&format!(
            "; the line contains the invisible character U+{:04X}, which is not a space in TOML",
            u32::from(c)
        ));
    }

    (number, message)
}
