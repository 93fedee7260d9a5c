//! Parses the client's message of SASL OAUTHBEARER (RFC 7628).
//!
//! The message is a GS2 header, followed by `key=value` pairs that each end with the byte 0x01, and one more 0x01.
//! Pairs other than `auth` are extensions (KIP-342), which are ignored.

use floe_access::Secret;

const SEPARATOR: char = '\u{1}';

/// The client's only message.
pub(super) struct BearerMessage {
    /// The user that the client wants to act as, if it names one.
    pub(super) authorization_id: Option<String>,
    pub(super) token: Secret,
}

impl BearerMessage {
    /// Returns `None` if the message is malformed or requires channel binding.
    pub(super) fn parse(message: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(message).ok()?;
        let mut parts = text.strip_suffix("\u{1}\u{1}")?.split(SEPARATOR);
        let header = parts.next()?.strip_suffix(',')?;
        let authorization_id = match header.split_once(',')? {
            ("n" | "y", "" | "a=") => None,
            ("n" | "y", named) => {
                let escaped = named.strip_prefix("a=")?;
                Some(escaped.replace("=2C", ",").replace("=3D", "="))
            }
            _ => return None,
        };
        let mut credentials = parts.filter_map(|pair| pair.strip_prefix("auth="));
        let (Some(only), None) = (credentials.next(), credentials.next()) else {
            return None;
        };
        let (scheme, token) = only.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| Self {
            authorization_id,
            token: Secret::new(token.trim()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<BearerMessage> {
        BearerMessage::parse(text.replace('|', "\u{1}").as_bytes())
    }

    #[test]
    fn the_token_is_found_among_extensions_and_after_an_authorization_id() {
        for (text, id) in [
            ("n,,|auth=Bearer a.b.c||", None),
            ("n,,|auth=bearer  a.b.c|logicalCluster=x||", None),
            ("y,a=x=2Cy=3D2C,|port=1|auth=Bearer a.b.c||", Some("x,y=2C")),
        ] {
            let message = parse(text).unwrap();
            assert_eq!(message.token.expose(), b"a.b.c");
            assert_eq!(message.authorization_id.as_deref(), id);
        }
    }

    #[test]
    fn a_malformed_message_has_no_token() {
        for text in [
            "",
            "|",
            "n,,||",
            "n,,|auth=Bearer a.b.c",
            "n,,|auth=Basic a.b.c||",
            "n,alice,|auth=Bearer a.b.c||",
            "p=tls-unique,,|auth=Bearer a.b.c||",
            "n,,|auth=Bearer a.b.c|auth=Bearer d.e.f||",
        ] {
            assert!(parse(text).is_none(), "{text}");
        }
    }
}
