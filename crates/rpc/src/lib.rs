//! RPC between nodes, and between native clients and nodes: services, wire formats and connections.
//!
//! The services are defined with tarpc, but the transport is Floe's own. A connection starts with a
//! handshake that exchanges identity, protocol version and cluster id. After that, each frame is a
//! length followed by a bincode body. Decoded payloads are slices of their frame.
//!
//! Invariants:
//! - Malformed input can close only the connection on which it arrived.
//! - The memory of a connection is bounded, whatever lengths the peer announces.
//! - Every call has a deadline, and every connection has an owner that joins its tasks.

mod call;
mod client_api;
mod client_connection;
mod cluster_api;
mod entry_form;
mod limits;
mod link;
mod pace;
mod payload;
mod peer_api;
#[cfg(test)]
mod samples;
mod server;
mod splice;
pub mod tagged;
mod transport;
pub mod wire;

pub use call::{CallError, CallStub, TimedRequest};
pub use client_api::*;
pub use client_connection::{
    ClientCalls, ClientConnection, ClientHello, connect_client, connect_client_as,
    connect_client_at, connect_client_with_token,
};
pub use cluster_api::{
    CleanerState, ClusterReply, ClusterRequest, Founder, FoundingRecord, LogPosition,
    MetadataGroup, MetadataReplica, ReadLease, ReplicaSurvey, SeedState, StopVerdict,
    StoredReplicas, SurveyedLog, SurveyedReplica, TransactionCall, TransactionReply, Verification,
};
pub use entry_form::WireEntry;
pub use limits::{LinkLimits, ServerLimits};
pub use link::health_report::HealthReport;
pub use link::node_facts::{DiskSpeed, NodeFacts, PartitionStateUsage, PeerGuard, TokenFacts};
pub use link::{LinkError, LinkState, PeerCalls, PeerLink, PeerTarget};
pub use pace::Pace;
pub use payload::Payload;
pub use peer_api::*;
pub use server::frame_budget::FrameBudget;
pub use server::session::ReadGate;
pub use server::{ClientPort, ConnectionError, serve_client, serve_peer};
pub use tarpc::ServerError;
pub use tarpc::context::Context;
pub use tarpc::server::Serve;
pub use transport::dial::ConnectError;
pub use transport::frame::FrameError;
pub use transport::handshake::{
    Channel, HandshakeError, Levels, PROTOCOL_VERSION, PeerIdentity, is_valid_client_id,
};
pub use transport::login::{Caller, ClientGate, ClientLogin, LoginClaim, LoginFault, LoginKind};
pub use transport::methods::{ClientStub, MethodProbes, PROBE_CLOSURES, UnsupportedMethod};
pub use transport::refusal::Refusal;
