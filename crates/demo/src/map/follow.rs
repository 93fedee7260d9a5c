//! Follows single couriers for the browsers, with a watch of the courier's key instead of a consumer.

use floe_client::{Change, Client, Error};
use floe_web::Event;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::json;
use tokio::sync::{mpsc, watch};

use crate::position::Position;
use crate::story::TOPIC;

/// A browser that follows one courier.
pub(super) struct Follower {
    pub(super) courier: u32,
    pub(super) events: mpsc::Sender<Event>,
}

/// Serves all followers until the `news` channel closes. The HTTP server's connection limit bounds their number.
pub(super) async fn run(
    client: Client,
    mut arriving: mpsc::Receiver<Follower>,
    mut news: watch::Receiver<Event>,
) {
    let mut followers = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(follower) = arriving.recv() => followers.push(Box::pin(serve(&client, follower))),
            Some(()) = followers.next() => {}
            changed = news.changed() => if changed.is_err() { return },
        }
    }
}

async fn serve(client: &Client, follower: Follower) {
    tokio::select! {
        () = follower.events.closed() => {}
        outcome = send_positions(client, &follower) => {
            if let Err(error) = outcome {
                tracing::debug!(%error, "a courier's watch has ended; the browser will reconnect");
            }
        }
    }
}

async fn send_positions(client: &Client, follower: &Follower) -> Result<(), Error> {
    let couriers = client.table(TOPIC).await?.assume_default_partitioner();
    let key = Position::key_of(follower.courier);
    let mut changes = couriers.watch().keys([key]).start();
    while let Some(change) = changes.next().await {
        let message = match change {
            Ok(Change::Record(message)) => message,
            Err(error) if !error.is_retriable() => return Err(error),
            Ok(_) | Err(_) => continue,
        };
        let data = json!({
            "position": Position::from_json(&message.value.unwrap_or_default()).ok(),
            "partition": message.partition.0,
            "offset": message.offset.0,
            "leader_epoch": message.leader_epoch.0,
        });
        if follower
            .events
            .send(Event::json("position", &data))
            .await
            .is_err()
        {
            break;
        }
    }
    Ok(())
}
