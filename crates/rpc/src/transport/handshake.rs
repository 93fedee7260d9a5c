//! The handshake, in which both sides exchange their identity, protocol version and cluster.
//!
//! A message consists of the magic `FLOE`, a protocol version (u16), a length (u16, big-endian) and
//! a bincode body. All versions share this header, so any two releases can at least refuse each
//! other.
//!
//! Invariants:
//! - No request is read before both sides have accepted.
//! - A peer that sends nothing or garbage is disconnected within [`HANDSHAKE_TIMEOUT`].
//! - A node accepts no data from a peer whose data directory is at a feature level (format version) that the node
//!   does not support.

mod checksum;

use std::future::Future;
use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use floe_env::{Stream, TlsError};
use floe_model::{ClusterId, Incarnation, Level, NodeId, NodeUuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(crate) use self::checksum::offered_framing;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::payload::PinPolicy;
use crate::transport::frame::Framing;
use crate::transport::login::{self, Caller, ClientGate, LoginFault};
use crate::transport::methods;
use crate::{Refusal, wire};

/// The version of the native protocol, which every release supports.
pub const PROTOCOL_VERSION: u16 = 1;
/// The protocol version that adds extension fields to the hello (the first handshake message). The connecting side
/// first sends only the message header, and sends the hello if the server replies with the same version.
const FIELDS_VERSION: u16 = 2;

const MAGIC: [u8; 4] = *b"FLOE";
/// The first bytes of every HTTP response.
const HTTP_MAGIC: [u8; 4] = *b"HTTP";
const HEAD_BYTES: usize = 8;
const BODY_BYTES_MAX: usize = 4 << 10;

/// Who a node is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerIdentity {
    /// Its cluster, once it has one.
    pub cluster_id: Option<ClusterId>,
    /// The configured name of its cluster.
    pub cluster_name: String,
    /// Its node id.
    pub node_id: NodeId,
    /// The unique id of its disk.
    pub node_uuid: NodeUuid,
    /// The incarnation of its process.
    pub incarnation: Incarnation,
    /// The node's feature levels. Floe's first release does not send this field, and supports only feature level 1.
    #[serde(skip)]
    pub levels: Levels,
    /// The address at which the node listens for other nodes, or empty if the node did not send an address.
    #[serde(skip)]
    pub peer_addr: String,
}

/// The feature levels of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Levels {
    /// The feature level recorded in the node's data directory. The node may have stored data in the formats of
    /// this level, but not of a higher one.
    pub sealed: Level,
    /// The newest feature level that the node's release supports.
    pub newest: Level,
}

/// What a connection between nodes is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Channel {
    /// Appends.
    Data,
    /// Votes, beats and small metadata.
    Control,
    /// Snapshots.
    Bulk,
    /// Appends for which `Data` has no room, on connections that are numbered from 1. The receiver must support feature
    /// level 18, and may refuse them.
    ExtraData(u8),
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// One side refused.
    #[error("refused: {0}")]
    Refused(#[from] Refusal),
    /// Nothing, or not enough, came in time.
    #[error("the handshake timed out")]
    Timeout,
    /// The connection broke.
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    /// The TLS handshake failed.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The authentication exchange failed.
    #[error(transparent)]
    Login(#[from] LoginFault),
}

/// The first message from the connecting side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Hello {
    /// The connecting side is a client of Floe's own protocol. `cluster_id` is the cluster that it expects to
    /// reach.
    Client {
        cluster_id: Option<ClusterId>,
        /// It travels in an extension field.
        #[serde(skip)]
        client_id: Option<Arc<str>>,
    },
    /// A node.
    Peer {
        channel: Channel,
        identity: PeerIdentity,
        to: NodeId,
    },
}

/// What the connecting side learns from the server's final reply.
pub(crate) struct Welcome {
    pub(crate) server: PeerIdentity,
    pub(crate) framing: Framing,
    /// The number of the server's client methods, if it has announced them.
    pub(crate) method_count: Option<usize>,
}

