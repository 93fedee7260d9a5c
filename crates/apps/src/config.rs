//! The settings of `apps.toml`, their defaults, and the limits that follow from the server's memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_client::Compression;
use floe_env::{cgroup_memory_limit_bytes, open_files_limit};
use floe_model::TopicName;
use floe_model::schema::Subject;
use floe_model::units::{parse_bytes, parse_duration};
use floe_token::{ClaimRules, JwksUrl, KeySource, VerifierSettings};
use floe_web::Uri;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::StartError;

/// Stands for all origins, or for all topics that are not listed.
pub const ANY: &str = "*";
/// The longest key or prefix. It keeps a full group of watched keys within the size limit of a request.
pub(crate) const KEY_BYTES_MAX: usize = 1024;

const MIB: usize = 1 << 20;
const MEMORY_BYTES_DEFAULT: usize = 2048 * MIB;
const MEMORY_BYTES_MIN: usize = 128 * MIB;
/// The descriptors that stay free for the connections to the cluster, the private port and files.
const FILES_KEPT: u64 = 1000;
/// It differs from any usual audience of single sign-on, because nodes of earlier releases accept tokens with grants.
const DEFAULT_NAME: &str = "floe-apps";

/// The settings of a server.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The address for clients.
    pub listen: String,
    /// The address for probes and metrics.
    pub private_listen: String,
    /// Whether clients arrive through a proxy that provides TLS.
    pub behind_proxy: bool,
    /// The other origins whose pages may use the server.
    pub origins: Vec<String>,
    /// The server's certificate.
    pub tls: Option<TlsConfig>,
    /// Which tokens are valid.
    pub oauth: OauthConfig,
    /// The exposed topics.
    pub topics: BTreeMap<String, TopicConfig>,
    /// The limits.
    pub limits: Limits,
}

/// The section `[tls]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The certificate chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// The section `[oauth]`, whose settings mean what they do on a node.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OauthConfig {
    pub(crate) issuer: String,
    pub(crate) audience: String,
    jwks_file: Option<PathBuf>,
    jwks_url: Option<String>,
    jwks_ca: Option<PathBuf>,
    jwks_token_file: Option<PathBuf>,
    #[serde(deserialize_with = "duration")]
    jwks_refresh: Duration,
    #[serde(deserialize_with = "duration")]
    jwks_max_age: Duration,
}

/// A section `[topics.NAME]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TopicConfig {
    /// Whether a key is read only from its murmur2 partition.
    pub assume_default_partitioner: bool,
    /// The codec of the batches that the server writes.
    pub compression: Compression,
    /// The subject whose latest version encodes values.
    pub subject: Option<Subject>,
    /// The Protobuf message, unless it is the schema's first.
    pub message: Option<String>,
}

/// The section `[limits]`. Absent limits follow from the memory.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The memory of the process.
    #[serde(rename = "memory", deserialize_with = "size")]
    pub memory_bytes: usize,
    /// The longest remaining lifetime of a token.
    #[serde(deserialize_with = "duration")]
    pub token_lifetime: Duration,
    /// The streams of one user.
    pub user_streams: u32,
    #[serde(rename = "user_requests")]
    pub(crate) user_requests_per_s: usize,
    #[serde(rename = "user_bytes", deserialize_with = "size")]
    pub(crate) user_bytes_per_s: usize,
    #[serde(rename = "request_size", deserialize_with = "size")]
    pub(crate) request_bytes: usize,
    pub(crate) request_records: usize,
    #[serde(rename = "partition_unacknowledged", deserialize_with = "size")]
    pub(crate) partition_unacknowledged_bytes: usize,
    #[serde(rename = "unacknowledged", deserialize_with = "size")]
    unacknowledged_bytes: Option<usize>,
    connections: Option<usize>,
    watched_keys: Option<usize>,
    watched_prefixes: Option<usize>,
    remembered_tokens: Option<usize>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:9792".to_owned(),
            private_listen: "127.0.0.1:9793".to_owned(),
            behind_proxy: false,
            origins: Vec::new(),
            tls: None,
            oauth: OauthConfig::default(),
            topics: BTreeMap::new(),
            limits: Limits::default(),
        }
    }
}

