//! The settings of an S3 bucket, and their validation. The errors name the node's settings.

use std::fmt;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use hyper::Uri;
use object_store::path::Path;

use crate::Credentials;

/// Where a bucket is, and how to authenticate to it.
#[derive(Clone, Debug)]
pub struct S3Settings {
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The store's URL. `None` means Amazon S3.
    pub endpoint: Option<String>,
    /// Whether the bucket's name precedes the endpoint's host name, instead of being part of the path.
    pub is_virtual_hosted: bool,
    /// The KMS key with which the store encrypts new objects. `None` means the bucket's default encryption.
    pub kms_key: Option<String>,
    /// The region for which requests are signed.
    pub region: String,
    /// A PEM file with the CA of the endpoint. `None` means the system's CAs.
    pub ca: Option<PathBuf>,
    /// The source of the access keys.
    pub credentials: Credentials,
}

/// Why the settings cannot be used. No message repeats a value that may contain a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The bucket's URL is invalid.
    #[error(
        "remote.url must have the form s3://BUCKET or s3://BUCKET/PREFIX, with letters, digits, '.', '-' and '_'"
    )]
    Url,
    /// The endpoint is invalid.
    #[error(
        "remote.endpoint must have the form https://HOST[:PORT] or http://HOST[:PORT], without a path or a user name"
    )]
    Endpoint,
    /// The bucket cannot be a subdomain of the endpoint.
    #[error("remote.virtual_hosted needs a host name in remote.endpoint, not an IP address")]
    VirtualHost,
    /// The KMS key is invalid.
    #[error("remote.kms_key must be the id, the alias or the ARN of a key")]
    KmsKey,
    /// The region is invalid.
    #[error("remote.region must consist of letters, digits and '-'")]
    Region,
    /// The key file cannot be used.
    #[error("cannot use remote.key_file {path}: {reason}")]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// No CA is available.
    #[error(
        "cannot verify the certificate of remote.endpoint: {0}; set remote.ca to a PEM file with its CA"
    )]
    Ca(String),
    /// The library or the operating system has refused something else.
    #[error("{0}")]
    Other(String),
}

/// The scheme, host and port of a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) is_https: bool,
    /// `host:port`.
    pub(crate) addr: String,
}

impl Origin {
    pub(crate) fn of(uri: &Uri) -> Option<Self> {
        let (is_https, default_port) = match uri.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let authority = uri.authority()?;
        let (host, port) = (authority.host(), authority.port_u16());
        let is_plain =
            !authority.as_str().contains('@') && (port.is_some() || authority.as_str() == host);
        (is_plain && !host.is_empty()).then(|| Self {
            is_https,
            addr: format!("{}:{}", host.to_lowercase(), port.unwrap_or(default_port)),
        })
    }
}

/// Omits the default port, because it is not part of the signed `Host` header.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (scheme, default_port) = if self.is_https {
            ("https", ":443")
        } else {
            ("http", ":80")
        };
        write!(
            f,
            "{scheme}://{}",
            self.addr.strip_suffix(default_port).unwrap_or(&self.addr)
        )
    }
}

fn is_name(text: &str, punctuation: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it))
}

impl S3Settings {
    pub(crate) fn bucket_and_prefix(&self) -> Result<(&str, Path), SettingsError> {
        let location = self.url.strip_prefix("s3://").ok_or(SettingsError::Url)?;
        let location = location.trim_end_matches('/');
        if !location
            .split('/')
            .all(|part| is_name(part, ".-_") && part != "." && part != "..")
        {
            return Err(SettingsError::Url);
        }
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        Ok((bucket, Path::from(prefix)))
    }

    pub(crate) fn kms_key(&self) -> Result<Option<&str>, SettingsError> {
        match self.kms_key.as_deref() {
            Some(key) if !is_name(key, ":/.-_") => Err(SettingsError::KmsKey),
            key => Ok(key),
        }
    }

    /// The server that receives the requests for the bucket.
    pub(crate) fn endpoint(&self) -> Result<Origin, SettingsError> {
        let store = self.store_origin()?;
        if !self.is_virtual_hosted {
            return Ok(store);
        }

        let host = store.addr.split(':').next().unwrap_or_default();
        if host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok() {
            return Err(SettingsError::VirtualHost);
        }

        let (bucket, _) = self.bucket_and_prefix()?;
        Ok(Origin {
            addr: format!("{}.{}", bucket.to_lowercase(), store.addr),
            ..store
        })
    }

    fn store_origin(&self) -> Result<Origin, SettingsError> {
        if !is_name(&self.region, "-") {
            return Err(SettingsError::Region);
        }
        let amazon = || format!("https://s3.{}.amazonaws.com", self.region);
        let uri = self
            .endpoint
            .clone()
            .unwrap_or_else(amazon)
            .parse::<Uri>()
            .ok();
        let uri = uri.filter(|uri| uri.path() == "/" && uri.query().is_none());
        uri.as_ref()
            .and_then(Origin::of)
            .ok_or(SettingsError::Endpoint)
    }
}
