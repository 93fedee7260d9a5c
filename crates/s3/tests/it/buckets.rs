//! The folder bucket, and the guards of the S3 client.

use std::io::{self, BufRead as _, Write as _};
use std::sync::Arc;

use floe_env::{Bucket, BucketError, Connection, Env, FolderBucket, Listener, Net};
use floe_s3::{Credentials, S3Bucket, S3Settings, SettingsError};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::suite::{behaves_like_a_bucket, settings};

#[tokio::test]
async fn a_folder_is_a_bucket_but_is_never_created() {
    let (dir, env) = (tempfile::tempdir().unwrap(), Env::real().unwrap());
    behaves_like_a_bucket(&FolderBucket::new(dir.path().to_owned(), &env)).await;
    let unmounted = FolderBucket::new(dir.path().join("unmounted"), &env);
    assert!(matches!(
        unmounted.put("a", Vec::new()).await,
        Err(BucketError::Refused(_))
    ));
    assert!(matches!(
        unmounted.get("a", None).await,
        Err(BucketError::Refused(_))
    ));
    assert!(!dir.path().join("unmounted").exists());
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

#[test]
fn each_source_of_credentials_dials_only_its_own_service() {
    let dir = tempfile::tempdir().unwrap();
    let token_file = dir.path().join("token").display().to_string();
    std::fs::write(&token_file, "invented").unwrap();
    let web_identity = Credentials::WebIdentity {
        token_file,
        role_arn: "arn:aws:iam::0:role/floe".to_owned(),
    };
    for (credentials, service) in [
        (web_identity, "sts.us-east-1.amazonaws.com:443"),
        (Credentials::Task("/v2/floe".to_owned()), "169.254.170.2:80"),
        (Credentials::Instance, "169.254.169.254:80"),
    ] {
        let (env, net) = closed_env();
        let settings = S3Settings {
            credentials,
            ..settings(&dir, "http://127.0.0.1:9", "", "")
        };
        let bucket = S3Bucket::new(&settings, &env).unwrap();
        let failure = futures::executor::block_on(bucket.get("a", None)).unwrap_err();
        assert!(failure.to_string().contains("cannot reach"), "{failure}");
        assert_eq!(*net.0.lock(), [service]);
    }
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the agent stands for another process"
)]
fn a_pod_signs_its_requests_with_the_keys_that_its_agent_issues() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let keys = r#"{"AccessKeyId":"issued","SecretAccessKey":"invented","Token":"session","Expiration":"2200-01-01T00:00:00Z"}"#;
    let server = std::thread::spawn(move || {
        [keys, ""].map(|body| {
            let mut stream = listener.accept().unwrap().0;
            let lines = io::BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let size = body.len();
            write!(
                stream,
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {size}\r\n\r\n{body}"
            )
            .unwrap();
            head.join("\n")
        })
    });
    let dir = tempfile::tempdir().unwrap();
    let token_file = dir.path().join("token").display().to_string();
    std::fs::write(&token_file, "pod-token").unwrap();
    let credentials = Credentials::Pod {
        url: format!("{url}/credentials"),
        token_file,
    };
    let settings = S3Settings {
        credentials,
        ..settings(&dir, &url, "", "")
    };
    let bucket = S3Bucket::new(&settings, &Env::real().unwrap()).unwrap();
    assert_eq!(
        futures::executor::block_on(bucket.get("a", None)),
        Ok("".into())
    );
    let [asked, signed] = server.join().unwrap();
    assert!(asked.contains("authorization: pod-token"), "{asked}");
    assert!(
        signed.contains("Credential=issued/") && signed.contains("x-amz-security-token: session"),
        "{signed}"
    );
}
