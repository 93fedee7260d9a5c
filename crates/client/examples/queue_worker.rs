//! Works through a queue as a stream of jobs until it is stopped, and retries the one that fails.
//!
//! ```text
//! sent to ada@example.com in attempt 1
//! sent to busy@example.com in attempt 2
//! ^C
//! finished the running jobs, and left the queue
//! ```
#![allow(clippy::print_stdout)]

use std::time::Duration;

use floe_client::{Client, Error, Job, Record};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::signal::unix::{SignalKind, signal};

const TOPIC: &str = "example-emails";

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = std::env::var("FLOE_SERVER").unwrap_or_else(|_| "localhost:9192".into());
    let client = Client::connect(&server).await?;
    client
        .admin()
        .create_topic(TOPIC)
        .partitions(1)
        .if_not_exists()
        .send()
        .await?;

    let producer = client.producer(TOPIC).build().await?;
    producer.send(Record::new("ada@example.com")).await?;
    producer.send(Record::new("busy@example.com")).await?;
    producer.close().await?;

    // Each job has its own acknowledgement, so jobs may finish in any order. A signal ends only the stream.
    let mut jobs = client
        .queue("example-mailer")
        .topics([TOPIC])
        .build()
        .await?;
    jobs.by_ref()
        .take_until(stop_signal()?)
        .try_for_each_concurrent(8, send_email)
        .await?;

    jobs.close().await;
    println!("finished the running jobs, and left the queue");
    Ok(())
}

async fn send_email(job: Job) -> Result<(), Error> {
    let Some(address) = job.message().value.clone() else {
        return job.reject("the record has no address").await;
    };

    let address = String::from_utf8_lossy(&address);
    if address.starts_with("busy") && job.deliveries() == 1 {
        return job.retry_after(Duration::from_millis(100)).await;
    }

    println!("sent to {address} in attempt {}", job.deliveries());
    job.ack().await
}

/// Completes on Ctrl-C, or on the SIGTERM with which containers and services are stopped.
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;

    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
