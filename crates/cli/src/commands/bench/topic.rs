//! The topic of a benchmark, and values to fill it with.

use bytes::Bytes;
use floe_env::{Env, Rng};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use tokio_util::sync::CancellationToken;

use super::{TopicArgs, unless_stopped};
use crate::commands::topic::protection;
use crate::connect::connection::{Connection, topic_name};

/// A topic that is ready to be written.
pub(super) struct BenchTopic {
    pub(super) name: String,
    pub(super) partitions: u32,
    /// Whether the topic was created for this run, and so is empty.
    pub(super) is_own: bool,
    delete_afterwards: bool,
}

impl BenchTopic {
    /// The topic to read: an existing one, or a new one that must be filled first.
    pub(super) async fn to_read(
        connection: &Connection,
        args: &TopicArgs,
        env: &Env,
    ) -> Result<Self, CommandError> {
        let Some(name) = &args.topic else {
            return Self::prepare(connection, args, env).await;
        };
        topic_name(name, &connection.server)?;
        match connection.admin().describe_topic(name.as_str()).await {
            Ok(found) => Ok(Self {
                name: name.clone(),
                partitions: u32::try_from(found.partitions.len()).unwrap_or(u32::MAX),
                is_own: false,
                delete_afterwards: false,
            }),
            Err(error) => Err(connection.explain_existing_topic(&error, name).await),
        }
    }

    /// Makes the topic if needed.
    pub(super) async fn prepare(
        connection: &Connection,
        args: &TopicArgs,
        env: &Env,
    ) -> Result<Self, CommandError> {
        let own_name = || format!("floe-bench-{:08x}", env.rng.next_u64() >> 32);
        let name = args.topic.clone().unwrap_or_else(own_name);
        topic_name(&name, &connection.server)?;
        let is_own = args.topic.is_none();
        let mut request = connection
            .working_admin()
            .create_topic(name.as_str())
            .partitions(args.partitions);
        if let Some(replication) = args.replication {
            request = request.replication(replication);
        }
        if !is_own {
            request = request.if_not_exists();
        }
        if is_own && !args.keep {
            request = Box::pin(protection::exempt(&connection.admin(), request)).await;
        }
        let made = request.send().await.map_err(|error| {
            let shown = connection.explain(&error);
            match error.is_outcome_unknown() {
                true => shown
                    .unknown_if(true)
                    .at(format!("topic '{name}' may still be created")),
                false => shown,
            }
        })?;
        let partitions = u32::try_from(made.partitions.len()).unwrap_or(u32::MAX);
        Ok(Self {
            name,
            partitions,
            is_own,
            delete_afterwards: is_own && !args.keep,
        })
    }

    /// Runs `work` until it finishes or `stop` is cancelled. A temporary topic is deleted in either case.
    pub(super) async fn during<T>(
        &self,
        connection: &Connection,
        stop: &CancellationToken,
        work: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        let outcome = unless_stopped(stop, work).await;
        self.clean_up(connection).await;
        outcome
    }

    async fn clean_up(&self, connection: &Connection) {
        if self.delete_afterwards {
            let deleted = connection
                .working_admin()
                .delete_topic(self.name.as_str())
                .await;
            if let Err(error) = deleted {
                say(format_args!("cannot delete topic '{}': {error}", self.name));
            }
        }
    }
}

/// Generates incompressible record values as slices of one random block.
#[derive(Clone)]
pub(super) struct Values {
    block: Bytes,
    size_bytes: usize,
    next: usize,
}

/// Record values are slices of one block of random bytes, and start at varying positions within the block. The size
/// of the block is this many bytes plus the size of one value.
const BLOCK_BYTES: usize = 1 << 20;

impl Values {
    /// Values of `size_bytes`.
    pub(super) fn new(rng: &Rng, size_bytes: usize) -> Self {
        let mut block = Vec::with_capacity(size_bytes + BLOCK_BYTES + 16);
        while block.len() < size_bytes + BLOCK_BYTES {
            block.extend_from_slice(&rng.bytes16());
        }
        Self {
            block: block.into(),
            size_bytes,
            next: 0,
        }
    }

    /// The next one. Shares the block.
    pub(super) fn take(&mut self) -> Bytes {
        // Advance by a prime number of bytes, so that every position in the block is eventually the start of a value.
        self.next = (self.next + 1009) % BLOCK_BYTES;
        self.block.slice(self.next..self.next + self.size_bytes)
    }
}
