//! Charges up to 100 customers at a time, and each customer's invoices in order, until it is stopped.
//!
//! ```text
//! charged 1000 invoices
//! ^C
//! committed, and left the group
//! ```
#![allow(clippy::print_stdout)]

use std::cell::Cell;
use std::error::Error;
use std::time::Duration;

use floe_client::{Client, Message, Record};
use tokio::signal::unix::{SignalKind, signal};

const TOPIC: &str = "example-invoices";
const INVOICES: u32 = 1000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = std::env::var("FLOE_SERVER").unwrap_or_else(|_| "localhost:9192".into());
    let client = Client::connect(&server).await?;
    client
        .admin()
        .create_topic(TOPIC)
        .if_not_exists()
        .send()
        .await?;

    let producer = client.producer(TOPIC).build().await?;
    for invoice in 0..INVOICES {
        let customer = format!("customer {}", invoice % 100);
        let _delivery = producer.enqueue(Record::new("9.99").key(customer)).await?;
    }
    producer.close().await?;

    let charged = Cell::new(0);
    let consumer = client
        .consumer("example-billing")
        .topics([TOPIC])
        .handler_timeout(Duration::from_secs(60))
        .build()
        .await?;
    consumer
        .process_until(100, stop_signal()?, |invoice| charge(invoice, &charged))
        .await?;

    println!("committed, and left the group");
    Ok(())
}

/// An error stops the processing, and the next run receives this invoice again.
async fn charge(invoice: Message, charged: &Cell<u32>) -> Result<(), Box<dyn Error>> {
    if invoice.value.is_none() {
        return Err("the invoice has no amount".into());
    }

    // This stands for the call to a payment provider.
    tokio::time::sleep(Duration::from_millis(10)).await;

    charged.set(charged.get() + 1);
    if charged.get() == INVOICES {
        println!("charged {INVOICES} invoices");
    }
    Ok(())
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
