//! Writes and reads orders in Avro through the schema registry, and skips a record that does not decode.
//!
//! ```text
//! 2 x espresso
//! skipped a bad record
//! 1 x croissant
//! ```
#![allow(clippy::print_stdout)]

use floe_client::typed::Codec;
use floe_client::{Client, Record};
use serde::{Deserialize, Serialize};

const TOPIC: &str = "example-typed-orders";
const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "item", "type": "string"},
    {"name": "count", "type": "int", "default": 1}
]}"#;

#[derive(Serialize, Deserialize)]
struct Order {
    item: String,
    count: i32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = std::env::var("FLOE_SERVER").unwrap_or_else(|_| "localhost:9192".into());
    let client = Client::connect(&server).await?;
    let topic = client.admin().create_topic(TOPIC).partitions(1);
    topic.if_not_exists().send().await?;

    // `Codec::json()` needs no schema, and the rest of the program stays the same.
    let orders = Codec::<Order>::avro(&client, &format!("{TOPIC}-value"), SCHEMA)?;

    let producer = client.producer(TOPIC).build().await?;
    let order = |item: &str, count| Order {
        item: item.to_owned(),
        count,
    };
    for record in [
        orders.record(&order("espresso", 2)).await?,
        Record::new("not an order"),
        orders.record(&order("croissant", 1)).await?,
    ] {
        producer.send(record).await?;
    }

    let consumer = client.consumer("example-typed-kitchen").topics([TOPIC]);
    let mut consumer = consumer.manual_commit().build().await?;
    for _ in 0..3 {
        let message = consumer.next().await.ok_or("the consumer has ended")??;
        match orders.decode(&message).await {
            Ok(order) => println!("{} x {}", order.count, order.item),
            Err(error) if error.is_bad_record() => println!("skipped a bad record"),
            // The schema could not be fetched, so the record must not be committed.
            Err(error) => return Err(error.into()),
        }
    }

    consumer.commit().await?;
    Ok(consumer.close().await?)
}
