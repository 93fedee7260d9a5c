//! Reads from another registry over its REST API, with one HTTP/1.1 connection for each request.
//!
//! Invariants:
//! - Only `GET` requests are sent, only to the configured server, and redirects are not followed.
//! - Every request is bounded in time and size, and no message contains the password.

mod mirrored;

use std::fmt;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use floe_client::schema::{
    Compatibility, RegisteredSchema, RegistryErrorKind as Kind, SchemaId, SchemaKey, SchemaVersion,
    Subject,
};
use floe_env::Env;
use floe_web::client::{Get, Origin};
use floe_web::{StatusCode, Uri};
use futures::future::BoxFuture;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::RegistryFault;
use crate::documents::{ImportableVersion, SentSchema, SkippedVersion};
use crate::server::MEDIA_TYPE;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a request is sent while the registry reports a failure of its own, such as an election.
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The page size in which lists are read. Confluent truncates lists that are requested as a whole.
const PAGE_ITEMS: usize = 500;
/// The most items of one list.
const ITEMS_MAX: usize = 1_000_000;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why an external registry cannot be used as it is configured.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRegistry {
    /// The URL is malformed.
    #[error("the URL must have the form http[s]://HOST[:PORT][/PATH]")]
    Url,
    /// The CA file is unusable.
    #[error(transparent)]
    Ca(#[from] floe_tls::FileFault),
    /// There is no CA file, and the system has no CAs either.
    #[error("this system has no trusted CAs; name a CA file")]
    NoSystemCas,
}

/// Another registry, such as Confluent's or Karapace.
pub struct ExternalRegistry {
    env: Env,
    origin: Origin,
    /// What precedes every path.
    base: String,
    authorization: Option<String>,
}

impl fmt::Display for ExternalRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin, self.base)
    }
}

impl fmt::Debug for ExternalRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn path_of(subject: &str) -> String {
    utf8_percent_encode(subject, ESCAPED).to_string()
}

impl ExternalRegistry {
    /// Describes a registry without connecting to it. `login` is `USER:PASSWORD`, which the URL may contain instead. For
    /// HTTPS, this reads the file `ca`, or else the system's CAs.
    ///
    /// # Errors
    /// The URL or the CA file is invalid.
    pub fn new(
        url: &str,
        login: Option<&str>,
        ca: Option<&Path>,
        env: &Env,
    ) -> Result<Self, InvalidRegistry> {
        let uri: Uri = url.parse().map_err(|_| InvalidRegistry::Url)?;
        let origin = Origin::of(&uri).filter(|_| uri.query().is_none());
        let origin = origin.ok_or(InvalidRegistry::Url)?;
        let user_info = uri.authority().and_then(|it| it.as_str().rsplit_once('@'));
        let in_url = user_info
            .filter(|(login, _)| !login.is_empty())
            .map(|(login, _)| percent_decode_str(login).collect());
        let login: Option<Vec<u8>> = in_url.or(login.map(Vec::from));
        Ok(Self {
            env: match ca {
                _ if !origin.is_https => env.clone(),
                Some(ca) => floe_tls::external_env(env, ca)?,
                None => floe_tls::public_env(env).ok_or(InvalidRegistry::NoSystemCas)?,
            },
            origin,
            base: uri.path().trim_end_matches('/').to_owned(),
            authorization: login.map(|login| format!("Basic {}", BASE64_STANDARD.encode(login))),
        })
    }

    async fn exchange(&self, path: &str) -> Result<(StatusCode, Bytes), BoxError> {
        let authorization = self.authorization.as_deref().map(str::parse);
        let request = Get {
            origin: &self.origin,
            path: &format!("{}{path}", self.base),
            accept: MEDIA_TYPE,
            authorization: authorization.transpose()?,
            body_bytes_max: |_| Some(RESPONSE_BYTES_MAX),
        };
        Ok(request.send(self.origin.connect(&self.env).await?).await?)
    }

    fn unusable(&self, why: impl fmt::Display) -> RegistryFault {
        RegistryFault::External(format!("cannot use the schema registry {self}: {why}"))
    }

