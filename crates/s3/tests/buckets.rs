//! One suite for every kind of bucket, and the guards of the S3 client.
//!
//! `scripts/test-remote` starts a real store on a loopback address, and names it in `FLOE_TEST_S3_ENDPOINT`.
#![allow(clippy::unwrap_used)]

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Connection, Env, FolderBucket, Listener, Listing, Net};
use floe_s3::{Credentials, S3Bucket, S3Settings, SettingsError};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tempfile::TempDir;

async fn behaves_like_a_bucket(bucket: &dyn Bucket) {
    let large: Bytes = (0..5_000_000_u32).map(|it| (it % 251) as u8).collect();
    assert_eq!(
        bucket.get("a/b/one", None).await,
        Err(BucketError::NotFound)
    );
    assert_eq!(bucket.list("a").await, Ok(Listing::default()));
    bucket
        .put("a/b/one", vec![large.slice(..7), large.slice(7..)])
        .await
        .unwrap();
    bucket.put("a/empty", Vec::new()).await.unwrap();
    assert!(bucket.get("a/b/one", None).await.unwrap() == large);
    assert_eq!(bucket.get("a/empty", None).await, Ok(Bytes::new()));
    for _ in 0..2 {
        let starts = (0..32).map(|nth| nth * 100_000);
        let reads = starts
            .clone()
            .map(|start| bucket.get("a/b/one", Some(start..start + 99)));
        for (start, read) in starts.zip(join_all(reads).await) {
            assert_eq!(read, Ok(large.slice(start as usize..start as usize + 99)));
        }
    }
    let beyond = bucket.get("a/b/one", Some(4_999_990..6_000_000)).await;
    assert_eq!(beyond, Ok(large.slice(4_999_990..)));
    let listing = Listing {
        objects: vec!["empty".to_owned()],
        folders: vec!["b".to_owned()],
    };
    assert_eq!(bucket.list("a").await, Ok(listing));
    assert_eq!(bucket.list("").await.unwrap().folders, ["a"]);

    // This is more than one page of a listing, and more than one request can delete.
    let names: Vec<_> = (0..1100).map(|nth| format!("many/{nth:04}")).collect();
    for chunk in names.chunks(20) {
        let puts = chunk
            .iter()
            .map(|name| bucket.put(name, vec![large.slice(..1)]));
        assert!(join_all(puts).await.iter().all(Result::is_ok));
    }
    assert_eq!(bucket.list("many").await.unwrap().objects.len(), 1100);
    bucket
        .delete([names, vec!["a/absent".to_owned()]].concat())
        .await
        .unwrap();
    assert_eq!(bucket.list("many").await.unwrap().objects, [""; 0]);
    assert!(bucket.get("a/b/one", Some(0..1)).await.is_ok());
}

#[tokio::test]
async fn a_folder_is_a_bucket_but_is_never_created() {
    let (dir, env) = (tempfile::tempdir().unwrap(), Env::real().unwrap());
    behaves_like_a_bucket(&FolderBucket::new(dir.path().to_owned(), &env)).await;
    let unmounted = FolderBucket::new(dir.path().join("unmounted"), &env);
    assert!(matches!(
        unmounted.put("a", Vec::new()).await,
        Err(BucketError::Failed(_))
    ));
    assert!(matches!(
        unmounted.get("a", None).await,
        Err(BucketError::Failed(_))
    ));
    assert!(!dir.path().join("unmounted").exists());
}

fn settings(dir: &TempDir, endpoint: &str, id: &str, secret: &str) -> S3Settings {
    let path = dir.path().join("keys");
    std::fs::write(
        &path,
        format!("aws_access_key_id={id}\naws_secret_access_key={secret}\n"),
    )
    .unwrap();
    S3Settings {
        url: format!("s3://floe/test/{:x}", Env::real().unwrap().rng.next_u64()),
        endpoint: Some(endpoint.to_owned()),
        region: "us-east-1".to_owned(),
        ca: None,
        credentials: Credentials::File(path),
    }
}

#[tokio::test]
#[ignore = "needs the store of scripts/test-remote"]
async fn a_real_store_is_a_bucket_and_its_refusals_name_their_cause() {
    let (dir, env) = (tempfile::tempdir().unwrap(), Env::real().unwrap());
    let endpoint = std::env::var("FLOE_TEST_S3_ENDPOINT").unwrap();
    let valid = || settings(&dir, &endpoint, "floetest", "floetestsecret");
    behaves_like_a_bucket(&S3Bucket::new(&valid(), &env).unwrap()).await;
    let refusal = async |settings: S3Settings| {
        let bucket = S3Bucket::new(&settings, &env).unwrap();
        bucket.get("a", None).await.unwrap_err().to_string()
    };
    let refused = refusal(settings(&dir, &endpoint, "other", "floetestsecret")).await;
    assert!(refused.contains("access key id"), "{refused}");
    let refused = refusal(settings(&dir, &endpoint, "floetest", "wrong")).await;
    assert!(refused.contains("secret access key is wrong"), "{refused}");
    let url = "s3://absent".to_owned();
    let refused = refusal(S3Settings { url, ..valid() }).await;
    assert!(refused.contains("bucket does not exist"), "{refused}");
}

/// Records the addresses that are dialed, and connects to none.
#[derive(Default)]
struct ClosedNet(Mutex<Vec<String>>);

impl Net for ClosedNet {
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.0.lock().push(addr.to_owned());
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }

    fn listen<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

fn closed_env() -> (Env, Arc<ClosedNet>) {
    let net = Arc::new(ClosedNet::default());
    let env = Env {
        net: net.clone(),
        ..Env::real().unwrap()
    };
    (env, net)
}

#[test]
fn with_a_key_file_only_the_endpoint_is_dialed_once_per_request() {
    let (dir, (env, net)) = (tempfile::tempdir().unwrap(), closed_env());
    let bucket =
        S3Bucket::new(&settings(&dir, "http://127.0.0.1:9", "id", "secret"), &env).unwrap();
    let failure = futures::executor::block_on(bucket.get("a", None)).unwrap_err();
    assert_eq!(
        failure.to_string(),
        "cannot reach http://127.0.0.1:9: connection refused"
    );
    assert_eq!(*net.0.lock(), ["127.0.0.1:9"]);
}

#[test]
fn wrong_settings_are_refused_before_anything_is_dialed() {
    let (dir, (env, net)) = (tempfile::tempdir().unwrap(), closed_env());
    let refusal = |settings: S3Settings| S3Bucket::new(&settings, &env).unwrap_err();
    let at = |endpoint| settings(&dir, endpoint, "id", "secret");
    let without_keys = refusal(settings(&dir, "http://127.0.0.1:9", "", ""));
    assert!(matches!(without_keys, SettingsError::KeyFile { .. }));
    for endpoint in [
        "127.0.0.1:9",
        "ftp://127.0.0.1",
        "http://id:secret@127.0.0.1",
        "http://127.0.0.1/floe",
        "http://127.0.0.1:99999",
    ] {
        assert_eq!(refusal(at(endpoint)), SettingsError::Endpoint, "{endpoint}");
    }
    for url in [
        "s3://",
        "s3:///a",
        "s3://a//b",
        "s3://a/../b",
        "s3://id:secret@a",
    ] {
        let settings = S3Settings {
            url: url.to_owned(),
            ..at("http://127.0.0.1:9")
        };
        assert_eq!(refusal(settings), SettingsError::Url, "{url}");
    }
    assert!(net.0.lock().is_empty());
}
