//! Sends the large batches of an append after its frame, so that a follower reads each into a buffer of its own.
//!
//! The batches of one call belong to many partitions and leave memory at different times. As slices of one frame, they
//! would keep each other allocated, so the follower would have to copy them.
//!
//! The frame has an empty body in the place of each *attachment*, and ends with their sizes and their number, as
//! big-endian u32. The attachments follow it without framing. Like splices, they are covered by their own CRCs.
//!
//! Invariants:
//! - A frame and its attachments together stay within the limit of a frame.
//! - Memory is allocated for only one attachment that has not arrived yet.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::transport::frame::FrameError;

/// Each attachment takes its own read from the socket, which costs more than copying a smaller batch.
const ATTACHMENT_BYTES_MIN: usize = 32 << 10;
const SIZE_BYTES: usize = size_of::<u32>();

thread_local! {
    /// The attachments of the message that this thread is encoding or decoding, if it may have any.
    static ATTACHMENTS: RefCell<Option<VecDeque<Bytes>>> = const { RefCell::new(None) };
}

/// Runs `work`, during which [`try_attach`] adds to `attachments` and [`take_next`] removes from them.
pub(super) fn with_attachments<T>(
    attachments: &mut VecDeque<Bytes>,
    work: impl FnOnce() -> T,
) -> T {
    ATTACHMENTS.set(Some(std::mem::take(attachments)));
    let outcome = work();
    *attachments = ATTACHMENTS.take().unwrap_or_default();
    outcome
}

/// Makes `body` an attachment of the message that is being encoded, if possible. Returns whether it did.
pub(crate) fn try_attach(body: &Bytes) -> bool {
    body.len() >= ATTACHMENT_BYTES_MIN
        && ATTACHMENTS.with_borrow_mut(|attachments| {
            let Some(attachments) = attachments else {
                return false;
            };
            attachments.push_back(body.clone());
            true
        })
}

/// The next attachment of the message that is being decoded.
pub(crate) fn take_next() -> Option<Bytes> {
    ATTACHMENTS.with_borrow_mut(|attachments| attachments.as_mut()?.pop_front())
}

/// Ends a frame with the list of its attachments, and returns the size of that list.
pub(super) fn put_sizes(attachments: &VecDeque<Bytes>, out: &mut BytesMut) -> usize {
    // The caller rejects whatever exceeds the limit of a frame, which fits a u32.
    for attachment in attachments {
        out.put_u32(attachment.len() as u32);
    }
    out.put_u32(attachments.len() as u32);

    (attachments.len() + 1) * SIZE_BYTES
}

/// A request whose frame has arrived, and whose attachments are being read.
pub(super) struct ArrivingRequest {
    /// The frame without the list of attachments.
    pub(super) frame: Bytes,
    /// The size of the frame and all attachments.
    pub(super) size_bytes: usize,
    pub(super) attachments: VecDeque<Bytes>,
    missing_sizes: VecDeque<usize>,
    /// Whether the connection's read buffer was allocated for the first missing attachment.
    has_own_buffer: bool,
}

impl ArrivingRequest {
    pub(super) fn new(mut frame: Bytes, limit_bytes: usize) -> Result<Self, FrameError> {
        let frame_bytes = frame.len();
        let count = split_end(&mut frame, SIZE_BYTES)?.get_u32() as usize;
        if count > limit_bytes / ATTACHMENT_BYTES_MIN {
            return Err(FrameError::Attachments);
        }

        let mut list = split_end(&mut frame, count * SIZE_BYTES)?;
        let missing_sizes: VecDeque<_> = (0..count).map(|_| list.get_u32() as usize).collect();
        let add = |sum: usize, size_bytes: &usize| sum.saturating_add(*size_bytes);
        let size_bytes = missing_sizes.iter().fold(frame_bytes, add);
        if size_bytes > limit_bytes {
            return Err(FrameError::TooLarge {
                size_bytes,
                limit_bytes,
            });
        }

        Ok(Self {
            frame,
            size_bytes,
            attachments: VecDeque::with_capacity(count),
            missing_sizes,
            has_own_buffer: false,
        })
    }

    /// Takes the attachments from `arrived`, and returns whether all are there. If not, `arrived` becomes a buffer that
    /// ends where the next attachment does.
    pub(super) fn receive(&mut self, arrived: &mut BytesMut) -> bool {
        while let Some(&size_bytes) = self.missing_sizes.front() {
            if arrived.len() < size_bytes {
                if !std::mem::replace(&mut self.has_own_buffer, true) {
                    let begun = std::mem::replace(arrived, BytesMut::with_capacity(size_bytes));
                    arrived.extend_from_slice(&begun);
                }
                return false;
            }

            let mut attachment = arrived.split_to(size_bytes).freeze();
            if !std::mem::take(&mut self.has_own_buffer) {
                attachment = Bytes::copy_from_slice(&attachment);
            }
            self.attachments.push_back(attachment);
            self.missing_sizes.pop_front();
        }
        true
    }
}

fn split_end(frame: &mut Bytes, size_bytes: usize) -> Result<Bytes, FrameError> {
    let at = frame.len().checked_sub(size_bytes);
    Ok(frame.split_off(at.ok_or(FrameError::Attachments)?))
}
