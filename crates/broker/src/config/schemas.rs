//! The interface through which a node has schemas parsed outside its own process.

use std::fmt::Debug;

use floe_model::schema::{JobError, JobOutput, SchemaJob};
use futures::future::BoxFuture;

/// Runs jobs under limits of time and memory.
pub trait SchemaParsers: Debug + Send + Sync {
    /// Runs one job. The wait for other jobs and the job itself both have a time limit.
    fn run(&self, job: SchemaJob) -> BoxFuture<'_, Result<JobOutput, JobError>>;

    /// Why the parsers could not be started at the last attempt, if that failed.
    fn fault(&self) -> Option<String> {
        None
    }
}
