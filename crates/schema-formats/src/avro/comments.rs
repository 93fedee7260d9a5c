//! Removes the comments that Java's parser accepts in an Avro schema. Other clients could not read them.

/// The text with spaces instead of comments, so that places stay the same, or `None` if it has no comments.
pub(crate) fn without_comments(text: &str) -> Option<String> {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;

    while let Some(start) = rest.find(['"', '/']) {
        plain.push_str(&rest[..start]);
        rest = &rest[start..];

        // A string is copied as a whole, because it may contain slashes.
        let length = match rest.as_bytes() {
            [b'/', b'/', ..] => rest.find('\n').unwrap_or(rest.len()),
            [b'/', b'*', ..] => rest[2..].find("*/")? + "/**/".len(),
            [b'/', ..] => 1,
            _ => string_length(rest)?,
        };
        let token = &rest[..length];
        rest = &rest[length..];

        if token.starts_with("//") || token.starts_with("/*") {
            let blank = |byte| if byte == b'\n' { '\n' } else { ' ' };
            plain.extend(token.bytes().map(blank));
        } else {
            plain.push_str(token);
        }
    }
    plain.push_str(rest);

    if plain == text { None } else { Some(plain) }
}

/// The length of the string at the start of `text`, with its quotes.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (offset, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return Some(offset + 1);
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    None
}