impl Config {
    /// Exposes all topics to all origins.
    #[must_use]
    pub fn for_development() -> Self {
        Self {
            origins: vec![ANY.to_owned()],
            topics: [(ANY.to_owned(), TopicConfig::default())].into(),
            ..Self::default()
        }
    }

    /// Makes relative paths start at `dir`.
    pub fn resolve_paths(&mut self, dir: &Path) {
        let oauth = &mut self.oauth;
        let of_oauth = [
            &mut oauth.jwks_file,
            &mut oauth.jwks_ca,
            &mut oauth.jwks_token_file,
        ];
        let of_tls = self
            .tls
            .iter_mut()
            .flat_map(|tls| [&mut tls.cert, &mut tls.key]);

        for path in of_oauth.into_iter().flatten().chain(of_tls) {
            *path = dir.join(&*path);
        }
    }

    /// Checks the origins, the topics and the limits.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), StartError> {
        if let Some(origin) = self.origins.iter().find(|origin| !is_origin(origin)) {
            return Err(invalid(format!(
                "'{origin}' is not an origin such as https://shop.example.com, without a path, a wildcard or a default port"
            )));
        }

        if self.topics.is_empty() {
            return Err(invalid("no topic is exposed; add a section [topics.NAME]"));
        }
        for (name, topic) in &self.topics {
            if name != ANY
                && let Err(fault) = TopicName::new(name.as_str())
            {
                return Err(invalid(format!(
                    "'{name}' is not a valid topic name: {fault}"
                )));
            }
            if topic.message.is_some() && topic.subject.is_none() {
                return Err(invalid(format!("topics.{name}.message needs a subject")));
            }
        }

        self.limits.validate()
    }

    /// The settings of a topic, if it is exposed.
    pub(crate) fn topic(&self, name: &TopicName) -> Option<&TopicConfig> {
        self.topics
            .get(name.as_str())
            .or_else(|| self.topics.get(ANY))
    }
}

/// Whether a browser can send this text as its origin. Hybrid apps have schemes such as `capacitor`.
fn is_origin(text: &str) -> bool {
    let Some((scheme, authority)) = text.split_once("://") else {
        return text == ANY;
    };
    let Ok(uri) = text.parse::<Uri>() else {
        return false;
    };

    let has_default_port = matches!(
        (scheme, uri.port_u16()),
        ("http", Some(80)) | ("https", Some(443))
    );
    !has_default_port && !authority.contains(['/', '*', '?', '#', '@'])
}

