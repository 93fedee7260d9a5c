//! SASL authentication to a broker of the source, when a connection is opened and before its session expires.
//!
//! Invariant: no error contains a password or a token.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use floe_access::{Mechanism, ScramClient, Secret};
use floe_env::Env;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::Error;
use crate::connection::Connection;

/// Ends each field of an OAUTHBEARER message, and the message itself (RFC 7628).
const SEPARATOR: u8 = 1;

/// The credentials for a source.
#[derive(Clone)]
#[allow(missing_docs, reason = "the fields are those of the mechanisms")]
pub enum Login {
    /// SCRAM-SHA-256 or SCRAM-SHA-512.
    Scram {
        mechanism: Mechanism,
        user: String,
        password: Secret,
    },
    /// PLAIN.
    Plain { user: String, password: Secret },
    /// OAUTHBEARER.
    Token {
        token: Secret,
        extensions: BTreeMap<String, String>,
    },
}

impl Login {
    /// The name of the SASL mechanism.
    #[must_use]
    pub fn mechanism_name(&self) -> &'static str {
        match self {
            Self::Scram { mechanism, .. } => mechanism.name(),
            Self::Plain { .. } => "PLAIN",
            Self::Token { .. } => "OAUTHBEARER",
        }
    }

    /// Whether the secret itself is sent, so that the connection must be encrypted.
    #[must_use]
    pub fn sends_secret(&self) -> bool {
        !matches!(self, Self::Scram { .. })
    }

    pub(crate) async fn perform(
        &self,
        env: &Env,
        connection: &mut Connection,
    ) -> Result<(), Error> {
        let mut exchange = Exchange {
            env,
            connection,
            login: self,
        };
        exchange.choose_mechanism().await?;

        match self {
            Self::Scram {
                mechanism,
                user,
                password,
            } => exchange.scram(*mechanism, user, password.clone()).await,
            Self::Plain { user, password } => {
                let message = [&[][..], user.as_bytes(), password.expose()].join(&0);
                exchange.send(message).await.map(drop)
            }
            Self::Token { token, extensions } => exchange.bearer(token, extensions).await,
        }
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::Scram { .. } | Self::Plain { .. } => "check the user and the password",
            Self::Token { .. } => "check that the token in token_file is valid and has not expired",
        }
    }
}

struct Exchange<'a> {
    env: &'a Env,
    connection: &'a mut Connection,
    login: &'a Login,
}

impl Exchange<'_> {
    async fn choose_mechanism(&mut self) -> Result<(), Error> {
        let mechanism = self.login.mechanism_name().to_owned();
        let offer = self
            .connection
            .exchange(1, &SaslHandshakeRequest { mechanism })
            .await?;

        match offer.error_code {
            KafkaError::NONE => Ok(()),
            _ if offer.mechanisms.is_empty() => Err(self.refused("this port does not use SASL")),
            _ => Err(self.refused(format!(
                "it offers only the mechanisms {:?}",
                offer.mechanisms
            ))),
        }
    }

    async fn scram(
        &mut self,
        mechanism: Mechanism,
        user: &str,
        password: Secret,
    ) -> Result<(), Error> {
        let scram = ScramClient::new(user, &floe_model::to_hex(&self.env.rng.bytes16()));
        let challenge = self.send(scram.first()).await?;

        let hashing = move || scram.answer(mechanism, &challenge, &password);
        let answer = self.env.spawn.blocking(hashing).await;
        let answer = answer.map_err(|it| self.refused(it.to_string()))?;
        let (proof, confirmation) = answer.map_err(|it| self.refused(it.to_string()))?;

        let signature = self.send(proof).await?;
        confirmation
            .finish(&signature)
            .map_err(|it| self.refused(it.to_string()))
    }

    async fn bearer(
        &mut self,
        token: &Secret,
        extensions: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let mut fields = vec![
            b"n,,".to_vec(),
            [&b"auth=Bearer "[..], token.expose()].concat(),
        ];
        fields.extend(
            extensions
                .iter()
                .map(|(name, value)| format!("{name}={value}").into_bytes()),
        );
        let mut message = fields.join(&SEPARATOR);
        message.extend([SEPARATOR; 2]);

        if self.send(message).await?.is_empty() {
            return Ok(());
        }

        // A refusal has no error code until the client has acknowledged it. The broker logs its reason only then.
        drop(self.send(vec![SEPARATOR]).await);
        Err(self.refused(self.login.advice()))
    }

    async fn send(&mut self, message: Vec<u8>) -> Result<Bytes, Error> {
        let request = SaslAuthenticateRequest {
            auth_bytes: message.into(),
        };
        let response = self.connection.exchange(1, &request).await?;
        if response.error_code != KafkaError::NONE {
            return Err(self.refused(format!("{} ({})", self.login.advice(), response.error_code)));
        }

        self.connection.renew_at = match u64::try_from(response.session_lifetime_ms) {
            Ok(lifetime_ms @ 1..) => self
                .env
                .clock
                .now()
                .saturating_add(Duration::from_millis(lifetime_ms / 2)),
            Ok(0) | Err(_) => Duration::MAX,
        };
        Ok(response.auth_bytes.0)
    }

    fn refused(&self, cause: impl Into<String>) -> Error {
        Error::Login {
            addr: self.connection.addr.clone(),
            cause: cause.into(),
        }
    }
}
