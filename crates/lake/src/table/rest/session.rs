//! Sends authenticated requests to a catalog, each on its own connection.
//!
//! Invariants:
//! - Requests go only to the configured URLs. Redirects, and URLs in the catalog's configuration, are not followed.
//! - Every request is bounded in time and size, and no error contains credentials.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Env, OpenMode};
use floe_web::client::{Call, Origin};
use floe_web::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use floe_web::{Method, StatusCode, Uri};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{CatalogCredentials, OAuthClient};
use crate::LakeError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const READ_ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const RESPONSE_BYTES_MAX: usize = 32 << 20;
const SECRET_BYTES_MAX: u64 = 64 << 10;
const MESSAGE_CHARS_MAX: usize = 300;
/// The lifetime of a token whose provider states none.
const TOKEN_LIFETIME_SECONDS: u64 = 600;
/// Iceberg's own status for a token that has expired.
const TOKEN_EXPIRED: u16 = 419;
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const FORM: HeaderValue = HeaderValue::from_static("application/x-www-form-urlencoded");

/// A URL, and the means to connect to it.
struct Endpoint {
    env: Env,
    origin: Origin,
    path: String,
}

impl Endpoint {
    fn new(url: &str, ca: Option<&Path>, env: &Env) -> Result<Self, String> {
        let uri = url.parse::<Uri>().ok();
        let uri = uri.filter(|it| it.query().is_none() && !url.contains('@'));
        let origin = uri.as_ref().and_then(Origin::of);
        let (Some(uri), Some(origin)) = (uri, origin) else {
            return Err("a URL must have the form http[s]://HOST[:PORT][/PATH]".to_owned());
        };

        let env = match ca {
            _ if !origin.is_https => env.clone(),
            Some(ca) => floe_tls::external_env(env, ca).map_err(|error| error.to_string())?,
            None => floe_tls::public_env(env).ok_or("this system has no trusted CAs; set ca")?,
        };
        Ok(Self {
            env,
            origin,
            path: uri.path().to_owned(),
        })
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), String> {
        let call = Call {
            method,
            origin: &self.origin,
            path,
            headers,
            body,
            body_bytes_max: |_| Some(RESPONSE_BYTES_MAX),
        };
        let exchange = async { call.send(self.origin.connect(&self.env).await?).await };

        match tokio::time::timeout(REQUEST_TIMEOUT, exchange).await {
            Ok(outcome) => outcome.map_err(|error| format!("{}: {error}", self.origin)),
            Err(_) => Err(format!("{} did not respond in time", self.origin)),
        }
    }
}

struct Token {
    header: HeaderValue,
    renew_at: Duration,
}

pub(super) struct Session {
    catalog: Endpoint,
    /// The identity provider, with OAuth.
    provider: Option<Endpoint>,
    credentials: CatalogCredentials,
    token: Mutex<Option<Token>>,
}

pub(super) struct Response<'a> {
    session: &'a Session,
    /// What was asked for.
    request: String,
    pub(super) status: StatusCode,
    body: Bytes,
}

impl Response<'_> {
    fn is_transient(&self) -> bool {
        self.status.is_server_error() || self.status == StatusCode::TOO_MANY_REQUESTS
    }

    /// Fails unless the request has succeeded.
    pub(super) fn check(&self) -> Result<(), LakeError> {
        if self.status.is_success() {
            return Ok(());
        }

        // A catalog nests its message, and an identity provider sends a code.
        let document: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let error = &document["error"];
        let message = error["message"].as_str().or(error.as_str());
        let printable = message
            .unwrap_or_default()
            .chars()
            .filter(|it| !it.is_control());
        let message = String::from_iter(printable.take(MESSAGE_CHARS_MAX));

        let why = format!("{}: {} {message}", self.request, self.status);
        Err(self.session.failure(why.trim_end(), self.is_transient()))
    }

    pub(super) fn document<T: DeserializeOwned>(&self) -> Result<T, LakeError> {
        self.check()?;

        serde_json::from_slice(&self.body).map_err(|error| {
            let why = format!("{}: the response is invalid: {error}", self.request);
            self.session.refusal(why)
        })
    }
}

impl Session {
    pub(super) fn new(
        url: &str,
        ca: Option<&Path>,
        credentials: CatalogCredentials,
        env: &Env,
    ) -> Result<Self, LakeError> {
        let invalid = |why| LakeError::Catalog {
            url: "of [catalog]".to_owned(),
            why,
            is_transient: false,
        };

        let provider = match &credentials {
            CatalogCredentials::OAuth(client) => Some(Endpoint::new(&client.token_url, ca, env)),
            _ => None,
        };
        Ok(Self {
            catalog: Endpoint::new(url, ca, env).map_err(invalid)?,
            provider: provider.transpose().map_err(invalid)?,
            credentials,
            token: Mutex::new(None),
        })
    }

    fn base_path(&self) -> &str {
        self.catalog.path.trim_end_matches('/')
    }

    fn failure(&self, why: impl Display, is_transient: bool) -> LakeError {
        LakeError::Catalog {
            url: format!("{}{}", self.catalog.origin, self.base_path()),
            why: why.to_string(),
            is_transient,
        }
    }

