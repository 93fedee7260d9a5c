//! Uses a topic as a key-value store: puts, gets, watches and deletes a courier's position.
//!
//! ```text
//! get: Some(b"52.52,13.40")
//! watch: Some(b"52.52,13.40")
//! watch: b"courier-42" is off duty
//! ```
#![allow(clippy::print_stdout)]

use floe_client::{Change, Client};

const TOPIC: &str = "example-couriers";

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = std::env::var("FLOE_SERVER").unwrap_or_else(|_| "localhost:9192".into());
    let client = Client::connect(&server).await?;
    client
        .admin()
        .create_topic(TOPIC)
        .config("cleanup.policy", "compact")
        .config("key.index.enable", "true")
        .if_not_exists()
        .send()
        .await?;

    let couriers = client.table(TOPIC).await?;
    couriers.put("courier-42", "52.52,13.40").await?;
    if let Some(position) = couriers.get("courier-42").await? {
        println!("get: {:?}", position.value);
    }

    // A watch begins with the current value.
    let mut changes = couriers.watch().keys(["courier-42"]).start();
    while let Some(change) = changes.next().await {
        match change? {
            Change::Record(position) => {
                println!("watch: {:?}", position.value);
                couriers.delete("courier-42").await?;
            }
            Change::Deleted(courier) => {
                println!("watch: {courier:?} is off duty");
                break;
            }
            _ => {}
        }
    }
    Ok(())
}
