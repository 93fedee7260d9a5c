//! Verifies JSON Web Tokens (JWTs) against the keys of one identity provider, for single sign-on.
//!
//! A [`Verifier`] loads the provider's JSON Web Key Set (JWKS) from a file or a URL, follows its key rotation, and
//! checks each token's signature and claims. A library does the cryptography.
//!
//! Invariants:
//! - Keys come only from the configured source. Keys and URLs inside a token are ignored.
//! - The key determines the algorithm. Unsigned tokens and symmetric keys are never accepted.
//! - No claim of a token leads to its acceptance before the signature has been verified.

mod claims;
mod download;
mod jwt;
mod key_set;
mod source;
mod token_type;
mod verifier;

pub use claims::ClaimRules;
pub use download::{InvalidUrl, JwksUrl};
pub use source::{KeySource, LoadError};
pub use verifier::{Verifier, VerifierSettings};
