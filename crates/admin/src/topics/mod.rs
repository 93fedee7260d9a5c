//! The documents for topics, their settings, their records and the subjects of their schemas.

mod defaults;
mod document;
mod record;
mod subject;
mod undo;

pub use defaults::{AffectedTopicRow, DefaultsChange, TopicChangeEffect};
pub use document::{PartitionRow, SettingRow, TopicDocument, TopicRow, live_leader};
pub use record::{HeaderRow, RecordRow};
pub use subject::SubjectRow;
pub use undo::{RemovalKind, Undo, UndoRow};
