//! The sources of access keys. The library would otherwise fall back on the instance metadata service.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use floe_env::{Env, OpenMode, Vfs};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use parking_lot::Mutex;

use crate::{SettingsError, amazon};

/// How often the key file is read again, so that keys can be rotated without a restart.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const KEY_FILE_BYTES_MAX: usize = 64 << 10;

/// Where the access keys come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// A file with the lines `aws_access_key_id = ...` and `aws_secret_access_key = ...`.
    File(PathBuf),
    /// A token that AWS STS exchanges for the keys of a role, as with IAM roles for Kubernetes service accounts.
    WebIdentity {
        /// The file with the token.
        token_file: String,
        /// The role.
        role_arn: String,
    },
    /// The credentials service of an ECS task, at this path.
    Task(String),
    /// The agent of EKS Pod Identity.
    Pod {
        /// The agent's URL.
        url: String,
        /// The file with the token for the agent.
        token_file: String,
    },
    /// The metadata service of an EC2 instance.
    Instance,
}

impl Credentials {
    pub(crate) fn configure(
        &self,
        builder: AmazonS3Builder,
        region: &str,
        env: &Env,
    ) -> Result<AmazonS3Builder, SettingsError> {
        Ok(match self {
            Self::File(path) => builder.with_credentials(Arc::new(KeyFile {
                loaded: Mutex::new((env.clock.now(), read(&*env.vfs, path)?)),
                path: path.clone(),
                env: env.clone(),
            })),
            Self::WebIdentity {
                token_file,
                role_arn,
            } => builder
                .with_config(Key::WebIdentityTokenFile, token_file)
                .with_config(Key::RoleArn, role_arn)
                .with_config(Key::StsEndpoint, amazon::service_url("sts", region)),
            Self::Task(path) => builder.with_config(Key::ContainerCredentialsRelativeUri, path),
            Self::Pod { url, token_file } => builder
                .with_config(Key::ContainerCredentialsFullUri, url)
                .with_config(Key::ContainerAuthorizationTokenFile, token_file),
            Self::Instance => builder,
        })
    }
}

struct KeyFile {
    path: PathBuf,
    env: Env,
    /// When the file was last read, and the last valid keys in it.
    loaded: Mutex<(Duration, Arc<AwsCredential>)>,
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyFile({})", self.path.display())
    }
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (now, read_at) = (self.env.clock.now(), self.loaded.lock().0);
        if now >= read_at + RELOAD_INTERVAL {
            self.loaded.lock().0 = now;
            let (vfs, path) = (Arc::clone(&self.env.vfs), self.path.clone());
            // A file that is being replaced may be incomplete. The previous keys then stay in use.
            if let Ok(Ok(keys)) = self.env.spawn.blocking(move || read(&*vfs, &path)).await {
                self.loaded.lock().1 = keys;
            }
        }
        Ok(Arc::clone(&self.loaded.lock().1))
    }
}

fn read(vfs: &dyn Vfs, path: &Path) -> Result<Arc<AwsCredential>, SettingsError> {
    let file = vfs.open(path, OpenMode::READ);
    let bytes = file.and_then(|file| file.read_vec(KEY_FILE_BYTES_MAX, 0));
    let keys = bytes.map_err(|error| error.to_string());
    let keys = keys.and_then(|bytes| parse(&String::from_utf8_lossy(&bytes)));
    keys.map(Arc::new).map_err(|reason| SettingsError::KeyFile {
        path: path.to_owned(),
        reason,
    })
}

/// Accepts AWS's credentials file with one profile, and files of environment variables.
fn parse(text: &str) -> Result<AwsCredential, String> {
    let value_of = |name: &str| {
        let pairs = text
            .trim_start_matches('\u{feff}')
            .lines()
            .filter_map(|line| line.split_once('='));
        let is_named = |key: &str| {
            key.trim()
                .trim_start_matches("export ")
                .eq_ignore_ascii_case(name)
        };
        let mut values = pairs
            .filter(|(key, _)| is_named(key))
            .map(|(_, value)| value.trim().trim_matches(['"', '\'']));
        match (values.next(), values.next()) {
            (_, Some(_)) => Err(format!(
                "it has several lines with {name}; keep only one profile"
            )),
            (Some(value), None) if !value.bytes().all(|byte| byte.is_ascii_graphic()) => Err(
                format!("its {name} contains a space or a character that is not ASCII"),
            ),
            (value, None) => Ok(value.filter(|value| !value.is_empty()).map(str::to_owned)),
        }
    };
    let required = |name: &str| {
        value_of(name)?.ok_or_else(|| format!("it has no line of the form {name} = VALUE"))
    };
    Ok(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: value_of("aws_session_token")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_web_identity_uses_the_token_service_of_its_region() {
        let env = Env::real().unwrap();
        let credentials = Credentials::WebIdentity {
            token_file: "token".to_owned(),
            role_arn: "role".to_owned(),
        };

        for (region, url) in [
            ("eu-west-1", "https://sts.eu-west-1.amazonaws.com"),
            ("cn-north-1", "https://sts.cn-north-1.amazonaws.com.cn"),
            ("eusc-de-east-1", "https://sts.eusc-de-east-1.amazonaws.eu"),
        ] {
            let builder = credentials.configure(AmazonS3Builder::new(), region, &env);
            let configured = builder.unwrap().get_config_value(&Key::StsEndpoint);
            assert_eq!(configured.as_deref(), Some(url));
        }
    }

    #[test]
    fn a_key_file_is_a_profile_or_environment_variables_and_its_errors_show_no_secret() {
        for text in [
            "[default]\naws_access_key_id = id\naws_secret_access_key = se/cret=\n",
            "\u{feff}export AWS_ACCESS_KEY_ID=\"id\"\r\n# a comment\r\nAWS_SECRET_ACCESS_KEY='se/cret='",
        ] {
            let keys = parse(text).unwrap();
            assert_eq!(
                (&*keys.key_id, &*keys.secret_key, keys.token),
                ("id", "se/cret=", None)
            );
        }
        for (text, cause) in [
            (
                "aws_secret_access_key=hidden",
                "no line of the form aws_access_key_id",
            ),
            (
                "aws_access_key_id=hidden\naws_access_key_id=hidden",
                "only one profile",
            ),
            ("aws_access_key_id=hidden\u{a0}x", "not ASCII"),
        ] {
            let reason = parse(text).unwrap_err();
            assert!(
                reason.contains(cause) && !reason.contains("hidden"),
                "{reason}"
            );
        }
    }
}
