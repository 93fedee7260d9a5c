//! The backend of the customer's page. It runs an app server, assigns deliveries and signs tokens.
//!
//! Positions reach that page only through the app server. They are keyed by delivery, so a customer's token does not
//! follow the courier afterwards.

use std::net::SocketAddr;
use std::ops::Range;

use floe_apps::{AppServer, Config, Grant, OauthConfig, Permission, SigningKey, TopicConfig};
use floe_client::{Client, Error};
use floe_env::Env;
use floe_web::{Document, StatusCode};
use serde_json::json;

use crate::nodes::NODES;
use crate::story::{DELIVERIES, TOPIC};
use crate::{DemoError, DemoOptions, Phase, Position};

/// Only this many couriers also write to [`DELIVERIES`], so that the page adds little load to a large fleet.
pub(crate) const TRACKED_COURIERS: u32 = 40;
/// The app server's port, if it is free.
const PORT: u16 = 9391;
const TOKEN_LIFETIME_MS: i64 = 60_000;
/// A visitor preferably gets a delivery with this distance left, which takes up to three minutes.
const PREFERRED_DISTANCE_M: Range<f64> = 200.0..900.0;

pub(super) struct Customers {
    env: Env,
    client: Client,
    key: SigningKey,
    port: u16,
}

impl Customers {
    /// Starts the app server on the map's IP address.
    pub(super) async fn start(
        env: &Env,
        client: Client,
        map_addr: SocketAddr,
        options: &DemoOptions,
    ) -> Result<(Self, AppServer), DemoError> {
        let addr = SocketAddr::new(map_addr.ip(), preferred_port(options)).to_string();
        let listener = super::listen(env, &addr).await;
        let listener = listener.map_err(|source| DemoError::Map { addr, source })?;
        let port = listener.local_addr().port();

        let topic = TopicConfig {
            assume_default_partitioner: true,
            ..TopicConfig::default()
        };
        let mut config = Config::for_development();
        config.topics = [(DELIVERIES.to_owned(), topic)].into();

        let key = SigningKey::generate().map_err(|error| DemoError::AppServer(error.into()))?;
        let server = AppServer::start_with_key(config, &key, listener, client.clone(), env)
            .map_err(|error| DemoError::AppServer(error.into()))?;

        let customers = Self {
            env: env.clone(),
            client,
            key,
            port,
        };
        Ok((customers, server))
    }

    /// Chooses a delivery for a visitor. The document is empty until a courier has reported.
    pub(super) async fn assign(&self) -> Document {
        match self.choose_position().await {
            Ok(Some(position)) => {
                let delivery = json!({ "port": self.port, "topic": DELIVERIES, "key": position.delivery_key() });
                Document::json(StatusCode::OK, &delivery)
            }
            Ok(None) => Document::json(StatusCode::OK, &json!({})),
            Err(error) => Document::error(StatusCode::SERVICE_UNAVAILABLE, "not_now", error),
        }
    }

    /// A real backend would first check that the delivery belongs to the customer who is logged in.
    pub(super) fn token(&self, delivery: &str) -> Document {
        let user = format!("customer-{:x}", self.env.rng.next_u64());
        let grants = [Grant::key(DELIVERIES, delivery, &[Permission::Read])];
        let expires_at_ms = self.env.clock.wall_ms() + TOKEN_LIFETIME_MS;

        match floe_apps::sign_token(
            &self.key,
            &OauthConfig::default(),
            &user,
            &grants,
            expires_at_ms,
        ) {
            Ok(token) => Document::json(StatusCode::OK, &json!({ "token": token })),
            Err(error) => Document::error(StatusCode::INTERNAL_SERVER_ERROR, "failed", error),
        }
    }

    async fn choose_position(&self) -> Result<Option<Position>, Error> {
        let couriers = self.client.table(TOPIC).await?.assume_default_partitioner();
        let keys = (0..TRACKED_COURIERS).map(Position::key_of);
        let messages = couriers.get_many(keys).await?;

        let values = messages.into_iter().filter_map(|message| message?.value);
        let positions = values.filter_map(|value| Position::from_json(&value).ok());
        Ok(positions.max_by_key(|position| (arrives_soon(position), self.env.rng.next_u64())))
    }
}

/// Avoids the ports of the consoles, which a starting node may not have bound yet.
fn preferred_port(options: &DemoOptions) -> u16 {
    match options
        .console
        .and_then(|first| PORT.checked_sub(first.port()))
    {
        Some(distance) if usize::from(distance) < NODES => 0,
        Some(_) | None => PORT,
    }
}

fn arrives_soon(position: &Position) -> bool {
    position.phase == Phase::ToCustomer && PREFERRED_DISTANCE_M.contains(&position.left_m)
}
