//! `floe bench consume`: reads a topic from its start to its end.

use floe_client::{Offset, Start};
use floe_console::LogPosition;
use floe_env::Env;
use floe_process::failure::CommandError;
use floe_process::real_env;
use tokio_util::sync::CancellationToken;

use super::produce::{as_usize, fill};
use super::report::{Measurement, all_done};
use super::tally::Tally;
use super::topic::BenchTopic;
use super::{ConsumeArgs, connect};
use crate::commands::group::find_offsets;
use crate::connect::connection::Connection;
use crate::ui::progress;

/// Runs `floe bench consume`.
pub(super) async fn run(args: ConsumeArgs, stop: &CancellationToken) -> Result<(), CommandError> {
    let env = real_env()?;
    let connection = connect(&args.connect, stop).await?;
    let topic = BenchTopic::to_read(&connection, &args.topic, &env).await?;
    let measured = topic
        .during(&connection, stop, measure(&env, &connection, &topic, &args))
        .await?;
    measured.finish(args.output.output, &connection)
}

async fn measure(
    env: &Env,
    connection: &Connection,
    topic: &BenchTopic,
    args: &ConsumeArgs,
) -> Result<Measurement, CommandError> {
    if topic.is_own {
        let bar = progress::bar("writing", Some(args.records));
        let producer = connection
            .client
            .producer(topic.name.as_str())
            .build()
            .await;
        let producer = producer.map_err(|error| connection.explain(&error))?;
        let size_bytes = as_usize(args.record_size);
        let written = fill(env, vec![producer], topic, args.records, size_bytes, &bar).await?;
        bar.finish_and_clear();
        all_done(&written, connection)?;
    }
    let reading = Box::pin(async {
        let read = read_all(connection, topic, &*env.clock).await;
        read.map_err(|error| connection.explain(&error))
    });
    Measurement::of(env, connection, reading).await
}

/// Reads the whole topic. A record's latency is the time that the consumer waited for it.
async fn read_all(
    connection: &Connection,
    topic: &BenchTopic,
    clock: &dyn floe_env::Clock,
) -> Result<Tally, floe_client::Error> {
    let starts = find_offsets(connection, &topic.name, LogPosition::Start).await?;
    let mut ends = find_offsets(connection, &topic.name, LogPosition::End).await?;
    ends.retain(|index, end| starts.get(index).copied().unwrap_or(Offset::ZERO) < *end);
    let total = ends.iter().map(|(index, &end)| {
        let start = starts.get(index).copied().unwrap_or(Offset::ZERO);
        u64::try_from(end - start).unwrap_or(0)
    });
    let bar = progress::bar("read", Some(total.sum()));
    let builder = connection
        .client
        .reader()
        .topic(topic.name.as_str(), Start::Start);
    let mut reader = builder.build().await?;
    let mut tally = Tally::new();
    let mut asked = clock.now();
    while !ends.is_empty() {
        let Some(message) = reader.next().await else {
            break;
        };
        let message = message?;
        let now = clock.now();
        let size_bytes = message.value.as_ref().map_or(0, |value| value.len() as u64);
        tally.add(size_bytes, now.saturating_sub(asked));
        asked = now;
        bar.inc(1);
        if ends
            .get(&message.partition)
            .is_some_and(|end| message.offset + 1 >= *end)
        {
            ends.remove(&message.partition);
        }
    }
    bar.finish_and_clear();
    Ok(tally)
}