impl Welcome {
    pub(crate) fn new(server: PeerIdentity, extensions: &Fields) -> Self {
        Self {
            server,
            framing: Framing::Plain,
            method_count: field(extensions, METHODS).and_then(|text| text.parse().ok()),
        }
    }
}

/// Runs the connecting side of the handshake in the format of Floe's first release, which has no extension fields.
/// Returns the server's identity.
pub(crate) async fn dial(
    stream: &mut Stream,
    hello: &Hello,
) -> Result<PeerIdentity, HandshakeError> {
    within_limit(async {
        write(stream, PROTOCOL_VERSION, hello).await?;
        let (version, answer) = read_message(stream).await?;
        if version != PROTOCOL_VERSION {
            let (ours, theirs) = (PROTOCOL_VERSION, version);
            return Err(Refusal::UnsupportedVersion { ours, theirs }.into());
        }
        let answer: Result<PeerIdentity, Refusal> = decode(&answer)?;
        Ok(answer?)
    })
    .await
}

/// Like `dial`, but also sends the extension fields of this node (`me`), such as its feature levels. The message
/// header is sent before the body, on its own. Otherwise a server of an older release would close the socket with
/// the body unread, and the resulting TCP reset would discard the server's refusal.
pub(crate) async fn dial_with_fields(
    stream: &mut Stream,
    hello: &Hello,
    me: &PeerIdentity,
    offer: Framing,
) -> Result<(PeerIdentity, Framing), HandshakeError> {
    within_limit(async {
        let ours = checksum::with_offer(fields(me), offer, hello)?;
        let (theirs, server) = send_hello(stream, &ours, hello).await?;
        Ok((server, checksum::agreed_framing(offer, &theirs)))
    })
    .await
}

/// Like `dial`, for a client that sends no login but needs the extension fields of the reply.
pub(crate) async fn dial_without_login(
    stream: &mut Stream,
    hello: &Hello,
) -> Result<Welcome, HandshakeError> {
    let (extensions, server) = within_limit(send_hello(stream, &Fields::new(), hello)).await?;
    Ok(Welcome::new(server, &extensions))
}

/// Sends the first handshake message (`hello`) with extension fields, and reads the reply. A server whose release
/// has no extension fields refuses the protocol version of this message.
pub(crate) async fn send_hello(
    stream: &mut Stream,
    extensions: &Fields,
    hello: &Hello,
) -> Result<(Fields, PeerIdentity), HandshakeError> {
    write_head(stream, FIELDS_VERSION, 0).await?;
    let (version, reply) = read_message(stream).await?;
    if reports_altered_header(&reply) {
        return Err(Refusal::Malformed.into());
    }
    if version != FIELDS_VERSION {
        let (ours, theirs) = (FIELDS_VERSION, version);
        return Err(Refusal::UnsupportedVersion { ours, theirs }.into());
    }

    let mut extensions = extensions.clone();
    if let Hello::Client {
        client_id: Some(id),
        ..
    } = hello
    {
        extensions.push((CLIENT_ID, id.to_string()));
    }
    write(stream, FIELDS_VERSION, &(extensions, hello)).await?;
    read_answer(stream).await
}

/// Whether the server refuses a different header than the one that was sent. Such a refusal has the format of the first
/// release, but says nothing about the server's own release.
fn reports_altered_header(reply: &Bytes) -> bool {
    match decode::<Result<PeerIdentity, Refusal>>(reply) {
        Ok(Err(Refusal::Malformed)) => true,
        Ok(Err(Refusal::UnsupportedVersion { theirs, .. })) => theirs != FIELDS_VERSION,
        Ok(_) | Err(_) => false,
    }
}

/// Reads a reply that has extension fields.
pub(crate) async fn read_answer(
    stream: &mut Stream,
) -> Result<(Fields, PeerIdentity), HandshakeError> {
    let (_, answer) = read_message(stream).await?;
    let (extensions, answer): (Fields, Result<PeerIdentity, Refusal>) = decode(&answer)?;
    checksum::verify(&extensions, &answer)?;

    let server = completed(answer?, &extensions);
    Ok((extensions, server))
}

