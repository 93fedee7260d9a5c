//! Decodes a job's record before its command starts.
//!
//! Invariants:
//! - A command never gets the bytes of a value that names a schema.
//! - Only a fault of the record itself uses up a delivery. After any other, the job goes back to the queue.

use std::cell::Cell;
use std::time::Duration;

use floe_client::Job;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_registry::{Decoded, DecodedRecord, Decoder, RegistryFault};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::{name_of, report_outcome};
use crate::connect::connection::Connection;
use crate::schemas::registry::explain;

/// How long a worker takes no job after the registry has failed. Meanwhile, another worker can have the record.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

/// What has become of a job.
pub(super) enum Prepared {
    /// Its command can start.
    Ready(Box<Job>, DecodedRecord),
    /// Its value cannot be decoded, so it was rejected.
    Rejected,
    /// It went back to the queue.
    Postponed,
    /// It went back to the queue, and the worker cannot continue.
    Failed(CommandError),
}

/// Decodes one job at a time, or passes jobs on as they are.
pub(super) struct JobDecoder<'a> {
    connection: &'a Connection,
    decoder: Option<Mutex<Decoder>>,
    stop: CancellationToken,
    is_in_outage: Cell<bool>,
}

impl<'a> JobDecoder<'a> {
    pub(super) fn new(connection: &'a Connection, decoder: Option<Decoder>) -> Self {
        Self {
            connection,
            decoder: decoder.map(Mutex::new),
            stop: CancellationToken::new(),
            is_in_outage: Cell::new(false),
        }
    }

    /// Makes [`Self::prepare`] give back its job instead of waiting for the registry.
    pub(super) fn stop(&self) {
        self.stop.cancel();
    }

    pub(super) async fn prepare(&self, job: Job) -> Prepared {
        let Some(decoder) = &self.decoder else {
            return Prepared::Ready(Box::new(job), DecodedRecord::default());
        };

        let mut decoder = decoder.lock().await;
        let decoded = tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            () = job.lost() => None,
            decoded = decoder.decode(std::slice::from_ref(job.message())) => Some(decoded),
        };

        match decoded {
            Some(Ok(mut records)) => {
                self.is_in_outage.set(false);
                admit(job, records.pop().unwrap_or_default()).await
            }
            Some(Err(fault)) => {
                drop(job.give_back().await);
                self.bear(&fault).await
            }
            None => {
                drop(job.give_back().await);
                Prepared::Postponed
            }
        }
    }

    /// Waits after an outage. A missing permission does not end by itself.
    async fn bear(&self, fault: &RegistryFault) -> Prepared {
        if matches!(fault, RegistryFault::Cluster(error) if error.access().is_some()) {
            return Prepared::Failed(explain(fault, Some(self.connection)));
        }

        if !self.is_in_outage.replace(true) {
            say(format_args!(
                "warning: jobs wait until their schemas are available: {fault}"
            ));
        }
        tokio::select! {
            () = self.stop.cancelled() => {}
            () = tokio::time::sleep(OUTAGE_PAUSE) => {}
        }
        Prepared::Postponed
    }
}

/// Rejects a value that cannot be decoded, because a retry would not help, and only a rejection gives its letter a reason.
/// A key is not held to this, because integers often look like the prefix of a schema.
async fn admit(job: Job, record: DecodedRecord) -> Prepared {
    let Some(Decoded { json: Err(why), .. }) = &record.value else {
        return Prepared::Ready(Box::new(job), record);
    };

    let name = name_of(&job);
    let reason = format!("the value cannot be decoded: {why}");
    say(format_args!("{name}: rejected, because {reason}"));
    report_outcome(&name, job.reject(reason).await);
    Prepared::Rejected
}
