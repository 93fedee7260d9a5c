//! The behaviour that every kind of bucket has, and the settings of a test store.

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Env, Listing};
use floe_s3::{Credentials, S3Settings};
use futures::future::join_all;
use tempfile::TempDir;

pub(crate) async fn behaves_like_a_bucket(bucket: &dyn Bucket) {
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

pub(crate) fn settings(dir: &TempDir, endpoint: &str, id: &str, secret: &str) -> S3Settings {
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
        is_virtual_hosted: false,
        kms_key: None,
        ca: None,
        credentials: Credentials::File(path),
    }
}
