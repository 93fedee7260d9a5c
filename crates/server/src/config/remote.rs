//! Converts the settings under `remote` into a bucket, and tries that bucket for `floe serve --check`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_broker::RemoteConfig;
use floe_env::{Bucket, BucketError, Env, FolderBucket};
use floe_journal::stored_identity;
use floe_process::failure::CommandError;
use floe_s3::{Credentials, S3Bucket, S3Settings};

use super::Settings;
use super::keys::{self, Key};

/// The settings that only an S3 bucket uses.
const OF_S3: [&Key; 4] = [
    &keys::REMOTE_ENDPOINT,
    &keys::REMOTE_KMS_KEY,
    &keys::REMOTE_CA,
    &keys::REMOTE_KEY_FILE,
];
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// A store that throttles a request is not misconfigured, but an operator is waiting for the result.
const CHECK_RETRIES: u32 = 2;
const CHECK_BACKOFF: Duration = Duration::from_millis(200);

fn refused(what: impl Into<String>) -> CommandError {
    CommandError::usage(what.into()).next("see the settings:  floe config show")
}

/// The settings without the bucket, which needs the environment.
pub(super) fn config(settings: &Settings) -> RemoteConfig {
    RemoteConfig {
        tiers_new_topics: settings.flag(&keys::REMOTE_NEW_TOPICS),
        upload_interval: Duration::from_millis(settings.number(&keys::REMOTE_UPLOAD_INTERVAL)),
        backup_interval: Duration::from_millis(settings.number(&keys::REMOTE_BACKUP_INTERVAL)),
        delete_delay: Duration::from_millis(settings.number(&keys::REMOTE_DELETE_DELAY)),
        ..RemoteConfig::default()
    }
}

/// Creates the bucket's client without contacting it. Returns `None` if tiered storage is not configured.
pub fn bucket(settings: &Settings, env: &Env) -> Result<Option<Arc<dyn Bucket>>, CommandError> {
    let (url, config) = (settings.text(&keys::REMOTE_URL), config(settings));
    if config.delete_delay < 4 * config.backup_interval {
        return Err(refused(
            "remote.delete_delay must be at least four times remote.backup_interval",
        ));
    }
    if url.starts_with("s3://") {
        return Ok(Some(s3_bucket(settings, env)?));
    }
    if let Some(key) = OF_S3.iter().find(|key| !settings.text(key).is_empty()) {
        return Err(refused(format!(
            "{} applies only if remote.url begins with s3://",
            key.path
        )));
    }
    let folder = url.strip_prefix("file://").unwrap_or(url);
    match folder {
        "" if settings.flag(&keys::REMOTE_NEW_TOPICS) => {
            Err(refused("remote.new_topics needs remote.url"))
        }
        "" => Ok(None),
        _ if Path::new(folder).is_absolute() => {
            Ok(Some(Arc::new(FolderBucket::new(folder.into(), env))))
        }
        _ => Err(refused(
            "remote.url must be s3://BUCKET/PREFIX, or the absolute path of a folder that all nodes share",
        )),
    }
}

/// Creates the client of the S3 bucket that `remote.url` names, without contacting it.
pub fn s3_bucket(settings: &Settings, env: &Env) -> Result<Arc<S3Bucket>, CommandError> {
    let wanted = S3Settings {
        url: settings.text(&keys::REMOTE_URL).to_owned(),
        endpoint: settings.optional(&keys::REMOTE_ENDPOINT),
        is_virtual_hosted: settings.flag(&keys::REMOTE_VIRTUAL_HOSTED),
        kms_key: settings.optional(&keys::REMOTE_KMS_KEY),
        region: settings.text(&keys::REMOTE_REGION).to_owned(),
        ca: settings.optional(&keys::REMOTE_CA).map(Into::into),
        credentials: credentials(settings, |name| std::env::var(name).ok())?,
    };

    let bucket = S3Bucket::new(&wanted, env).map_err(|error| refused(error.to_string()))?;
    Ok(Arc::new(bucket))
}

