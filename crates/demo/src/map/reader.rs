//! The single consumer that feeds all browsers. It runs only while a browser is connected.

use std::time::Duration;

use floe_client::{Client, Error, Start};
use floe_env::Env;
use tokio::sync::watch;

use super::places::CourierPositions;
use crate::position::Position;
use crate::story::TOPIC;

/// Pause before reading anew after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How far in the past the consumer starts, in multiples of the interval at which a courier sends its position. The
/// map thereby gets each courier's last two positions.
const INTERVALS: f64 = 2.0;

/// Until nobody can look any more.
pub(super) async fn run(
    env: Env,
    client: Client,
    speed: f64,
    mut is_watched: watch::Receiver<bool>,
    places: watch::Sender<CourierPositions>,
) {
    #[expect(clippy::cast_possible_truncation, reason = "at most some minutes")]
    let back_ms = (INTERVALS * 1_000.0 / speed).clamp(1_000.0, 600_000.0) as i64;
    loop {
        if is_watched.wait_for(|watched| *watched).await.is_err() {
            return;
        }
        let is_over = async { is_watched.wait_for(|watched| !*watched).await.is_err() };
        tokio::select! {
            is_over = is_over => if is_over { return },
            outcome = read(&env, &client, back_ms, &places) => {
                if let Err(error) = outcome {
                    tracing::debug!(%error, "the map's consumer is restarting");
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn read(
    env: &Env,
    client: &Client,
    back_ms: i64,
    places: &watch::Sender<CourierPositions>,
) -> Result<(), Error> {
    let start = Start::Timestamp(env.clock.wall_ms() - back_ms);
    let mut reader = client.reader().topic(TOPIC, start).build().await?;
    places.send_modify(CourierPositions::clear);
    while let Some(message) = reader.next().await {
        let value = message?.value.unwrap_or_default();
        if let Ok(position) = Position::from_json(&value) {
            places.send_modify(|places| places.moved(&position));
        }
    }
    Ok(())
}