/// Writes a reply that has extension fields.
pub(crate) async fn write_answer(
    stream: &mut Stream,
    extensions: &Fields,
    answer: Result<&PeerIdentity, &Refusal>,
) -> Result<(), HandshakeError> {
    write(stream, FIELDS_VERSION, &(extensions, answer)).await
}

/// Writes a message with only extension fields, for an intermediate step of the handshake.
pub(crate) async fn write_fields(
    stream: &mut Stream,
    extensions: &Fields,
) -> Result<(), HandshakeError> {
    write(stream, FIELDS_VERSION, extensions).await
}

/// Reads fields alone.
pub(crate) async fn read_fields(stream: &mut Stream) -> Result<Fields, HandshakeError> {
    let (_, message) = read_message(stream).await?;
    Ok(decode(&message)?)
}

/// Runs the server side of the handshake. Reads the connecting side's first message and passes it to `check_hello`.
/// Replies with this node's identity (`me`) if the check passes, and with the refusal otherwise.
pub(crate) async fn accept<T>(
    stream: &mut Stream,
    me: &PeerIdentity,
    offer: Framing,
    check_hello: impl FnOnce(Hello) -> Result<T, Refusal>,
) -> Result<(T, Framing), HandshakeError> {
    within_limit(async {
        let Greeting { version, decoded } = Greeting::read(stream, me).await?;
        let verdict = decoded.and_then(|(theirs, hello)| {
            Ok((
                check_hello(hello)?,
                checksum::agreed_framing(offer, &theirs),
            ))
        });
        answer(stream, version, me, offer, Fields::new(), verdict).await
    })
    .await
}

/// Like `accept`, but for the client port. A client authenticates with SCRAM or with a TLS client certificate, in
/// which case `user` is the user that the certificate names. If there is no authenticator (`gate`), every client is
/// accepted as anonymous.
pub(crate) async fn accept_client(
    stream: &mut Stream,
    me: &PeerIdentity,
    check_hello: impl FnOnce(Hello) -> Result<(), Refusal>,
    gate: Option<&dyn ClientGate>,
    user: Option<String>,
) -> Result<Caller, HandshakeError> {
    within_limit(async {
        let Greeting { version, decoded } = Greeting::read(stream, me).await?;
        let checked =
            decoded.and_then(|(extensions, hello)| check_hello(hello).map(|()| extensions));
        if let (Ok(extensions), Some(gate)) = (&checked, gate)
            && let Some(id) = field(extensions, CLIENT_ID)
            && is_valid_client_id(id)
        {
            gate.note_client_id(id);
        }

        let (verdict, mut final_fields) = match (checked, gate) {
            (Err(refusal), _) => (Err(refusal), Fields::new()),
            (Ok(_), None) => (Ok(Caller::Anonymous), Fields::new()),
            (Ok(extensions), Some(gate)) if login::is_wanted(&extensions) => {
                match login::serve(stream, &extensions, me, gate).await? {
                    Ok((caller, final_fields)) => (Ok(caller), final_fields),
                    Err(refusal) => (Err(refusal), Fields::new()),
                }
            }
            (Ok(_), Some(gate)) => (login::without_login(gate, user).await, Fields::new()),
        };

        final_fields.push((METHODS, methods::names().len().to_string()));
        answer(stream, version, me, Framing::Plain, final_fields, verdict).await
    })
    .await
}

/// The first handshake message that the connecting side sent, and the protocol version of that message.
struct Greeting {
    version: u16,
    decoded: Result<(Fields, Hello), Refusal>,
}

