//! The notifications group, which issues "100 m away" and "delivered" exactly once per order.

use std::collections::BTreeMap;

use crate::{Phase, Position};

/// The remaining distance at which the customer is notified, in metres.
const NEAR_M: f64 = 100.0;

/// Messages sent, with how often.
#[derive(Debug, Default)]
pub(crate) struct Notifications {
    sent: BTreeMap<(u64, Message), u64>,
    /// The messages that have not been handed to the queue yet.
    pub(super) outbox: Vec<Notification>,
}

/// A message to the customer of an order.
#[derive(Debug)]
pub(crate) struct Notification {
    pub(crate) order: u64,
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Message {
    Near,
    Delivered,
}

impl Notifications {
    /// Takes one position.
    pub(crate) fn on(&mut self, position: &Position) {
        let near = position.phase == Phase::ToCustomer && position.left_m <= NEAR_M;
        if near && !self.sent.contains_key(&(position.order, Message::Near)) {
            self.send(position.order, Message::Near);
        }
        if position.phase == Phase::Delivered {
            self.send(position.order, Message::Delivered);
        }
    }

    fn send(&mut self, order: u64, message: Message) {
        *self.sent.entry((order, message)).or_default() += 1;
        let text = match message {
            Message::Near => format!("order {order} is 100 m away"),
            Message::Delivered => format!("order {order} is delivered"),
        };
        self.outbox.push(Notification { order, text });
    }

    /// Messages sent.
    #[must_use]
    pub(crate) fn count(&self) -> u64 {
        self.sent.values().sum()
    }

    /// The number of messages that are missing, unexpected or duplicated.
    #[must_use]
    pub(crate) fn wrong(&self, truth: &Self) -> u64 {
        super::differences(&self.sent, &truth.sent)
    }
}
