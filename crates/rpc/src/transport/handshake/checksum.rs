//! Negotiates checksums for the frames between two nodes, and protects the handshake itself.
//!
//! A node on a connection without TLS adds two fields to its message: the offer, and a checksum of the message. Frames
//! have checksums if both sides offer them. Older releases skip both fields.
//!
//! Invariant: a message with either field is used only if its checksum matches. Damage to one of the fields therefore
//! cannot make the sender look like an older release.

use bytes::BytesMut;
use floe_model::Level;
use serde::Serialize;

use super::{BODY_BYTES_MAX, Fields, PeerIdentity, field};
use crate::transport::frame::Framing;
use crate::{Refusal, wire};

const OFFER: u16 = 8;
const CHECKSUM: u16 = 9;
const ALGORITHM: &str = "crc32c";

/// The framing that the node `me` offers to a peer. TLS detects altered bytes by itself.
pub(crate) fn offered_framing(me: &PeerIdentity, is_encrypted: bool) -> Framing {
    if is_encrypted || me.levels.newest < Level::PEER_CHECKSUMS {
        Framing::Plain
    } else {
        Framing::Checksummed
    }
}

/// The framing of a connection, given this side's offer and the other side's fields.
pub(super) fn agreed_framing(offer: Framing, theirs: &Fields) -> Framing {
    if field(theirs, OFFER) == Some(ALGORITHM) {
        offer
    } else {
        Framing::Plain
    }
}

/// Adds the offer and the checksum to the fields that accompany `message`.
pub(super) fn with_offer(
    mut fields: Fields,
    offer: Framing,
    message: &impl Serialize,
) -> Result<Fields, Refusal> {
    if offer == Framing::Checksummed {
        // The two fields are at opposite ends, so that a short burst of errors cannot hit both.
        fields.insert(0, (OFFER, ALGORITHM.to_owned()));
        fields.push((CHECKSUM, checksum(&fields, message)?));
    }

    Ok(fields)
}

/// Checks a decoded message, unless its sender offers no checksums.
pub(super) fn verify(fields: &Fields, message: &impl Serialize) -> Result<(), Refusal> {
    match (field(fields, OFFER), field(fields, CHECKSUM)) {
        (None, None) => Ok(()),
        (Some(_), Some(stated)) if stated == checksum(fields, message)? => Ok(()),
        _ => Err(Refusal::Malformed),
    }
}

fn checksum(fields: &Fields, message: &impl Serialize) -> Result<String, Refusal> {
    let covered: Vec<_> = fields
        .iter()
        .filter(|(number, _)| *number != CHECKSUM)
        .collect();

    let mut encoded = BytesMut::new();
    wire::append(&(covered, message), &mut encoded, BODY_BYTES_MAX)
        .map_err(|_| Refusal::Malformed)?;

    Ok(format!("{:08x}", crc32c::crc32c(&encoded)))
}
