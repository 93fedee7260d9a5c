//! Splits a token in the compact form of RFC 7515 into its header, claims and signature.
//!
//! Invariant: of the header, only the algorithm, the key id and the type are kept, so `jku`, `x5u`, `jwk` and `x5c` cannot
//! influence verification.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use floe_access::{TOKEN_BYTES_MAX, TokenError};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

/// The maximum number of characters that an error message quotes from a token.
const EXCERPT_CHARS_MAX: usize = 120;

/// The claims of a token, by name.
pub(crate) type Claims = Map<String, Value>;

/// A token whose signature has not been verified yet.
pub(crate) struct Jwt<'a> {
    /// The algorithm that the header names. It is only compared with the algorithm of the key.
    pub(crate) algorithm: String,
    pub(crate) key_id: Option<String>,
    /// The header's `typ`.
    pub(crate) media_type: Option<String>,
    pub(crate) claims: Claims,
    /// The encoded header and claims, which the signature covers.
    pub(crate) signed: &'a str,
    /// The encoded signature.
    pub(crate) signature: &'a str,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<Value>,
    crit: Option<IgnoredAny>,
}

impl<'a> Jwt<'a> {
    pub(crate) fn parse(token: &'a [u8]) -> Result<Self, TokenError> {
        use TokenError::Malformed;
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLarge);
        }
        let text = std::str::from_utf8(token).map_err(|_| Malformed("it is not text"))?;
        let parts: Vec<&str> = text.splitn(4, '.').collect();
        let [header, claims, signature] = parts[..] else {
            return Err(Malformed("it does not have three parts separated by dots"));
        };
        let signed = &text[..header.len() + 1 + claims.len()];
        let header: Header = decode(header).ok_or(Malformed("its header is invalid"))?;
        if header.crit.is_some() {
            return Err(Malformed("it requires an unsupported extension (crit)"));
        }
        if signature.is_empty() {
            return Err(Malformed("it has no signature"));
        }
        Ok(Self {
            algorithm: header.alg,
            key_id: header.kid,
            media_type: header
                .typ
                .as_ref()
                .and_then(Value::as_str)
                .map(str::to_owned),
            claims: decode(claims).ok_or(Malformed("its claims are not a JSON object"))?,
            signed,
            signature,
        })
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// The beginning of a value from a token, for an error message. Characters other than printable ASCII are replaced,
/// which also bounds the length of the message in bytes.
pub(crate) fn excerpt(text: &str) -> String {
    let printable = |c: char| match c {
        ' '..='~' => c,
        _ => '?',
    };
    let beginning = text.chars().take(EXCERPT_CHARS_MAX);
    beginning.map(printable).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token(header: &str, claims: &str, signature: &str) -> String {
        let [header, claims] = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
        format!("{header}.{claims}.{signature}")
    }

    #[test]
    fn a_malformed_token_is_refused_with_the_cause() {
        let header = r#"{"alg":"RS256"}"#;
        for (token, cause) in [
            ("opaque-token".to_owned(), "three parts"),
            ("a.b.c.d.e".to_owned(), "three parts"),
            (token("{}", "{}", "AA"), "header"),
            (token(r#"{"alg":"none"}"#, "{}", ""), "no signature"),
            (token(r#"{"alg":"a","crit":["b64"]}"#, "{}", "AA"), "crit"),
            (token(header, "[]", "AA"), "claims"),
            (token(header, &"[".repeat(10_000), "AA"), "claims"),
            ("a".repeat(TOKEN_BYTES_MAX + 1), "larger than"),
        ] {
            let error = Jwt::parse(token.as_bytes()).err().unwrap().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    proptest! {
        #[test]
        fn the_signature_covers_everything_before_it(subject in ".*", signature in "[A-Za-z0-9_-]{1,9}") {
            let claims = serde_json::json!({ "sub": subject }).to_string();
            let text = token(r#"{"alg":"RS256"}"#, &claims, &signature);
            let jwt = Jwt::parse(text.as_bytes()).unwrap();
            prop_assert_eq!(jwt.claims["sub"].as_str(), Some(subject.as_str()));
            prop_assert_eq!([jwt.signed, jwt.signature].join("."), text.as_str());
        }
    }
}
