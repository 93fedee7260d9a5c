//! The settings of an S3 bucket, and their validation. The errors name the node's settings.

use std::fmt;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use hyper::Uri;
use object_store::path::Path;

use crate::{Credentials, amazon};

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

/// The server that receives the requests for a bucket.
pub(crate) struct Endpoint {
    pub(crate) origin: Origin,
    /// Whether the origin contains the bucket's name, so that paths do not.
    pub(crate) is_virtual_hosted: bool,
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

    pub(crate) fn endpoint(&self) -> Result<Endpoint, SettingsError> {
        let store = self.store_origin()?;
        let (bucket, _) = self.bucket_and_prefix()?;
        let host = store.addr.split(':').next().unwrap_or_default();

        // The wildcard in Amazon's certificate matches no name with a dot, so such a bucket goes into the path, as in
        // Amazon's SDKs. A private CA, such as that of a proxy, can certify any name.
        let has_amazon_certificate =
            store.is_https && self.ca.is_none() && amazon::is_host(host, &self.region);
        if !self.is_virtual_hosted || (has_amazon_certificate && bucket.contains('.')) {
            return Ok(Endpoint {
                origin: store,
                is_virtual_hosted: false,
            });
        }

        if host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok() {
            return Err(SettingsError::VirtualHost);
        }

        let origin = Origin {
            addr: format!("{}.{}", bucket.to_lowercase(), store.addr),
            ..store
        };
        Ok(Endpoint {
            origin,
            is_virtual_hosted: true,
        })
    }

    fn store_origin(&self) -> Result<Origin, SettingsError> {
        if !is_name(&self.region, "-") {
            return Err(SettingsError::Region);
        }
        let uri = self
            .endpoint
            .clone()
            .unwrap_or_else(|| amazon::service_url("s3", &self.region))
            .parse::<Uri>()
            .ok();
        let uri = uri.filter(|uri| uri.path() == "/" && uri.query().is_none());
        uri.as_ref()
            .and_then(Origin::of)
            .ok_or(SettingsError::Endpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn virtual_hosted(bucket: &str, region: &str) -> S3Settings {
        S3Settings {
            url: format!("s3://{bucket}/floe.1"),
            endpoint: None,
            is_virtual_hosted: true,
            kms_key: None,
            region: region.to_owned(),
            ca: None,
            credentials: Credentials::File("keys".into()),
        }
    }

    /// The URL below which the library addresses the bucket's objects.
    fn bucket_url(settings: &S3Settings) -> String {
        let endpoint = settings.endpoint().unwrap();
        let (bucket, _) = settings.bucket_and_prefix().unwrap();

        if endpoint.is_virtual_hosted {
            endpoint.origin.to_string()
        } else {
            format!("{}/{bucket}", endpoint.origin)
        }
    }

    #[test]
    fn the_default_endpoint_is_in_the_domain_of_the_region() {
        for (region, domain) in [
            ("us-east-1", "amazonaws.com"),
            ("us-gov-west-1", "amazonaws.com"),
            ("cn-northwest-1", "amazonaws.com.cn"),
            ("eusc-de-east-1", "amazonaws.eu"),
            ("us-isob-east-1", "sc2s.sgov.gov"),
        ] {
            assert_eq!(
                bucket_url(&virtual_hosted("orders", region)),
                format!("https://orders.s3.{region}.{domain}")
            );
        }
    }

    #[test]
    fn a_bucket_with_a_dot_is_in_the_path_only_under_the_certificate_of_amazon() {
        let mut settings = virtual_hosted("a.b", "cn-north-1");
        assert_eq!(
            bucket_url(&settings),
            "https://s3.cn-north-1.amazonaws.com.cn/a.b"
        );

        settings.region = "us-east-1".to_owned();
        for (endpoint, url) in [
            ("https://S3.AmazonAWS.com", "https://s3.amazonaws.com/a.b"),
            ("http://s3.amazonaws.com", "http://a.b.s3.amazonaws.com"),
            ("https://store.test", "https://a.b.store.test"),
            ("https://notamazonaws.com", "https://a.b.notamazonaws.com"),
        ] {
            settings.endpoint = Some(endpoint.to_owned());
            assert_eq!(bucket_url(&settings), url);
        }

        settings.endpoint = None;
        settings.ca = Some("proxy.pem".into());
        assert_eq!(
            bucket_url(&settings),
            "https://a.b.s3.us-east-1.amazonaws.com"
        );
    }
}
