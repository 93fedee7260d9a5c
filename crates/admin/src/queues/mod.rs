//! Describes and creates queues, and checks and previews the changes that affect their jobs.

mod all;
mod check;
mod creation;
mod document;
mod impact;
mod moves;

pub use all::{describe_all, ordered_queues_of};
pub use check::{
    PlannedTopics, QueueChecker, QueueProblemRow, SettingEdits, count_new_jobs, queue_settings,
};
pub use creation::{DeadLetterTopic, INITIAL_QUEUE_SETTINGS, NewQueue, UndescribedTopic};
pub use document::{QueueCounts, QueueDocument, QueuePartitionRow, QueueSettingRow};
pub use impact::{DroppedJobs, QueueImpact, Removal, TopicsChange};
pub use moves::QueueMove;
