//! The loop of `floe consume`, which reads, prints and commits until the command's stop condition is met.
//!
//! Invariant: an offset is committed only after its record has been flushed to stdout.

use std::sync::Arc;
use std::time::Duration;

use floe_admin::conditions::Verdict;
use floe_client::{Error, ErrorKind, Message};
use floe_env::Clock;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_registry::DecodedRecord;
use futures::FutureExt as _;

use super::ConsumeArgs;
use super::filter::Filter;
use super::finish::Finish;
use super::overtaken::CompactionCheck;
use super::printer::Printer;
use super::source::Source;
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::Connection;
use crate::connect::errors::status_of;
use crate::schemas::decoding::Decoding;

/// How often an idle consumer checks whether it has finished.
const TICK: Duration = Duration::from_millis(200);
/// How often `floe consume` commits offsets when it runs as a member of a consumer group.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a consumer without a group checks for new partitions.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);
/// How long fetches may fail continuously before the command gives up.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often an idle group member checks that its topics still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most records that are decoded together.
const DECODED_AT_ONCE: u64 = 256;
/// If no record has arrived this long after the start, the command tells the user what it is waiting for.
const QUIET_LIMIT: Duration = Duration::from_secs(2);
/// After this many ticks without a record, a command that has not reached its end offsets warns that it is stalled.
const STALLED_TICKS: u32 = 50;

/// A running `floe consume`.
pub(super) struct ConsumeRun {
    source: Source,
    filter: Filter,
    finish: Finish,
    decoding: Decoding,
    /// Whether the consumer's position is past records that still wait to be decoded.
    has_unprinted: bool,
    /// The records whose fields could not be compared.
    unreadable: u64,
    /// Set if the command reads to the end of its topics.
    compaction: Option<CompactionCheck>,
    printer: Printer,
    clock: Arc<dyn Clock>,
    last_tended: Duration,
    last_check: Duration,
    /// Since when every read fails.
    failing_since: Option<Duration>,
    /// The connection flags to append to suggested commands.
    here: String,
    needed_acls: NeededAcls,
}

impl ConsumeRun {
    pub(super) fn new(
        args: &ConsumeArgs,
        source: Source,
        decoding: Decoding,
        compaction: Option<CompactionCheck>,
        clock: Arc<dyn Clock>,
        here: String,
    ) -> Self {
        Self {
            finish: Finish::new(&source.plan, args.number, args.end().is_some()),
            source,
            filter: args.filter(),
            decoding,
            has_unprinted: false,
            unreadable: 0,
            compaction,
            printer: Printer::new(args),
            last_tended: clock.now(),
            clock,
            last_check: Duration::ZERO,
            failing_since: None,
            here,
            needed_acls: args.needed_acls(),
        }
    }

    /// Reads and prints records until the command's stop condition is met. The future can be cancelled safely between
    /// two records.
    pub(super) async fn run(&mut self) -> Result<(), CommandError> {
        let (mut waiting_since, mut idle_ticks) = (Some(self.clock.now()), 0_u32);
        while !self.finish.is_done(&self.source).await || Box::pin(self.reads_on()).await? {
            let next = match self.source.consumer.next().now_or_never() {
                Some(next) => Some(next),
                None => {
                    self.printer.flush()?;
                    self.tend().await?;
                    tokio::time::timeout(TICK, self.source.consumer.next())
                        .await
                        .ok()
                }
            };
            match next {
                Some(Some(Ok(message))) => {
                    (waiting_since, idle_ticks) = (None, 0);
                    self.failing_since = None;
                    match self.decoding.is_on() {
                        true => Box::pin(self.take_decoded(message)).await?,
                        false if self.wants(&message) => {
                            self.print(&message, &DecodedRecord::default())?
                        }
                        false => {}
                    }
                    self.tend().await?;
                }
                Some(Some(Err(error))) => self.bear(&error)?,
                Some(None) => return Ok(()),
                None => {
                    self.check_topics().await?;
                    let quiet = waiting_since.map(|since| self.clock.now().saturating_sub(since));
                    if quiet.is_some_and(|quiet| quiet >= QUIET_LIMIT) {
                        waiting_since = None;
                        self.source.say_what_is_awaited();
                    }
                    idle_ticks = idle_ticks.saturating_add(1);
                    if idle_ticks == STALLED_TICKS {
                        self.warn_of_stall();
                    }
                }
            }
        }
        self.printer.finish()
    }

    /// The client retries a failing fetch without reporting it, so the command would otherwise wait in silence.
    fn warn_of_stall(&self) {
        let consumer = &self.source.consumer;
        let mut unfinished = self.finish.unfinished();
        if let Some((place, offset)) = unfinished.find_map(|it| Some((it, consumer.position(it)?)))
        {
            say(format_args!(
                "warning: still waiting for offset {offset} of partition {}-{}; to find the cause:  floe doctor{}",
                place.topic, place.partition, self.here
            ));
        }
    }

    /// Moves the end offsets that compaction has passed, and returns whether there were any.
    async fn reads_on(&mut self) -> Result<bool, CommandError> {
        let Some(check) = self
            .compaction
            .as_mut()
            .filter(|_| !self.finish.has_enough())
        else {
            return Ok(false);
        };
        let ends = check.extend(&self.source).await?;
        if ends.is_empty() {
            check.warn_of_expired_tombstones(self.clock.now()).await;
        }
        let places: Vec<_> = ends.keys().cloned().collect();
        self.source.consumer.resume(&places);
        self.finish.continue_to(ends);
        Ok(!places.is_empty())
    }

