//! The S3 client against a real store.
//!
//! `scripts/test-remote` starts the store on a loopback address, names it in `FLOE_TEST_S3_ENDPOINT`, and runs this.
#![allow(clippy::unwrap_used)]

#[path = "it/suite.rs"]
mod suite;

use floe_env::{Bucket, Env};
use floe_s3::{S3Bucket, S3Settings};
use suite::{behaves_like_a_bucket, settings};

#[tokio::test]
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