    /// Requests a document. The status 404 becomes a refusal of the kind `missing`.
    async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        missing: Kind,
    ) -> Result<T, RegistryFault> {
        let body = self.body(path, missing).await?;
        serde_json::from_slice(&body).map_err(|error| {
            self.unusable(format_args!("its response to {path} is invalid: {error}"))
        })
    }

    fn body<'a>(
        &'a self,
        path: &'a str,
        missing: Kind,
    ) -> BoxFuture<'a, Result<Bytes, RegistryFault>> {
        Box::pin(async move {
            let attempts = async {
                for _ in 1..ATTEMPTS {
                    match self.exchange(path).await? {
                        (status, _) if status.is_server_error() => {
                            tokio::time::sleep(RETRY_PAUSE).await
                        }
                        response => return Ok(response),
                    }
                }
                self.exchange(path).await
            };
            let exchanged = tokio::time::timeout(REQUEST_TIMEOUT, attempts).await;
            let exchanged = exchanged.map_err(|_| self.unusable("it did not respond in time"))?;
            let (status, body) = exchanged.map_err(|error| self.unusable(error))?;
            if status == StatusCode::OK {
                return Ok(body);
            }
            let error: Value = serde_json::from_slice(&body).unwrap_or_default();
            let message = error["message"].as_str().map(|text| {
                String::from_iter(text.chars().take(300).filter(|it| !it.is_control()))
            });
            Err(match message {
                Some(message) if status == StatusCode::NOT_FOUND => missing.because(message).into(),
                Some(message) => self.unusable(format_args!("{path}: {status}: {message}")),
                None => self.unusable(format_args!("{path}: {status}")),
            })
        })
    }

    /// Reads a whole list. Registries that ignore `offset` and `limit` return all of it at once.
    async fn list<T: DeserializeOwned + PartialEq>(
        &self,
        path: &str,
        deleted: bool,
    ) -> Result<Vec<T>, RegistryFault> {
        let mut all = Vec::new();
        while all.len() < ITEMS_MAX {
            let path = format!(
                "{path}?deleted={deleted}&offset={}&limit={PAGE_ITEMS}",
                all.len()
            );
            let page: Vec<T> = self.get(&path, Kind::UnknownSubject).await?;
            let is_last = page.len() != PAGE_ITEMS;
            if page.first() == all.first() {
                return Ok(all);
            }
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
        Err(self.unusable(format_args!("{path} has more than {ITEMS_MAX} items")))
    }

    pub(crate) async fn schema(&self, key: SchemaKey) -> Result<RegisteredSchema, RegistryFault> {
        let (path, id) = match key {
            SchemaKey::Id(id) => (format!("/schemas/ids/{id}"), Some(id)),
            SchemaKey::Guid(guid) => (format!("/schemas/guids/{guid}"), None),
        };
        let sent: SentSchema = self.get(&path, Kind::UnknownSchema).await?;
        Ok(RegisteredSchema {
            id: id.or(sent.id()).unwrap_or(SchemaId(0)),
            guid: sent.guid()?,
            schema: sent.schema()?,
        })
    }

    async fn sent_version(
        &self,
        subject: &Subject,
        version: Option<u32>,
    ) -> Result<SentSchema, RegistryFault> {
        let version =
            version.map_or_else(|| "latest".to_owned(), |it| format!("{it}?deleted=true"));
        let path = format!("/subjects/{}/versions/{version}", path_of(subject.as_str()));
        self.get(&path, Kind::UnknownVersion).await
    }

    pub(crate) async fn version(
        &self,
        subject: &Subject,
        version: Option<u32>,
    ) -> Result<SchemaVersion, RegistryFault> {
        Ok(self.sent_version(subject, version).await?.to_version()?)
    }

    /// A version, which may be soft-deleted, or the reason why it cannot be imported.
    ///
    /// # Errors
    /// The version does not exist, or the registry cannot be used.
    pub async fn importable(
        &self,
        subject: &Subject,
        version: u32,
    ) -> Result<Result<ImportableVersion, SkippedVersion>, RegistryFault> {
        Ok(self
            .sent_version(subject, Some(version))
            .await?
            .into_importable())
    }

    /// The names of all subjects, including those that are soft-deleted.
    ///
    /// # Errors
    /// The registry cannot be used.
    pub async fn subjects(&self) -> Result<Vec<String>, RegistryFault> {
        self.list("/subjects", true).await
    }

    /// The version numbers of a subject. With `deleted`, those that are soft-deleted are included.
    ///
    /// # Errors
    /// The registry cannot be used.
    pub async fn versions(
        &self,
        subject: &Subject,
        deleted: bool,
    ) -> Result<Vec<u32>, RegistryFault> {
        match self
            .list(
                &format!("/subjects/{}/versions", path_of(subject.as_str())),
                deleted,
            )
            .await
        {
            Err(RegistryFault::Refused(_)) => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// The compatibility level that a subject has itself, or the global one for `None`.
    ///
    /// # Errors
    /// The registry cannot be used.
    pub async fn compatibility(
        &self,
        subject: Option<&Subject>,
    ) -> Result<Option<Compatibility>, RegistryFault> {
        let name = subject.map(|subject| format!("/{}", path_of(subject.as_str())));
        let path = format!("/config{}", name.unwrap_or_default());
        match self.get::<Value>(&path, Kind::NoCompatibility).await {
            Ok(config) => Ok(config["compatibilityLevel"]
                .as_str()
                .and_then(|level| level.parse().ok())),
            Err(RegistryFault::Refused(_)) => Ok(None),
            Err(fault) => Err(fault),
        }
    }
}
