//! An identity provider for tests: signing keys, and a loopback server for their key set.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use floe_access::{Secret, TokenError, TokenVerifier as _};
use floe_env::{AcceptedConnection, Env, Port, Stream};
use floe_token::{ClaimRules, KeySource, Verifier, VerifierSettings};
use jsonwebtoken::{Algorithm, EncodingKey};
use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::task::AbortOnDropHandle;

pub(crate) const ISSUER: &str = "https://id.example";
pub(crate) const NEVER: Duration = Duration::from_secs(3600);

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// The encoded header and claims of a token for `user`.
pub(crate) fn unsigned(header: &Value, user: &str) -> String {
    let claims = json!({"iss": ISSUER, "aud": "floe", "sub": user, "exp": 4_000_000_000_u64});
    [encode(header.to_string()), encode(claims.to_string())].join(".")
}

/// A P-256 key.
pub(crate) struct SigningKey {
    id: &'static str,
    pair: KeyPair,
}

impl SigningKey {
    pub(crate) fn new(id: &'static str) -> Self {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        Self { id, pair }
    }

    pub(crate) fn jwk(&self) -> Value {
        let (x, y) = self.pair.public_key_raw()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": encode(x), "y": encode(y)})
    }

    pub(crate) fn token(&self) -> String {
        self.token_with(&json!({"alg": "ES256", "kid": self.id}))
    }

    pub(crate) fn token_with(&self, header: &Value) -> String {
        let signed = unsigned(header, "ann");
        let key = EncodingKey::from_ec_der(&self.pair.serialize_der());
        let signature = jsonwebtoken::crypto::sign(signed.as_bytes(), &key, Algorithm::ES256);
        format!("{signed}.{}", signature.unwrap())
    }
}

pub(crate) fn key_set(keys: &[&SigningKey]) -> String {
    let keys: Vec<_> = keys.iter().map(|key| key.jwk()).collect();
    json!({ "keys": keys }).to_string()
}

/// An HTTP server that gives every request the same response.
pub(crate) struct KeyServer {
    pub(crate) addr: String,
    /// The response, and the requests so far.
    state: Arc<Mutex<(String, Vec<String>)>>,
    _task: AbortOnDropHandle<()>,
}

impl KeyServer {
    /// The server uses TLS if `env` has it for the HTTP port.
    pub(crate) async fn start(env: &Env, keys: &[&SigningKey]) -> Self {
        let mut listener = env.net.listen("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().to_string();
        let state = Arc::new(Mutex::new((String::new(), Vec::new())));
        let (shared, tls) = (Arc::clone(&state), env.net.tls(Port::Http));
        let task = env.spawn.task(async move {
            while let Ok(connection) = listener.accept().await {
                let stream = match &tls {
                    None => connection.stream,
                    Some(tls) => match tls.accept(connection.stream).await {
                        Ok(AcceptedConnection::Ready(secured)) => secured.stream,
                        _ => continue,
                    },
                };
                // The client may disconnect before it has read a response that is too large.
                drop(answer(stream, &shared).await);
            }
        });
        let server = Self {
            addr,
            state,
            _task: AbortOnDropHandle::new(task),
        };
        server.publish(keys);
        server
    }

    pub(crate) fn publish(&self, keys: &[&SigningKey]) {
        self.respond("200 OK", &key_set(keys));
    }

    /// Sets the response. `status` may be followed by header lines.
    pub(crate) fn respond(&self, status: &str, body: &str) {
        let length = body.len();
        self.state.lock().0 =
            format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\n\r\n{body}");
    }

    pub(crate) fn requests(&self) -> usize {
        self.state.lock().1.len()
    }

    pub(crate) fn last_request(&self) -> String {
        self.state.lock().1.last().unwrap().clone()
    }

    pub(crate) fn source(&self) -> KeySource {
        let url = format!("http://{}/keys", self.addr).parse().unwrap();
        KeySource::Url {
            url,
            ca: None,
            token_file: None,
        }
    }
}

async fn answer(mut stream: Stream, state: &Mutex<(String, Vec<String>)>) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    let response = {
        let mut state = state.lock();
        state.1.push(String::from_utf8(head).unwrap());
        state.0.clone()
    };
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}

pub(crate) fn settings(source: KeySource, refresh_interval: Duration) -> VerifierSettings {
    VerifierSettings {
        rules: ClaimRules {
            issuer: ISSUER.to_owned(),
            audiences: vec!["floe".to_owned()],
            audience_claim: "aud".to_owned(),
            allows_id_tokens: false,
            principal_claim: "sub".to_owned(),
            groups_claim: None,
        },
        source,
        refresh_interval,
        age_max: NEVER,
        allows_plaintext: false,
    }
}

/// A verifier with its background task.
pub(crate) struct Running {
    pub(crate) verifier: Arc<Verifier>,
    _task: AbortOnDropHandle<()>,
}

impl Running {
    pub(crate) fn start(source: KeySource, refresh_interval: Duration) -> Self {
        Self::start_with(settings(source, refresh_interval))
    }

    pub(crate) fn start_with(settings: VerifierSettings) -> Self {
        let env = Env::real().unwrap();
        let verifier = Arc::new(Verifier::new(settings, &env).unwrap());
        let task = env.spawn.task(Arc::clone(&verifier).follow());
        Self {
            verifier,
            _task: AbortOnDropHandle::new(task),
        }
    }

    pub(crate) fn has_reload_failed(&self) -> bool {
        self.verifier.has_reload_failed()
    }

    /// Verifies a token once, and returns its user.
    pub(crate) async fn try_user(&self, token: &str) -> Result<String, TokenError> {
        let token = Secret::new(token);
        let verified = self.verifier.verify(&token).await;
        verified.map(|verified| verified.user.to_string())
    }

    /// Like `try_user`, but retries as a client does if a reload took too long on a busy machine.
    pub(crate) async fn user(&self, token: &str) -> Result<String, TokenError> {
        for _ in 0..10 {
            match self.try_user(token).await {
                Err(error) if error.is_retriable() => {}
                outcome => return outcome,
            }
        }
        Err(TokenError::KeysUnavailable)
    }
}
