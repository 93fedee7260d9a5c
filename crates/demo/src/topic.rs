//! Creates the topic of the couriers' positions.

use std::time::Duration;

use floe_client::{Client, Error, ErrorCode};
use floe_env::Env;

use crate::story::{PARTITIONS, TOPIC};

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Creates the topic with a key index. A new cluster accepts that setting only once it has raised its feature level,
/// which takes a moment.
pub(crate) async fn create(env: &Env, client: &Client, timeout: Duration) -> Result<(), Error> {
    let deadline = env.clock.now() + timeout;
    loop {
        let request = client.admin().timeout(timeout).create_topic(TOPIC);
        let request = request.partitions(PARTITIONS);
        match request.config("key.index.enable", "true").send().await {
            Err(error)
                if error.code() == Some(ErrorCode::InvalidConfig) && env.clock.now() < deadline =>
            {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            created => return created.map(drop),
        }
    }
}
