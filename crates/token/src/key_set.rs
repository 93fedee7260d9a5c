//! Parses a JSON Web Key Set (RFC 7517), and verifies signatures with its keys.
//!
//! Invariants:
//! - Each key has exactly one algorithm, which is fixed when the set is parsed.
//! - A key that is symmetric, too short, meant for encryption or of an unknown type is omitted. It does not
//!   invalidate the other keys, because providers publish such keys in the same set.

use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use floe_access::{PublicKeys, TokenError, credential_in};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::jwt::{Jwt, excerpt};

/// The length of a 2048-bit RSA modulus, which is the minimum of RFC 7518.
const MODULUS_BYTES_MIN: usize = 256;
/// How many keys are tried for one token. Several keys are candidates only if the token or the keys have no id.
pub const CANDIDATES_MAX: usize = 8;

/// The signing keys of an identity provider.
#[derive(Default)]
pub(crate) struct KeySet {
    keys: Vec<Key>,
    /// The same keys in the form in which the metadata stores them.
    pub(crate) canonical: Arc<PublicKeys>,
    /// Describes each omitted key, unless it is meant for something else than signatures.
    pub(crate) skipped: Vec<String>,
}

/// Identifies the public key that has signed a token, by its canonical form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signer(Arc<str>);

struct Key {
    signer: Signer,
    id: Option<String>,
    algorithm: Algorithm,
    public: DecodingKey,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

/// One key as the provider publishes it. Its serialization is the canonical form, which has only what verification needs.
#[derive(Deserialize, Serialize)]
struct Jwk {
    kty: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    kid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alg: Option<String>,
    #[serde(rename = "use", skip_serializing)]
    usage: Option<String>,
    #[serde(skip_serializing)]
    key_ops: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    crv: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    n: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    e: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    x: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    y: Option<String>,
}

impl KeySet {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        // Windows tools write a byte order mark, which is not valid JSON.
        let document: Document = serde_json::from_slice(credential_in(json).expose())?;
        let published = document.keys.into_iter();
        Ok(Self::of(published.map(serde_json::from_value)))
    }

    /// Parses keys that the metadata has stored.
    pub(crate) fn from_canonical(keys: &PublicKeys) -> Self {
        Self::of(keys.iter().map(|key| serde_json::from_str(key)))
    }

    fn of(published: impl Iterator<Item = Result<Jwk, serde_json::Error>>) -> Self {
        let mut keys = Vec::new();
        let mut canonical = PublicKeys::default();
        let mut skipped = Vec::new();

        for jwk in published {
            let Ok(jwk) = jwk else {
                skipped.push("a malformed key".to_owned());
                continue;
            };
            if !jwk.is_for_signatures() {
                continue;
            }

            let description = jwk.describe();
            if let Ok(text) = serde_json::to_string(&jwk)
                && let Some(key) = jwk.into_key(Signer(text.as_str().into()))
            {
                keys.push(key);
                canonical.extend([text]);
            } else {
                skipped.push(description);
            }
        }

        Self {
            keys,
            canonical: Arc::new(canonical),
            skipped,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The ids of the keys, for the log.
    pub(crate) fn ids(&self) -> Vec<&str> {
        let ids = self.keys.iter().map(|key| key.id.as_deref());
        ids.map(Option::unwrap_or_default).collect()
    }

    pub(crate) fn contains(&self, signer: &Signer) -> bool {
        self.keys.iter().any(|key| key.signer == *signer)
    }

    /// Finds the key that signed the token.
    pub(crate) fn verify(&self, jwt: &Jwt<'_>) -> Result<Signer, TokenError> {
        let has_id = |key: &&Key| key.id.is_none() || jwt.key_id.is_none() || key.id == jwt.key_id;
        let mut candidates: Vec<&Key> = self.keys.iter().filter(has_id).collect();
        if candidates.is_empty() {
            let key_id = excerpt(jwt.key_id.as_deref().unwrap_or_default());
            return Err(TokenError::UnknownKey { key_id });
        }
        let claimed = jwt.algorithm.parse::<Algorithm>().ok();
        candidates.retain(|key| Some(key.algorithm) == claimed);
        if candidates.is_empty() {
            let found = excerpt(&jwt.algorithm);
            return Err(TokenError::Algorithm { found });
        }
        let has_signed = |key: &&Key| {
            let signed = jwt.signed.as_bytes();
            jsonwebtoken::crypto::verify(jwt.signature, signed, &key.public, key.algorithm)
                .unwrap_or(false)
        };
        match candidates.into_iter().take(CANDIDATES_MAX).find(has_signed) {
            Some(key) => Ok(key.signer.clone()),
            None => Err(TokenError::Signature),
        }
    }
}

impl Jwk {
    fn describe(&self) -> String {
        let id = self.kid.as_deref().unwrap_or_default();
        let kind = self.alg.as_ref().or(self.crv.as_ref()).unwrap_or(&self.kty);
        format!("'{}' ({})", excerpt(id), excerpt(kind))
    }

    fn into_key(self, signer: Signer) -> Option<Key> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let (x, y) = (self.x.as_deref(), self.y.as_deref());
        // The first algorithm is that of a key that names none.
        let (possible, public): (&[Algorithm], _) = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => (&[RS256, RS384, RS512, PS256, PS384, PS512], self.rsa()?),
            ("EC", Some("P-256")) => (&[ES256], DecodingKey::from_ec_components(x?, y?).ok()?),
            ("EC", Some("P-384")) => (&[ES384], DecodingKey::from_ec_components(x?, y?).ok()?),
            ("OKP", Some("Ed25519")) => (&[EdDSA], DecodingKey::from_ed_components(x?).ok()?),
            _ => return None,
        };
        let algorithm: Algorithm = match &self.alg {
            Some(name) => name.parse().ok()?,
            None => *possible.first()?,
        };
        possible.contains(&algorithm).then_some(Key {
            signer,
            id: self.kid,
            algorithm,
            public,
        })
    }

