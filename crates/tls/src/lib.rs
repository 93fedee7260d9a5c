//! TLS for a node's ports and for native clients, and certificate generation.
//!
//! This is the only crate that uses rustls. Libraries do all the cryptography. This crate loads and
//! reloads certificates and revocation lists, maps certificates to identities, and explains failures.
//!
//! Invariants:
//! - No setting disables certificate verification.
//! - No part of a private key appears in an error or a log.
//! - Sessions are never resumed, so a session from one port cannot be reused on another.

mod authority;
mod certificates;
mod client;
mod credentials;
mod endable;
mod expiry;
mod explain;
mod files;
mod first_byte;
mod node;
mod objection;
mod pinning;
mod plaintext;
mod port;
mod principal;
mod revocation;
mod session;

pub use authority::{Authority, IssueError, IssuedCertificate, PrivateKeyPem, Validity};
pub use client::{
    certified_env, client_env, external_certified_env, external_env, pem_env, pinned_env,
    public_env, system_cas,
};
pub use expiry::{ca_expiries, client_expiries};
pub use files::{FileFault, Identity, Pem, TlsFiles};
pub use node::{ClientPorts, Mode, NodeTls, NodeTlsSettings, PeerPort};
pub use principal::{Case, InvalidPrincipalRules, PrincipalRule, PrincipalRules};
