//! The `--format` of `floe consume`, `floe get` and `floe watch`.

use std::str::FromStr;

use crate::ui::escape::escaped_byte;

/// What a record looks like on stdout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Format {
    tokens: Vec<Token>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Literal(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
}

/// A record as the format sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    /// Topic name.
    pub(crate) topic: &'a str,
    /// Partition index.
    pub(crate) partition: u32,
    /// Offset.
    pub(crate) offset: i64,
    /// Milliseconds since the epoch.
    pub(crate) timestamp_ms: i64,
    /// Key.
    pub(crate) key: Option<&'a [u8]>,
    /// Value.
    pub(crate) value: Option<&'a [u8]>,
    /// Headers in order.
    pub(crate) headers: &'a [(&'a [u8], Option<&'a [u8]>)],
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut tokens = Vec::new();
        let mut literal = Vec::new();
        let mut rest = text.chars().peekable();
        while let Some(c) = rest.next() {
            let token = match c {
                '\\' => {
                    literal.push(escaped_byte(&mut rest)?);
                    continue;
                }
                '%' => match rest.next() {
                    Some('%') => {
                        literal.push(b'%');
                        continue;
                    }
                    Some('t') => Token::Topic,
                    Some('p') => Token::Partition,
                    Some('o') => Token::Offset,
                    Some('T') => Token::Timestamp,
                    Some('k') => Token::Key,
                    Some('v') => Token::Value,
                    Some('h') => Token::Headers,
                    Some(other) => {
                        return Err(format!(
                            "unknown placeholder %{other}; use %t %p %o %T %k %v %h or %%"
                        ));
                    }
                    None => {
                        return Err(
                            "the format ends with %; write %% for a percent sign".to_owned()
                        );
                    }
                },
                plain => {
                    literal.extend_from_slice(plain.encode_utf8(&mut [0; 4]).as_bytes());
                    continue;
                }
            };
            if !literal.is_empty() {
                tokens.push(Token::Literal(std::mem::take(&mut literal)));
            }
            tokens.push(token);
        }
        if !literal.is_empty() {
            tokens.push(Token::Literal(literal));
        }
        Ok(Self { tokens })
    }
}

impl Format {
    /// Whether the format is the word `json`, which stands for `-o json` as in other tools.
    pub(crate) fn means_json(&self) -> bool {
        matches!(&self.tokens[..], [Token::Literal(word)] if word.eq_ignore_ascii_case(b"json"))
    }

    /// Formats a record and appends the text to `out`. The bytes in `null` are written in place of a missing key or
    /// value.
    pub(crate) fn write(&self, record: View<'_>, null: &[u8], out: &mut Vec<u8>) {
        for token in &self.tokens {
            match token {
                Token::Literal(bytes) => out.extend_from_slice(bytes),
                Token::Topic => out.extend_from_slice(record.topic.as_bytes()),
                Token::Partition => out.extend_from_slice(record.partition.to_string().as_bytes()),
                Token::Offset => out.extend_from_slice(record.offset.to_string().as_bytes()),
                Token::Timestamp => {
                    out.extend_from_slice(record.timestamp_ms.to_string().as_bytes());
                }
                Token::Key => out.extend_from_slice(record.key.unwrap_or(null)),
                Token::Value => out.extend_from_slice(record.value.unwrap_or(null)),
                Token::Headers => {
                    for (place, (key, value)) in record.headers.iter().enumerate() {
                        if place > 0 {
                            out.push(b',');
                        }
                        out.extend_from_slice(key);
                        out.push(b'=');
                        out.extend_from_slice(value.unwrap_or(null));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(format: &str, key: Option<&[u8]>, null: &str) -> Vec<u8> {
        let headers: &[(&[u8], Option<&[u8]>)] = &[(b"a", Some(b"1")), (b"b", None)];
        let record = View {
            topic: "orders",
            partition: 3,
            offset: 42,
            timestamp_ms: 1500,
            key,
            value: Some(b"v\xff"),
            headers,
        };
        let mut out = Vec::new();
        let format: Format = format.parse().unwrap();
        format.write(record, null.as_bytes(), &mut out);
        out
    }

    #[test]
    fn every_piece_is_printed_as_bytes() {
        let all = "%t %p %o %T %k=%v [%h] 100%%\\n\\t\\x00";
        let expected = b"orders 3 42 1500 k=v\xff [a=1,b=NULL] 100%\n\t\0";
        assert_eq!(shown(all, Some(b"k"), "NULL"), expected);
        assert_eq!(shown("%k|", None, "NULL"), b"NULL|");
        assert_eq!(shown("%k|", None, ""), b"|");
        assert_eq!(shown("%k|", Some(b""), "NULL"), b"|");
    }

    #[test]
    fn a_format_that_cannot_be_meant_is_refused() {
        for bad in ["%z", "%", "\\q", "\\x0"] {
            assert!(bad.parse::<Format>().is_err(), "{bad}");
        }
    }
}
