//! The messages that members of a classic `consumer` group exchange through the broker: the
//! `metadata` of JoinGroup and the `assignment` of SyncGroup.
//!
//! The broker passes them on unchanged, and decodes them only to learn which topics a group
//! consumes. Each starts with its own version and never uses the flexible encoding. Like Kafka's
//! clients, the decoder treats a newer version as the latest one that it knows.

use bytes::Bytes;

use crate::describe::messages;
use crate::reader::Reader;
use crate::wire::Wire;
use crate::writer::{SIZE_PREFIX_BYTES, Writer};
use crate::{DecodeError, EncodeError};

/// The last version of both layouts.
pub(crate) const LAST_VERSION: i16 = 3;

messages! {
    /// A member's subscribed topics and previously owned partitions.
    struct ConsumerProtocolSubscription {
        topics: Vec<String>,
        user_data: Option<Bytes>,
        owned_partitions: Vec<ConsumerProtocolTopic> [1..],
        generation_id: i32 [2..] = -1,
        rack_id: Option<String> [3..],
    }

    /// The partitions assigned to a member.
    struct ConsumerProtocolAssignment {
        assigned_partitions: Vec<ConsumerProtocolTopic>,
        user_data: Option<Bytes>,
    }

    /// Partitions of one topic, `TopicPartition` in the schema.
    struct ConsumerProtocolTopic {
        topic: String,
        partitions: Vec<i32>,
    }
}

/// A message between members.
pub trait ConsumerProtocol: Wire {
    /// Decodes the version, and then the message in that version.
    ///
    /// # Errors
    /// The bytes are not a valid message.
    fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut lead = Reader::new(bytes, 0, false);
        let version = i16::read(&mut lead)?;
        if version < 0 {
            return Err(DecodeError::NegativeVersion { version });
        }
        Self::read(&mut Reader::new(
            &lead.rest(),
            version.min(LAST_VERSION),
            false,
        ))
    }

    /// Encodes the message in the latest version.
    ///
    /// # Errors
    /// A value is too large for its field.
    fn encode(&self) -> Result<Bytes, EncodeError> {
        let mut writer = Writer::new(LAST_VERSION, false);
        LAST_VERSION.write(&mut writer);
        self.write(&mut writer);
        Ok(writer.finish()?.to_bytes().slice(SIZE_PREFIX_BYTES..))
    }
}

impl ConsumerProtocol for ConsumerProtocolSubscription {}
impl ConsumerProtocol for ConsumerProtocolAssignment {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_of_the_future_read_as_the_last_known_version() {
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["orders".into()],
            generation_id: 7,
            ..Default::default()
        };
        let bytes = subscription.encode().unwrap();
        assert_eq!(
            ConsumerProtocolSubscription::decode(&bytes).as_ref(),
            Ok(&subscription)
        );
        let mut future = bytes.to_vec();
        future[1] = 9;
        future.extend_from_slice(b"what version 9 adds");
        assert_eq!(
            ConsumerProtocolSubscription::decode(&future.into()),
            Ok(subscription)
        );
    }

    #[test]
    fn bytes_of_other_protocols_are_refused() {
        for bytes in [
            &b""[..],
            b"\xff",
            b"\xff\xff\0\0\0\0",
            b"{\"topics\":[\"orders\"]}",
        ] {
            let bytes = Bytes::copy_from_slice(bytes);
            assert!(ConsumerProtocolSubscription::decode(&bytes).is_err());
            assert!(ConsumerProtocolAssignment::decode(&bytes).is_err());
        }
    }
}