impl Greeting {
    async fn read(stream: &mut Stream, me: &PeerIdentity) -> Result<Self, HandshakeError> {
        let (version, message) = match read_message(stream).await {
            Ok(read) => read,
            Err(HandshakeError::Refused(refusal)) => {
                return refuse(stream, PROTOCOL_VERSION, refusal).await;
            }
            Err(error) => return Err(error),
        };
        let has_fields = version == FIELDS_VERSION && me.levels.newest > Level::FIRST;
        if version != PROTOCOL_VERSION && !has_fields {
            let (ours, theirs) = (PROTOCOL_VERSION, version);
            let refusal = Refusal::UnsupportedVersion { ours, theirs };
            return refuse(stream, PROTOCOL_VERSION, refusal).await;
        }
        if !has_fields {
            let decoded = decode(&message).map(|hello| (Fields::new(), hello));
            return Ok(Self { version, decoded });
        }
        write_head(stream, FIELDS_VERSION, 0).await?;
        let (_, message) = read_message(stream).await?;
        let decoded = decode::<(Fields, Hello)>(&message).and_then(|(extensions, hello)| {
            checksum::verify(&extensions, &hello)?;

            let hello = match hello {
                Hello::Peer {
                    channel,
                    identity,
                    to,
                } => Hello::Peer {
                    channel,
                    identity: completed(identity, &extensions),
                    to,
                },
                client @ Hello::Client { .. } => client,
            };
            Ok((extensions, hello))
        });
        Ok(Self { version, decoded })
    }
}

/// Tells the connecting side whether the handshake is accepted or refused (`verdict`). The reply uses the same
/// protocol version as the connecting side's first message.
async fn answer<T>(
    stream: &mut Stream,
    version: u16,
    me: &PeerIdentity,
    offer: Framing,
    final_fields: Fields,
    verdict: Result<T, Refusal>,
) -> Result<T, HandshakeError> {
    if version == PROTOCOL_VERSION {
        let verdict = verdict.map_err(for_first_release);
        let answer = verdict.as_ref().map(|_| me);
        write(stream, PROTOCOL_VERSION, &answer).await?;
        return Ok(verdict?);
    }

    let answer = verdict.as_ref().map(|_| me);
    let extensions = checksum::with_offer([fields(me), final_fields].concat(), offer, &answer)?;
    write_answer(stream, &extensions, answer).await?;
    Ok(verdict?)
}

pub(crate) async fn within_limit<T>(
    exchange: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange)
        .await
        .unwrap_or(Err(HandshakeError::Timeout))
}

async fn refuse<T>(
    stream: &mut Stream,
    version: u16,
    refusal: Refusal,
) -> Result<T, HandshakeError> {
    let answer: Result<PeerIdentity, &Refusal> = Err(&refusal);
    write(stream, version, &answer).await?;
    Err(refusal.into())
}

/// Converts a refusal about feature levels, which Floe's first release cannot decode, to `UnsupportedVersion`.
fn for_first_release(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::OldBuild { .. } | Refusal::Unsealed { .. } => Refusal::UnsupportedVersion {
            ours: FIELDS_VERSION,
            theirs: PROTOCOL_VERSION,
        },
        refusal => refusal,
    }
}

/// The optional extension fields of a handshake message, as pairs of field number and value. A receiver skips
/// unknown numbers. The module `login` defines the numbers 4 to 7, and `checksum` defines 8 and 9.
pub(crate) type Fields = Vec<(u16, String)>;
const SEALED: u16 = 1;
const NEWEST: u16 = 2;
const PEER_ADDR: u16 = 3;
/// The number of the methods of `ClientApi` that the node has.
const METHODS: u16 = 10;
const CLIENT_ID: u16 = 11;
const CLIENT_ID_BYTES_MAX: usize = 128;

/// Whether a node accepts this client id: 1 to 128 characters of printable ASCII. It ignores any other.
#[must_use]
pub fn is_valid_client_id(id: &str) -> bool {
    (1..=CLIENT_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|it| matches!(it, b' '..=b'~'))
}

fn fields(identity: &PeerIdentity) -> Fields {
    let levels = identity.levels;
    vec![
        (SEALED, levels.sealed.to_string()),
        (NEWEST, levels.newest.to_string()),
        (PEER_ADDR, identity.peer_addr.clone()),
    ]
}

/// One of the fields.
pub(crate) fn field(extensions: &Fields, number: u16) -> Option<&str> {
    let found = extensions.iter().find(|(one, _)| *one == number);
    found.map(|(_, text)| text.as_str())
}

