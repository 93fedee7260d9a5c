//! Writes to two topics with one producer, and reads both in a consumer group.
//!
//! ```text
//! example-shop-orders: espresso
//! example-shop-payments: 2.50
//! ```
#![allow(clippy::print_stdout)]

use floe_client::{Client, Record};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = std::env::var("FLOE_SERVER").unwrap_or_else(|_| "localhost:9192".into());
    let client = Client::builder().client_id("shop").connect(&server).await?;

    let events = [
        ("example-shop-orders", "espresso"),
        ("example-shop-payments", "2.50"),
    ];
    for (topic, _) in events {
        client
            .admin()
            .create_topic(topic)
            .if_not_exists()
            .send()
            .await?;
    }

    let producer = client.multi_topic_producer().build().await?;
    let consumer = client
        .consumer("example-audit")
        .topic_pattern("example-shop-.*");
    let mut consumer = consumer.build().await?;

    for (topic, value) in events {
        producer
            .send(topic, Record::new(value).key("table 4"))
            .await?;

        let message = consumer.next().await.ok_or("the consumer has stopped")??;
        let value = message.value.unwrap_or_default();
        println!("{}: {}", message.topic, str::from_utf8(&value)?);
    }

    producer.close().await?;
    // This commits both messages, so the next run does not receive them again.
    consumer.close().await?;
    Ok(())
}
