//! The documents for the cluster and its nodes, its bucket and its mirrors.

mod mirror;
mod recovery;
mod remote;
mod rollback;
mod status;

pub use mirror::{MirrorDocument, MirrorPartitionRow, MirrorTopicRow};
pub use recovery::{RecoveryDocument, RecoveryRow};
pub use remote::{RemoteDocument, TopicBackupRow};
pub use rollback::RollbackDocument;
pub use status::{NodeRow, StatusDocument, access_word};
