//! Traits that decode whole messages from a body and encode them into a frame.

use bytes::Bytes;

use crate::reader::Reader;
use crate::wire::Wire;
use crate::writer::Writer;
use crate::{ApiKey, DecodeError, EncodeError, Frame, RequestHeader, ResponseHeader};

/// A message with a measure of the work that it asks for.
#[derive(Debug)]
pub struct Decoded<M> {
    /// The message.
    pub message: M,
    /// The elements of all its arrays.
    pub elements: usize,
}

/// A request or a response.
pub trait Message: Wire {
    /// The API it belongs to.
    const API: ApiKey;

    /// Raises the message's throttle time to at least `throttle_ms`. Does nothing if the message has no
    /// throttle time field.
    fn throttle(&mut self, throttle_ms: i32) {
        if let Some(told) = self.throttle_ms() {
            *told = throttle_ms.max(*told);
        }
    }

    /// Replaces every topic id in the message.
    fn replace_topic_ids(&mut self, map: &dyn Fn(floe_model::TopicId) -> floe_model::TopicId) {
        self.map_topic_ids(map);
    }

    /// Decodes a message body. Fields that the version lacks get their defaults. Trailing bytes are
    /// ignored, as in Kafka.
    ///
    /// # Errors
    /// The version is not supported, or the body is malformed.
    fn decode(body: &Bytes, version: i16) -> Result<Self, DecodeError> {
        Self::decode_within(body, version, usize::MAX).map(|decoded| decoded.message)
    }

    /// Like [`Self::decode`], but limits the elements of all arrays together.
    ///
    /// # Errors
    /// The version is not supported, or the body is malformed or has too many elements.
    fn decode_within(
        body: &Bytes,
        version: i16,
        elements_max: usize,
    ) -> Result<Decoded<Self>, DecodeError> {
        let versions = Self::API.versions();
        if !versions.serves(version) {
            return Err(DecodeError::UnsupportedVersion {
                api: Self::API,
                version,
            });
        }

        let is_flexible = versions.is_flexible(version);
        let mut reader = Reader::new(body, version, is_flexible).with_elements_max(elements_max);
        Ok(Decoded {
            message: Self::read(&mut reader)?,
            elements: reader.elements(),
        })
    }
}

/// A request, together with the type of its response.
pub trait Request: Message {
    /// The response, which uses the same version as the request.
    type Response: Message;

    /// Encodes this request and its header into a frame.
    ///
    /// # Errors
    /// The version is not supported, or a value is too large for its field.
    fn to_frame(
        &self,
        version: i16,
        correlation_id: i32,
        client_id: Option<&str>,
    ) -> Result<Frame, EncodeError> {
        let mut writer = start(Self::API, version)?;
        RequestHeader::write(&mut writer, Self::API, correlation_id, client_id);
        self.write(&mut writer);
        writer.finish()
    }

    /// Encodes a response and its header into a frame. Fields that the version lacks are omitted.
    ///
    /// # Errors
    /// The version is not supported, or a value is too large for its field.
    fn response_frame(
        response: &Self::Response,
        version: i16,
        correlation_id: i32,
    ) -> Result<Frame, EncodeError> {
        let mut writer = start(Self::API, version)?;
        ResponseHeader::write(&mut writer, Self::API, correlation_id);
        response.write(&mut writer);
        writer.finish()
    }

    /// Decodes the response to this type of request from a frame without its size prefix.
    ///
    /// # Errors
    /// The version is not supported, or the response is malformed.
    fn decode_response(
        frame: &Bytes,
        version: i16,
    ) -> Result<(ResponseHeader, Self::Response), DecodeError> {
        let (header, body) = ResponseHeader::decode(frame, Self::API, version)?;
        Ok((header, Self::Response::decode(&body, version)?))
    }
}

fn start(api: ApiKey, version: i16) -> Result<Writer, EncodeError> {
    let versions = api.versions();
    if !versions.serves(version) {
        return Err(EncodeError::UnsupportedVersion { api, version });
    }
    Ok(Writer::new(version, versions.is_flexible(version)))
}