    pub(super) fn refusal(&self, why: impl Display) -> LakeError {
        self.failure(why, false)
    }

    /// Reads a document, and repeats the request while the catalog fails.
    pub(super) async fn get(&self, path: &str) -> Result<Response<'_>, LakeError> {
        for attempt in 1..READ_ATTEMPTS {
            match self.send(Method::GET, path, None).await {
                Ok(response) if !response.is_transient() => return Ok(response),
                Err(error) if !error.is_transient() => return Err(error),
                Ok(_) | Err(_) => tokio::time::sleep(RETRY_PAUSE * attempt).await,
            }
        }
        self.send(Method::GET, path, None).await
    }

    /// Sends a request. It is repeated only if the catalog has refused a token that can be replaced.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        document: Option<&Value>,
    ) -> Result<Response<'_>, LakeError> {
        let body = Bytes::from(document.map(Value::to_string).unwrap_or_default());
        let response = self.send_once(&method, path, &body).await?;

        let status = response.status;
        let is_unauthenticated = status == StatusCode::UNAUTHORIZED || status == TOKEN_EXPIRED;
        if is_unauthenticated && self.token.lock().take().is_some() {
            return self.send_once(&method, path, &body).await;
        }
        Ok(response)
    }

    async fn send_once(
        &self,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Response<'_>, LakeError> {
        let path = format!("{}{path}", self.base_path());
        let mut headers = self.authentication(method, &path, body).await?;
        headers.insert(ACCEPT, JSON);
        if !body.is_empty() {
            headers.insert(CONTENT_TYPE, JSON);
        }

        let exchange = self
            .catalog
            .exchange(method.clone(), &path, headers, body.clone());
        let (status, body) = exchange.await.map_err(|why| self.failure(why, true))?;
        Ok(Response {
            session: self,
            request: format!("{method} {path}"),
            status,
            body,
        })
    }

    async fn authentication(
        &self,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<HeaderMap, LakeError> {
        let header = match &self.credentials {
            CatalogCredentials::None => return Ok(HeaderMap::new()),
            CatalogCredentials::TokenFile(file) => self.bearer(&self.read_secret(file).await?)?,
            CatalogCredentials::OAuth(client) => self.oauth_header(client).await?,
            CatalogCredentials::Aws(signer) => {
                let url = format!("{}{path}", self.catalog.origin);
                let signed = signer.headers(method.clone(), &url, body.clone()).await;
                return signed.map_err(|error| self.failure(&error, error.is_transient()));
            }
        };
        Ok(HeaderMap::from_iter([(AUTHORIZATION, header)]))
    }

    fn bearer(&self, token: &str) -> Result<HeaderValue, LakeError> {
        let header = HeaderValue::from_str(&format!("Bearer {token}"));
        header.map_err(|_| self.refusal("the token has characters that HTTP does not allow"))
    }

    async fn oauth_header(&self, client: &OAuthClient) -> Result<HeaderValue, LakeError> {
        let now = self.catalog.env.clock.now();
        if let Some(token) = self.token.lock().as_ref().filter(|it| now < it.renew_at) {
            return Ok(token.header.clone());
        }

        let grant: Value = self.request_token(client).await?.document()?;
        let token = grant["access_token"].as_str();
        let token = token.ok_or_else(|| self.refusal("the identity provider has sent no token"))?;
        let header = self.bearer(token)?;

        let lifetime_seconds = grant["expires_in"]
            .as_u64()
            .unwrap_or(TOKEN_LIFETIME_SECONDS);
        *self.token.lock() = Some(Token {
            header: header.clone(),
            renew_at: now.saturating_add(Duration::from_secs(lifetime_seconds / 2)),
        });
        Ok(header)
    }

    async fn request_token(&self, client: &OAuthClient) -> Result<Response<'_>, LakeError> {
        let secret = self.read_secret(&client.secret_file).await?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", &client.id)
            .append_pair("client_secret", &secret)
            .extend_pairs(client.scope.iter().map(|scope| ("scope", scope)))
            .finish();

        let provider = self.provider.as_ref().unwrap_or(&self.catalog);
        let headers = HeaderMap::from_iter([(ACCEPT, JSON), (CONTENT_TYPE, FORM)]);
        let exchange = provider.exchange(Method::POST, &provider.path, headers, form.into());
        let (status, body) = exchange.await.map_err(|why| self.failure(why, true))?;

        Ok(Response {
            session: self,
            request: format!("requesting a token from {}", provider.origin),
            status,
            body,
        })
    }

    async fn read_secret(&self, file: &Path) -> Result<String, LakeError> {
        let vfs = Arc::clone(&self.catalog.env.vfs);
        let path = file.to_owned();
        let reading = self.catalog.env.spawn.blocking(move || {
            let file = vfs.open(&path, OpenMode::READ)?;
            file.read_vec(file.len_bytes()?.min(SECRET_BYTES_MAX) as usize, 0)
        });

        let unreadable =
            |why: &dyn Display| self.refusal(format!("cannot read {}: {why}", file.display()));
        let bytes = reading.await.map_err(|error| unreadable(&error))?;
        let bytes = bytes.map_err(|error| unreadable(&error))?;

        let text = String::from_utf8_lossy(&bytes);
        Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
    }
}
