//! The client's side of a fetch session (KIP-227), which turns full requests into incremental ones.

use floe_kafka_codec::messages::{FetchForgottenTopic, FetchPartition, FetchRequest};

/// A session with one node. The default value asks for a new session.
#[derive(Default)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    partitions: Vec<FetchPartition>,
}

impl FetchSession {
    /// Removes what the node already knows from a full request for one topic.
    pub fn shorten(&mut self, request: &mut FetchRequest) {
        request.session_id = self.id;
        request.session_epoch = self.epoch;

        let topic = &mut request.topics[0];
        let known = std::mem::replace(&mut self.partitions, topic.partitions.clone());
        topic.partitions.retain(|wanted| !known.contains(wanted));

        let mut forgotten: Vec<_> = known.iter().map(|it| it.partition).collect();
        forgotten.retain(|&index| self.partitions.iter().all(|it| it.partition != index));
        request.forgotten_topics_data = vec![FetchForgottenTopic {
            topic: topic.topic.clone(),
            partitions: forgotten,
            ..FetchForgottenTopic::default()
        }];
    }

    /// The session after a response with this session id, which is 0 if the node has no session.
    pub fn answered(self, id: i32) -> Self {
        if id == 0 {
            return Self::default();
        }

        let epoch = self.epoch + 1;
        Self { id, epoch, ..self }
    }
}