    /// Notes that a record was read, and returns whether it is in the requested range.
    fn wants(&mut self, message: &Message) -> bool {
        let place = message.topic_partition();
        if self.source.skips(&place, message.offset) {
            return false;
        }
        if !self.finish.wants(&place, message.offset) {
            self.source.leave(place, message.offset);
            return false;
        }
        if let Some(check) = &mut self.compaction {
            check.count(&place);
        }

        let plan = &self.source.plan;
        let range = plan
            .filtered_range
            .filter(|_| plan.misdated.contains(&place));
        range.is_none_or(|range| range.contains(message.timestamp_ms))
    }

    fn print(&mut self, message: &Message, decoded: &DecodedRecord) -> Result<(), CommandError> {
        match self.filter.judge(message, decoded) {
            Verdict::Match => {
                self.printer.print(message, self.filter.shown(decoded))?;
                self.finish.count();
            }
            Verdict::Mismatch => {}
            Verdict::Unreadable => self.unreadable += 1,
        }
        Ok(())
    }

    /// Decodes and prints a record together with those that have already arrived after it.
    async fn take_decoded(&mut self, first: Message) -> Result<(), CommandError> {
        let (mut messages, mut next) = (Vec::new(), Some(Ok(first)));
        let mut room = self
            .finish
            .records_left()
            .unwrap_or(u64::MAX)
            .min(DECODED_AT_ONCE);
        while let Some(Ok(message)) = next.take_if(|next| next.is_ok()) {
            messages.extend(self.wants(&message).then_some(message));
            room = room.saturating_sub(1);
            if room > 0 {
                next = self.source.consumer.next().now_or_never().flatten();
            }
        }
        self.has_unprinted = true;
        for (message, decoded) in messages.iter().zip(self.decoding.all(&messages).await?) {
            self.print(message, &decoded)?;
        }
        self.has_unprinted = false;
        next.and_then(Result::err)
            .map_or(Ok(()), |error| self.bear(&error))
    }

    /// Does the periodic work: a group member commits, and a consumer without a group picks up new
    /// partitions.
    async fn tend(&mut self) -> Result<(), CommandError> {
        let interval = match self.source.is_member {
            true => COMMIT_INTERVAL,
            false => FOLLOW_INTERVAL,
        };
        let now = self.clock.now();
        if now.saturating_sub(self.last_tended) < interval {
            return Ok(());
        }

        if self.source.is_member {
            self.commit().await?;
        } else if self.finish.wants_new_partitions() && self.source.is_whole {
            self.source.follow(CHECK_INTERVAL).await;
        }

        // The interval begins after the work. Otherwise a commit that outlasts it would be due again after one record.
        self.last_tended = self.clock.now();
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), CommandError> {
        self.printer.flush()?;
        match self.source.commit().await {
            Ok(()) => Ok(()),
            // This failed commit can be ignored. Either the next commit includes these offsets, or the partition has
            // moved to another member, which resumes from the last successful commit.
            Err(error) if error.is_retriable() || error.kind() == ErrorKind::Fenced => {
                tracing::debug!(%error, "the commit failed");
                Ok(())
            }
            Err(error) => Err(CommandError::new(
                status_of(error.kind(), ExitStatus::Failed),
                format!("cannot commit: {error}"),
            )),
        }
    }

    /// Handles an error of the consumer. Retriable errors are tolerated until they have lasted for `PATIENCE`, after
    /// which they fail the command.
    fn bear(&mut self, error: &Error) -> Result<(), CommandError> {
        if self.source.goes_on(error) {
            return Ok(());
        }
        let now = self.clock.now();
        let since = *self.failing_since.get_or_insert(now);
        if error.is_retriable() && now.saturating_sub(since) < PATIENCE {
            return Ok(());
        }
        let shown = CommandError::new(
            status_of(error.kind(), ExitStatus::Failed),
            format!("cannot continue to consume: {error}"),
        );
        if let Some(next) = self.needed_acls.advice(error) {
            return Err(shown.next(next));
        }
        let next = match error.kind() {
            ErrorKind::NotFound => "list the topics:  floe topic list",
            _ => "check the cluster:  floe cluster status",
        };
        Err(shown.next(format!("{next}{}", self.here)))
    }

    /// Checks that the topics of a group member still exist. When a topic is deleted, the consumer group revokes the
    /// topic's partitions without reporting an error.
    async fn check_topics(&mut self) -> Result<(), CommandError> {
        let now = self.clock.now();
        if now.saturating_sub(self.last_check) < CHECK_INTERVAL {
            return Ok(());
        }
        self.last_check = now;
        match self.source.missing_topic(CHECK_INTERVAL).await {
            Some(error) => self.bear(&error),
            None => Ok(()),
        }
    }

    /// Ends the command by flushing stdout. A member of a consumer group also commits the offsets of the printed
    /// records and leaves the group.
    pub(super) async fn end(
        mut self,
        outcome: Result<(), CommandError>,
        connection: &Connection,
    ) -> Result<(), CommandError> {
        let flushed = self.printer.flush();
        if self.unreadable > 0 {
            say(format_args!(
                "warning: --where has skipped {} records whose values are neither JSON nor decoded",
                self.unreadable
            ));
        }

        if !self.source.is_member {
            return flushed.and(outcome);
        }
        // If the process that reads stdout has exited, it may have missed the last printed records, so skip the final
        // offset commit.
        let is_taken =
            flushed.is_ok() && !matches!(&outcome, Err(gone) if gone.status() == ExitStatus::Ok);
        let committed = match is_taken && !self.has_unprinted && !self.source.is_untouched() {
            true => self.commit().await,
            false => Ok(()),
        };
        let closed = self.source.consumer.close().await;
        flushed.and(outcome).and(committed)?;
        closed.map_err(|error| connection.explain(&error))
    }
}
