//! Removes the comments that Java's parser accepts in an Avro schema. Other clients could not read them.

/// The text with spaces instead of comments, so that places stay the same, or `None` if it has no comments.
pub(crate) fn without_comments(text: &str) -> Option<String> {
    let (mut plain, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(start) = rest.find(['"', '/']) {
        let (before, token) = rest.split_at(start);
        let (length, is_comment) = match token.as_bytes() {
            [b'/', b'/', ..] => (token.find('\n').unwrap_or(token.len()), true),
            [b'/', b'*', ..] => (token[2..].find("*/")? + 4, true),
            [b'/', ..] => (1, false),
            _ => (string_length(token)?, false),
        };
        plain.push_str(before);
        match is_comment {
            true => plain.extend(
                token[..length]
                    .bytes()
                    .map(|it| if it == b'\n' { '\n' } else { ' ' }),
            ),
            false => plain.push_str(&token[..length]),
        }
        rest = &token[length..];
    }
    plain.push_str(rest);
    (plain != text).then_some(plain)
}

/// The length of the string at the start of `text`, with its quotes.
fn string_length(text: &str) -> Option<usize> {
    let mut is_escaped = true;
    let end = text.bytes().position(|byte| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && byte == b'\\';
        !was_escaped && byte == b'"'
    });
    Some(end? + 1)
}
