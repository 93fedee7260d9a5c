//! TLS for the ports of a node and for native clients, and the certificates that it needs.
//!
//! The only crate that names rustls. Everything cryptographic is done by libraries; here stands which files
//! count, whom a certificate speaks for, and what its refusal means. Invariants: no switch skips verification;
//! nothing of a private key reaches an error or a log; sessions are never resumed, so what one port agreed to
//! is worth nothing at another.

mod authority;
mod certificates;
mod client;
mod credentials;
mod explain;
mod files;
mod first_byte;
mod node;
mod objection;
mod plaintext;
mod port;
mod principal;
mod session;

pub use authority::{Authority, IssueError, IssuedCertificate, PrivateKeyPem, Validity};
pub use client::{certified_env, client_env, pinned_env};
pub use files::{FileFault, TlsFiles};
pub use node::{ClientPorts, Mode, NodeTls, NodeTlsSettings, PeerPort};
pub use principal::{Case, InvalidPrincipalRules, PrincipalRule, PrincipalRules};