impl Default for OauthConfig {
    fn default() -> Self {
        Self {
            issuer: DEFAULT_NAME.to_owned(),
            audience: DEFAULT_NAME.to_owned(),
            jwks_file: None,
            jwks_url: None,
            jwks_ca: None,
            jwks_token_file: None,
            jwks_refresh: Duration::from_secs(5 * 60),
            jwks_max_age: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

impl OauthConfig {
    /// Where the public keys are.
    ///
    /// # Errors
    /// The settings do not name exactly one valid source.
    pub fn key_source(&self) -> Result<KeySource, StartError> {
        match (&self.jwks_file, &self.jwks_url) {
            (Some(file), None) => Ok(KeySource::File(file.clone())),
            (None, Some(url)) => Ok(KeySource::Url {
                url: url
                    .parse::<JwksUrl>()
                    .map_err(|error| invalid(format!("oauth.jwks_url is invalid: {error}")))?,
                ca: self.jwks_ca.clone(),
                token_file: self.jwks_token_file.clone(),
            }),
            (None, None) | (Some(_), Some(_)) => Err(invalid(
                "set exactly one of oauth.jwks_file and oauth.jwks_url",
            )),
        }
    }

    /// The settings for verifying tokens with the keys of `source`.
    #[must_use]
    pub fn verifier_settings(&self, source: KeySource) -> VerifierSettings {
        let rules = ClaimRules {
            issuer: self.issuer.clone(),
            audiences: vec![self.audience.clone()],
            audience_claim: "aud".to_owned(),
            principal_claim: "sub".to_owned(),
            groups_claim: None,
            // The grants show that a token is meant for this server.
            allows_id_tokens: true,
        };

        VerifierSettings {
            rules,
            source,
            refresh_interval: self.jwks_refresh,
            age_max: self.jwks_max_age,
            allows_plaintext: true,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        let container_bytes =
            cgroup_memory_limit_bytes().and_then(|bytes| usize::try_from(bytes).ok());

        Self {
            memory_bytes: container_bytes.unwrap_or(MEMORY_BYTES_DEFAULT),
            token_lifetime: Duration::from_secs(3600),
            user_streams: 8,
            user_requests_per_s: 20,
            user_bytes_per_s: 64 << 10,
            request_bytes: 64 << 10,
            request_records: 100,
            partition_unacknowledged_bytes: 2 * MIB,
            unacknowledged_bytes: None,
            connections: None,
            watched_keys: None,
            watched_prefixes: None,
            remembered_tokens: None,
        }
    }
}

impl Limits {
    /// The number of connections that the memory and the limit on open files allow.
    #[must_use]
    pub fn connections(&self) -> usize {
        let files = open_files_limit();
        let free_files = usize::try_from(files - FILES_KEPT.min(files / 4)).unwrap_or(usize::MAX);

        self.connections
            .unwrap_or(32 * self.memory_mib())
            .min(free_files)
    }

    /// A stream never makes room for another connection, so some connections are kept for requests.
    pub(crate) fn streams(&self) -> usize {
        self.connections() - self.connections().div_ceil(10)
    }

    pub(crate) fn unacknowledged_bytes(&self) -> usize {
        self.unacknowledged_bytes
            .unwrap_or((self.memory_bytes / 32).min(32 * MIB))
    }

    pub(crate) fn watched_keys(&self) -> usize {
        self.watched_keys
            .unwrap_or((64 * self.memory_mib()).min(100_000))
    }

    pub(crate) fn watched_prefixes(&self) -> usize {
        self.watched_prefixes
            .unwrap_or((self.memory_mib() / 16).min(64))
    }

    pub(crate) fn remembered_tokens(&self) -> usize {
        self.remembered_tokens
            .unwrap_or((64 * self.memory_mib()).min(100_000))
    }

    pub(crate) fn transfer_bytes(&self) -> usize {
        self.memory_bytes / 8
    }

    pub(crate) fn backlog_bytes(&self) -> usize {
        self.memory_bytes / 32
    }

    pub(crate) fn concurrent_gets(&self) -> usize {
        self.memory_mib() / 16
    }

    fn memory_mib(&self) -> usize {
        self.memory_bytes / MIB
    }

    fn validate(&self) -> Result<(), StartError> {
        if self.memory_bytes < MEMORY_BYTES_MIN {
            return Err(invalid(
                "limits.memory, or else the container's limit, must be at least 128 MiB",
            ));
        }

        let counts = [
            ("connections", self.connections()),
            ("request_size", self.request_bytes),
            ("request_records", self.request_records),
            ("user_requests", self.user_requests_per_s),
            ("user_bytes", self.user_bytes_per_s),
        ];
        if let Some((name, _)) = counts.iter().find(|(_, count)| *count == 0) {
            return Err(invalid(format!("limits.{name} must not be 0")));
        }

        let budget_bytes = self
            .unacknowledged_bytes()
            .min(self.partition_unacknowledged_bytes);
        if self.request_bytes > budget_bytes / 2 {
            return Err(invalid(
                "limits.unacknowledged and limits.partition_unacknowledged must be at least twice limits.request_size",
            ));
        }
        Ok(())
    }
}

fn invalid(reason: impl Into<String>) -> StartError {
    StartError::Setting(reason.into())
}

/// Reads a number of bytes, or a text such as `64 KiB`.
fn size<'de, D: Deserializer<'de>, T: From<usize>>(deserializer: D) -> Result<T, D::Error> {
    let bytes = parse_bytes(&text(deserializer)?).map_err(D::Error::custom)?;
    usize::try_from(bytes)
        .map(T::from)
        .map_err(D::Error::custom)
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    parse_duration(&text(deserializer)?).map_err(D::Error::custom)
}

fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(match Value::deserialize(deserializer)? {
        Value::String(text) => text,
        other => other.to_string(),
    })
}
