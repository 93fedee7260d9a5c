//! Charges up to 100 customers at a time, and each customer's invoices in order.
//!
//! ```text
//! charged 1000 invoices
//! ```
#![allow(clippy::print_stdout)]

use std::error::Error;
use std::time::Duration;

use floe_client::{Client, Message, Record};
use tokio::sync::watch;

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

    // A service would run until `tokio::signal::ctrl_c()` instead.
    let (charged, mut progress) = watch::channel(0);
    let shutdown = progress.wait_for(|count| *count >= INVOICES);

    let consumer = client
        .consumer("example-billing")
        .topics([TOPIC])
        .build()
        .await?;
    consumer
        .process_until(100, shutdown, |invoice| charge(invoice, &charged))
        .await?;

    println!("charged {} invoices", *charged.borrow());
    Ok(())
}

/// An error stops the processing, and the next run receives this invoice again.
async fn charge(invoice: Message, charged: &watch::Sender<u32>) -> Result<(), Box<dyn Error>> {
    if invoice.value.is_none() {
        return Err("the invoice has no amount".into());
    }

    // This stands for the call to a payment provider.
    tokio::time::sleep(Duration::from_millis(10)).await;
    charged.send_modify(|count| *count += 1);
    Ok(())
}
