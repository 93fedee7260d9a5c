//! The layers below tarpc: dialing, TLS, the handshake, authentication, framing and encoding.

pub(crate) mod attachments;
pub(crate) mod client_stream;
pub(crate) mod codec;
pub(crate) mod dial;
pub(crate) mod frame;
pub(crate) mod handshake;
pub(crate) mod login;
pub(crate) mod methods;
pub(crate) mod refusal;
pub(crate) mod tls;
pub(crate) mod token;