/// Fills in the feature levels and peer address of `identity` from the handshake's extension fields.
fn completed(identity: PeerIdentity, extensions: &Fields) -> PeerIdentity {
    let level = |number| {
        let level = field(extensions, number).and_then(|text| text.parse().ok());
        level.map_or(Level::FIRST, Level)
    };
    PeerIdentity {
        levels: Levels {
            sealed: level(SEALED),
            newest: level(NEWEST),
        },
        peer_addr: field(extensions, PEER_ADDR).unwrap_or_default().to_owned(),
        ..identity
    }
}

async fn write<T: Serialize>(
    stream: &mut Stream,
    version: u16,
    message: &T,
) -> Result<(), HandshakeError> {
    let mut body = BytesMut::new();
    wire::append(message, &mut body, BODY_BYTES_MAX).map_err(|_| Refusal::Malformed)?;
    let length = u16::try_from(body.len()).map_err(|_| Refusal::Malformed)?;
    let mut bytes = head(version, length).to_vec();
    bytes.extend(body);
    stream.write_all(&bytes).await?;
    Ok(stream.flush().await?)
}

async fn write_head(stream: &mut Stream, version: u16, length: u16) -> Result<(), HandshakeError> {
    stream.write_all(&head(version, length)).await?;
    Ok(stream.flush().await?)
}

fn head(version: u16, length: u16) -> [u8; HEAD_BYTES] {
    let ([m0, m1, m2, m3], [v0, v1]) = (MAGIC, version.to_be_bytes());
    let [l0, l1] = length.to_be_bytes();
    [m0, m1, m2, m3, v0, v1, l0, l1]
}

/// Reads one message and returns its version and body. The body is not read if the version is
/// unknown.
async fn read_message(stream: &mut Stream) -> Result<(u16, Bytes), HandshakeError> {
    let mut head = [0; HEAD_BYTES];
    stream.read_exact(&mut head).await?;
    let [m0, m1, m2, m3, v0, v1, l0, l1] = head;
    match [m0, m1, m2, m3] {
        MAGIC => {}
        HTTP_MAGIC => return Err(Refusal::Http.into()),
        _ => return Err(Refusal::Malformed.into()),
    }
    let version = u16::from_be_bytes([v0, v1]);
    if !(PROTOCOL_VERSION..=FIELDS_VERSION).contains(&version) {
        return Ok((version, Bytes::new()));
    }
    let length = usize::from(u16::from_be_bytes([l0, l1]));
    if length > BODY_BYTES_MAX {
        return Err(Refusal::Malformed.into());
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok((version, Bytes::from(body)))
}

fn decode<T: DeserializeOwned>(body: &Bytes) -> Result<T, Refusal> {
    wire::decode_frame(body, BODY_BYTES_MAX, PinPolicy::Free).map_err(|_| Refusal::Malformed)
}

/// Checks that two nodes can belong to the same cluster. A node that has no cluster id yet may connect to any
/// cluster whose name matches the node's configured cluster name. That is how the node learns the cluster id.
pub(crate) fn same_cluster(ours: &PeerIdentity, theirs: &PeerIdentity) -> Result<(), Refusal> {
    if ours.cluster_name != theirs.cluster_name {
        return Err(Refusal::WrongClusterName {
            ours: ours.cluster_name.clone(),
            theirs: theirs.cluster_name.clone(),
        });
    }
    match (ours.cluster_id, theirs.cluster_id) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(Refusal::WrongCluster { ours, theirs }),
        _ => levels_fit(ours.levels, theirs.levels),
    }
}

/// Checks that this node (`ours`) may accept data from a peer node (`theirs`).
///
/// Each node records a feature level in its data directory, given here as `sealed`.
/// The releases of both nodes must support the higher of the two recorded levels, and this node must already have
/// recorded that higher level in its own data directory.
fn levels_fit(ours: Levels, theirs: Levels) -> Result<(), Refusal> {
    let level = ours.sealed.max(theirs.sealed);
    let newest = ours.newest.min(theirs.newest);
    if newest < level {
        return Err(Refusal::OldBuild { level, newest });
    }
    match ours.sealed < level {
        true => Err(Refusal::Unsealed { level }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests;
