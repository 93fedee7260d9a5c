//! Verifies JSON Web Tokens (JWTs) against the keys of one identity provider, for single sign-on and app servers.
//!
//! A [`Verifier`] loads the provider's JSON Web Key Set (JWKS) from a file or a URL, follows its key rotation, and
//! checks each token's signature and claims. A library does the cryptography.
//!
//! Invariants:
//! - Keys come only from the configured source. Keys and URLs inside a token are ignored.
//! - The key determines the algorithm. Unsigned tokens and symmetric keys are never accepted.
//! - No claim of a token leads to its acceptance before the signature has been verified.
//! - A token is valid either on nodes or on app servers, depending on whether it has [`GRANTS_CLAIM`].

mod claims;
mod download;
mod jwt;
mod key_set;
mod signing;
mod source;
mod token_type;
mod verifier;

pub use claims::{ClaimRules, GRANTS_CLAIM};
pub use download::{InvalidUrl, JwksUrl};
pub use key_set::{CANDIDATES_MAX, Signer};
pub use signing::{SigningError, SigningKey};
pub use source::{KeySource, LoadError};
pub use verifier::{AppToken, RELOAD_WAIT, Verifier, VerifierSettings};
