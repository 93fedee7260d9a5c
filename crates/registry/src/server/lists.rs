//! Builds the responses that can have megabytes, one at a time and off the threads that serve producers.

use std::sync::Arc;

use floe_env::Env;
use tokio::sync::Semaphore;

use super::Refusal;
use super::routes::Reply;

pub(super) struct ListWriter {
    env: Env,
    turn: Arc<Semaphore>,
}

impl ListWriter {
    pub(super) fn new(env: &Env) -> Self {
        Self {
            env: env.clone(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// Waits for a list and encodes it. The lists that wait for their turn take no memory.
    pub(super) async fn write<T: Send + 'static>(
        &self,
        list: impl Future<Output = Result<T, Refusal>>,
        encode: impl FnOnce(T) -> Reply + Send + 'static,
    ) -> Reply {
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let list = Box::pin(list).await?;
        let encoding = self.env.spawn.blocking(move || {
            let _turn = turn;
            encode(list)
        });
        encoding
            .await
            .map_err(|error| Refusal::new(503, error.to_string()))?
    }
}
