//! Generates a P-256 key and signs tokens with it (ES256), for `floe apps init` and `floe apps token`.
//!
//! Invariant: no part of a private key appears in an error or in `Debug` output.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};

const COORDINATE_BYTES: usize = 32;
const KEY_ID_BYTES: usize = 9;
/// These many bytes fill a PEM line of 64 characters.
const PEM_LINE_BYTES: usize = 48;

/// Why a key could not be read or used.
#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    /// The text is something else than such a key.
    #[error("it is not an unencrypted P-256 private key in PEM format")]
    NotAKey,
    /// The cryptographic library has failed.
    #[error("the key could not be generated or used")]
    Failed,
}

/// A private key that signs tokens.
pub struct SigningKey(EcdsaKeyPair);

impl SigningKey {
    /// Generates a key.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn generate() -> Result<Self, SigningError> {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING);
        pair.map(Self).map_err(|_| SigningError::Failed)
    }

    /// Reads a key in PKCS #8 or SEC 1 form.
    ///
    /// # Errors
    /// The text has no such key.
    pub fn from_pem(text: &str) -> Result<Self, SigningError> {
        let (_, rest) = text
            .split_once("PRIVATE KEY-----")
            .ok_or(SigningError::NotAKey)?;
        let encoded: String = rest
            .split_whitespace()
            .take_while(|line| !line.starts_with('-'))
            .collect();
        let der = BASE64_STANDARD
            .decode(encoded)
            .map_err(|_| SigningError::NotAKey)?;

        let pair = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, &der);
        pair.map(Self).map_err(|_| SigningError::NotAKey)
    }

    /// The private key in PKCS #8 form, which JWT libraries read.
    ///
    /// # Errors
    /// The cryptographic library has failed.
    pub fn to_pem(&self) -> Result<String, SigningError> {
        let der = self.0.to_pkcs8v1().map_err(|_| SigningError::Failed)?;

        let mut text = "-----BEGIN PRIVATE KEY-----\n".to_owned();
        for line in der.as_ref().chunks(PEM_LINE_BYTES) {
            BASE64_STANDARD.encode_string(line, &mut text);
            text.push('\n');
        }
        text.push_str("-----END PRIVATE KEY-----\n");

        Ok(text)
    }

    /// A JSON Web Key Set with the public key.
    #[must_use]
    pub fn key_set(&self) -> String {
        format!("{:#}\n", json!({ "keys": [self.public_key()] }))
    }

    /// The public key as a JSON Web Key.
    #[must_use]
    pub fn public_key(&self) -> Value {
        // The first byte only marks the point as uncompressed.
        let (x, y) = self.0.public_key().as_ref()[1..].split_at(COORDINATE_BYTES);

        json!({
            "kty": "EC",
            "crv": "P-256",
            "alg": "ES256",
            "use": "sig",
            "kid": self.id(),
            "x": BASE64_URL_SAFE_NO_PAD.encode(x),
            "y": BASE64_URL_SAFE_NO_PAD.encode(y),
        })
    }

    /// Returns a token with these claims.
    ///
    /// # Errors
    /// The cryptographic library has failed.
    pub fn sign(&self, claims: &Value) -> Result<String, SigningError> {
        let header = json!({ "alg": "ES256", "typ": "JWT", "kid": self.id() });
        let signed = [&header, claims]
            .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");

        let signature = self.0.sign(&SystemRandom::new(), signed.as_bytes());
        let signature = signature.map_err(|_| SigningError::Failed)?;
        Ok(format!(
            "{signed}.{}",
            BASE64_URL_SAFE_NO_PAD.encode(signature)
        ))
    }

    fn id(&self) -> String {
        let hash = digest(&SHA256, self.0.public_key().as_ref());
        BASE64_URL_SAFE_NO_PAD.encode(&hash.as_ref()[..KEY_ID_BYTES])
    }
}
