//! Removes what editors and shells add to a file that holds a password, a user name or a token.
//!
//! Windows tools write a byte order mark or UTF-16, and many editors add blank lines. Neither is visible to the user, so
//! neither may become part of a credential.

use zeroize::Zeroizing;

use crate::Secret;

/// The content of a credential file in UTF-8, without a byte order mark, trailing blank lines and the last line ending.
/// Spaces on the last line that is not blank are kept, because a password can contain them.
#[must_use]
pub fn credential_in(file: &[u8]) -> Secret {
    let decoded = from_utf16(file);
    let mut text = match &decoded {
        Some(text) => text.as_bytes(),
        None => file,
    };
    while let Some(rest) = text.strip_prefix("\u{feff}".as_bytes()) {
        text = rest;
    }
    let visible = text.trim_ascii_end().len();
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let spaces = text[visible..].iter().position(is_line_end);
    Secret::new(&text[..spaces.map_or(text.len(), |spaces| visible + spaces)])
}

/// Decodes a file that is valid UTF-16 and begins with a byte order mark.
fn from_utf16(file: &[u8]) -> Option<Zeroizing<String>> {
    let unit = match file {
        [0xFF, 0xFE, ..] => u16::from_le_bytes,
        [0xFE, 0xFF, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let (pairs, []) = file.as_chunks::<2>() else {
        return None;
    };
    let decoded = char::decode_utf16(pairs.iter().map(|&pair| unit(pair)));
    let text: Result<String, _> = decoded.collect();
    text.ok().map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_additions_are_removed_and_the_credential_is_not() {
        for (file, expected) in [
            (&b"pencil"[..], &b"pencil"[..]),
            (b"pencil\r\n", b"pencil"),
            (b"\xEF\xBB\xBFpencil\n", b"pencil"),
            (b"pencil\n\n \t\r\n  ", b"pencil"),
            (b"\xFF\xFEp\0\xE9\0\r\0\n\0", "p\u{e9}".as_bytes()),
            (b"\xFE\xFF\0p\0\n", b"p"),
            (b" a b \n\n", b" a b "),
            (b"a\nb\n", b"a\nb"),
            (b"\xFF\xFEodd", b"\xFF\xFEodd"),
            (b"\xEF\xBB\xBF\r\n\r\n", b""),
        ] {
            assert_eq!(credential_in(file).expose(), expected, "{file:?}");
        }
    }
}
