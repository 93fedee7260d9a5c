//! The current leader of a partition, returned with the error when a client contacts the wrong
//! node.

use crate::describe::messages;

messages! {
    struct LeaderIdAndEpoch {
        leader_id: i32 = -1,
        leader_epoch: i32 = -1,
    }

    struct NodeEndpoint {
        node_id: i32,
        host: String,
        port: i32,
        rack: Option<String>,
    }
}