    fn is_for_signatures(&self) -> bool {
        let may_verify = |operations: &Vec<String>| operations.iter().any(|one| one == "verify");
        self.usage.as_deref().is_none_or(|usage| usage == "sig")
            && self.key_ops.as_ref().is_none_or(may_verify)
    }

    fn rsa(&self) -> Option<DecodingKey> {
        let (modulus, exponent) = (integer(self.n.as_deref()?)?, integer(self.e.as_deref()?)?);
        (modulus.len() >= MODULUS_BYTES_MIN)
            .then(|| DecodingKey::from_rsa_raw_components(&modulus, &exponent))
    }
}

/// Decodes a big-endian integer. Some providers add padding or a leading zero byte, although RFC 7518 forbids both.
fn integer(encoded: &str) -> Option<Vec<u8>> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(encoded.trim_end_matches('='));
    let bytes = bytes.ok()?.into_iter();
    Some(bytes.skip_while(|&byte| byte == 0).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_public_keys_for_signatures_are_kept_each_with_one_algorithm() {
        let [long, short] = [256, 128].map(|bytes| BASE64_URL_SAFE_NO_PAD.encode(vec![255; bytes]));
        let set = json!({"keys": [
            {"kid": "default", "kty": "RSA", "n": long, "e": "AQAB"},
            {"kid": "pss", "kty": "RSA", "n": long, "e": "AQAB", "alg": "PS384", "use": "sig"},
            {"kid": "short", "kty": "RSA", "n": short, "e": "AQAB"},
            {"kid": "encrypts", "kty": "RSA", "n": long, "e": "AQAB", "use": "enc"},
            {"kid": "wraps", "kty": "RSA", "n": long, "e": "AQAB", "key_ops": ["wrapKey"]},
            {"kid": "confused", "kty": "RSA", "n": long, "e": "AQAB", "alg": "HS256"},
            {"kid": "symmetric", "kty": "oct", "k": "c2VjcmV0", "alg": "HS256"},
            {"kid": "unknown", "kty": "EC", "crv": "secp256k1", "x": "AA", "y": "AA"},
            "not a key",
        ]});
        let set = KeySet::parse(set.to_string().as_bytes()).unwrap();
        assert_eq!(set.ids(), ["default", "pss"]);
        assert_eq!(
            set.skipped.join(", "),
            "'short' (RSA), 'confused' (HS256), 'symmetric' (HS256), 'unknown' (secp256k1), a malformed key"
        );
        let algorithms: Vec<_> = set.keys.iter().map(|key| key.algorithm).collect();
        assert_eq!(algorithms, [Algorithm::RS256, Algorithm::PS384]);
    }

    #[test]
    fn the_canonical_form_is_fixed_and_has_no_private_or_unused_field() {
        let set = br#"{"keys": [{"x": "AA", "d": "AA", "use": "sig", "x5c": [], "crv": "Ed25519", "kid": "a", "kty": "OKP"}]}"#;
        let canonical = KeySet::parse(set).unwrap().canonical;
        let expected = r#"{"kty":"OKP","kid":"a","crv":"Ed25519","x":"AA"}"#;
        assert_eq!(*canonical, PublicKeys::from([expected.to_owned()]));
        assert_eq!(KeySet::from_canonical(&canonical).ids(), ["a"]);
    }

    #[test]
    fn a_discovery_document_is_not_a_key_set() {
        let error = KeySet::parse(br#"{"jwks_uri": "https://id.example/keys"}"#).err();
        assert!(error.unwrap().to_string().contains("`keys`"));
    }
}