/// Reads only the variables of the configured source, which AWS sets for a pod or a task.
fn credentials(
    settings: &Settings,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Credentials, CommandError> {
    let (source, key_file) = (
        settings.text(&keys::REMOTE_CREDENTIALS),
        settings.optional(&keys::REMOTE_KEY_FILE),
    );
    let required = |name: &str| {
        variable(name).ok_or_else(|| {
            refused(format!(
                "remote.credentials={source} needs the environment variable {name}"
            ))
        })
    };
    match (source, key_file) {
        ("file", Some(file)) => Ok(Credentials::File(file.into())),
        ("file", None) => Err(refused(
            "an S3 bucket needs remote.key_file, or another source in remote.credentials",
        )),
        (_, Some(_)) => Err(refused(
            "remote.key_file applies only to remote.credentials=file",
        )),
        ("web-identity", None) => Ok(Credentials::WebIdentity {
            token_file: required("AWS_WEB_IDENTITY_TOKEN_FILE")?,
            role_arn: required("AWS_ROLE_ARN")?,
        }),
        ("container", None) => Ok(match variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
            Some(path) => Credentials::Task(path),
            None => Credentials::Pod {
                url: required("AWS_CONTAINER_CREDENTIALS_FULL_URI")?,
                token_file: required("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?,
            },
        }),
        (_, None) => Ok(Credentials::Instance),
    }
}

/// The request of a check that has failed.
struct FailedStep {
    /// Completes "cannot ... the bucket".
    action: &'static str,
    error: BucketError,
}

async fn step<T, F: Future<Output = Result<T, BucketError>>>(
    action: &'static str,
    send: impl Fn() -> F,
) -> Result<T, FailedStep> {
    let mut retries = 0;

    loop {
        match send().await {
            Err(error) if error.is_transient() && retries < CHECK_RETRIES => retries += 1,
            outcome => return outcome.map_err(|error| FailedStep { action, error }),
        }
        tokio::time::sleep(CHECK_BACKOFF * retries).await;
    }
}

/// Stores, reads, lists and deletes the object `name`, and reads one that does not exist.
async fn try_requests(bucket: &dyn Bucket, name: &str) -> Result<(), FailedStep> {
    let content = Bytes::from_static(b"floe");
    step("write to", || bucket.put(name, vec![content.clone()])).await?;
    step("read from", || bucket.get(name, Some(1..3))).await?;
    step("list", || bucket.list("checks")).await?;
    step("delete from", || bucket.delete(vec![name.to_owned()])).await?;

    // After a failed backup, the next one must be able to tell that it was never stored.
    let absent = format!("{name}-absent");
    match step("recognize a missing object in", || {
        bucket.get(&absent, None)
    })
    .await
    {
        Err(failed) if failed.error != BucketError::NotFound => Err(failed),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Tries each kind of request. Returns a warning if the bucket has nothing of the node's cluster.
pub(crate) async fn check(
    settings: &Settings,
    data_dir: &Path,
    env: &Env,
) -> Result<Option<String>, CommandError> {
    let Some(bucket) = bucket(settings, env)? else {
        return Ok(None);
    };
    let (vfs, dir) = (env.vfs.clone(), data_dir.to_owned());
    let stored = env.spawn.blocking(move || stored_identity(&*vfs, &dir));
    // Starting the node reports a directory that cannot be read.
    let cluster = stored.await.ok().and_then(|it| it.ok()??.cluster_id);
    let name = format!("checks/{:016x}", env.rng.next_u64());
    let tried = async {
        try_requests(&*bucket, &name).await?;

        let Some(cluster) = cluster else {
            return Ok(None);
        };
        let markers = step("list", || bucket.list(&cluster.to_string()))
            .await?
            .objects;
        Ok(markers.is_empty().then(|| {
            format!(
                "the bucket {bucket} has nothing of this node's cluster {cluster}; unless the cluster has yet to write \
                 its first backup, correct remote.url"
            )
        }))
    };
    let outcome = tokio::time::timeout(CHECK_TIMEOUT, tried).await;
    outcome
        .unwrap_or(Err(FailedStep {
            action: "use",
            error: BucketError::TimedOut,
        }))
        .map_err(|FailedStep { action, error }| {
            CommandError::failed(format!("cannot {action} the bucket {bucket}: {error}"))
                .next("see the settings:  floe config show")
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SettingArgs, load};

    fn settings(set: &str) -> Settings {
        let set = set.split_whitespace().map(str::to_owned).collect();
        load(&SettingArgs {
            set,
            ..SettingArgs::default()
        })
        .unwrap()
    }

    #[test]
    fn incomplete_settings_name_what_is_missing() {
        let env = Env::real().unwrap();
        for (set, cause) in [
            ("remote.url=s3://floe", "needs remote.key_file"),
            (
                "remote.url=s3://floe remote.key_file=absent.keys",
                "absent.keys",
            ),
            ("remote.url=gs://floe", "must be s3://"),
            ("remote.url=bucket", "absolute path"),
            ("remote.url=/bucket remote.kms_key=k", "applies only if"),
            ("remote.new_topics=true", "needs remote.url"),
            ("remote.endpoint=http://127.0.0.1:9", "applies only if"),
        ] {
            let refusal = format!("{:?}", bucket(&settings(set), &env).unwrap_err());
            assert!(refusal.contains(cause), "{set}: {refusal}");
        }
    }

    #[test]
    fn environment_variables_never_select_a_source_of_credentials() {
        let everything = |name: &str| Some(name.to_owned());
        assert!(credentials(&settings(""), everything).is_err());
        for source in ["web-identity", "container"] {
            let settings = settings(&format!("remote.credentials={source}"));
            assert!(credentials(&settings, |_| None).is_err());
            assert_ne!(
                credentials(&settings, everything).unwrap(),
                Credentials::Instance
            );
        }
    }
}
