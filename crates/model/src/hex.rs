//! Lower-case hexadecimal, the textual form of every 128-bit identity.

/// Lower-case hexadecimal of `bytes`, two characters a byte.
#[must_use]
pub fn to_hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        text.push(char::from(DIGITS[usize::from(byte >> 4)]));
        text.push(char::from(DIGITS[usize::from(byte & 15)]));
    }
    text
}

/// Reads exactly `N` bytes from `2 * N` hexadecimal characters; `None` for anything else.
#[must_use]
pub fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digits = text.as_bytes();
    if digits.len() != N * 2 {
        return None;
    }

    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        *byte = byte_of(pair)?;
    }
    Some(bytes)
}

/// Reads any number of bytes from pairs of hexadecimal characters; `None` for anything else.
#[must_use]
pub fn bytes_from_hex(text: &str) -> Option<Vec<u8>> {
    text.as_bytes().chunks(2).map(byte_of).collect()
}

fn byte_of(pair: &[u8]) -> Option<u8> {
    let &[high, low] = pair else {
        return None;
    };

    let high = char::from(high).to_digit(16)?;
    let low = char::from(low).to_digit(16)?;
    u8::try_from(high * 16 + low).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_pairs_of_digits_are_decoded() {
        assert_eq!(bytes_from_hex(""), Some(Vec::new()));
        assert_eq!(bytes_from_hex("00aBff"), Some(vec![0, 0xab, 0xff]));

        for invalid in ["abc", "+f", "0g", "0 ", "é"] {
            assert_eq!(bytes_from_hex(invalid), None, "{invalid}");
        }
    }
}
