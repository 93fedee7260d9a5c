//! Tests of tagged messages, with the same messages in an older and a newer release.

mod connection;
mod encoding;
mod methods;

/// The messages of an older release.
mod old {
    use floe_model::NodeId;

    use crate::tagged::declaration::{tagged_enum, tagged_message};

    tagged_message! {
        pub(super) struct Plan {
            1 optional nodes: Vec<NodeId>,
            2 optional note: String,
            3 optional rows: Vec<Row>,
            4 critical mode: Source,
        }
    }

    tagged_message! {
        pub(super) struct Row {
            1 optional lost: Option<u64>,
            2 optional source: Source,
        }
    }

    tagged_enum! {
        pub(super) enum Source {
            1 Empty,
            2 Replica,
        }
    }
}

/// The same messages after a later release has added to each, and has removed the note.
mod new {
    use floe_model::{NodeId, TopicName};

    use crate::tagged::declaration::{tagged_enum, tagged_message};

    tagged_message! {
        pub(super) struct Plan {
            1 optional nodes: Vec<NodeId>,
            3 optional rows: Vec<Row>,
            4 critical mode: Source,
            5 critical only_topic: Option<TopicName>,
            6 optional fallbacks: Vec<Plan>,
        }
        retired 2;
    }

    tagged_message! {
        pub(super) struct Row {
            1 optional lost: Option<u64>,
            2 optional source: Source,
            3 optional hint: String,
            4 critical is_estimate: bool,
        }
    }

    tagged_enum! {
        pub(super) enum Source {
            1 Empty,
            2 Replica(Survivor),
            3 Backup,
        }
    }

    tagged_message! {
        pub(super) struct Survivor {
            1 optional node: NodeId,
            2 critical is_damaged: bool,
        }
    }
}
