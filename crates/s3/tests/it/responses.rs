//! What the S3 client sends to a scripted store on loopback, and what it makes of the responses.

use std::io::{self, BufRead as _, Write as _};
use std::sync::Arc;

use floe_env::{Bucket, BucketError, Connection, Env, Listener, Net};
use floe_s3::{Credentials, S3Bucket, S3Settings, SettingsError};
use futures::executor::block_on;
use futures::future::BoxFuture;
use tempfile::TempDir;

/// Connects to the scripted store, whatever is dialed.
struct Redirected {
    real: Arc<dyn Net>,
    addr: String,
}

impl Net for Redirected {
    fn connect<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.real.connect(&self.addr)
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.real.listen(addr)
    }
}

struct Store {
    dir: TempDir,
    env: Env,
    settings: S3Settings,
    server: std::thread::JoinHandle<Vec<String>>,
}

impl Store {
    /// Sends each response on a connection of its own.
    #[expect(
        clippy::disallowed_methods,
        reason = "the store stands for another process"
    )]
    fn answering(responses: Vec<String>) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut env = Env::real().unwrap();
        env.net = Arc::new(Redirected {
            real: env.net,
            addr: listener.local_addr().unwrap().to_string(),
        });

        let answer = move |response: String| {
            let mut stream = listener.accept().unwrap().0;
            let lines = io::BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            stream.write_all(response.as_bytes()).unwrap();
            head.join("\n")
        };
        let server = std::thread::spawn(move || responses.into_iter().map(answer).collect());

        let dir = tempfile::tempdir().unwrap();
        let keys = dir.path().join("keys");
        std::fs::write(&keys, "aws_access_key_id=id\naws_secret_access_key=secret").unwrap();
        let settings = S3Settings {
            url: "s3://orders/floe".to_owned(),
            endpoint: Some("http://store.test".to_owned()),
            is_virtual_hosted: false,
            kms_key: None,
            region: "us-east-1".to_owned(),
            ca: None,
            credentials: Credentials::File(keys),
        };

        Self {
            dir,
            env,
            settings,
            server,
        }
    }

    fn bucket(&self) -> S3Bucket {
        S3Bucket::new(&self.settings, &self.env).unwrap()
    }

    fn read_error(&self) -> BucketError {
        block_on(self.bucket().get("a", Some(5..9))).unwrap_err()
    }

    fn requests(self) -> Vec<String> {
        self.server.join().unwrap()
    }
}

fn response(status: u16, body: &str) -> String {
    let size = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {size}\r\n\r\n{body}"
    )
}

fn refusal(status: u16, code: &str) -> String {
    response(status, &format!("<Error><Code>{code}</Code></Error>"))
}

fn page(key: &str, next_token: &str) -> String {
    let body = format!(
        "<ListBucketResult><Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
         </Contents><NextContinuationToken>{next_token}</NextContinuationToken></ListBucketResult>"
    );
    response(200, &body)
}

#[test]
fn overload_and_broken_connections_are_transient_and_blame_no_setting() {
    for answer in [
        refusal(503, "SlowDown"),
        refusal(400, "RequestTimeout"),
        response(503, ""),
        response(429, "<html>"),
        response(206, "abcd").replace("abcd", "ab"),
        String::new(),
    ] {
        let error = Store::answering(vec![answer]).read_error();
        assert!(
            error.is_transient() && !error.to_string().contains("remote."),
            "{error:?}"
        );
    }

    let error = Store::answering(vec![refusal(403, "SignatureDoesNotMatch")]).read_error();
    assert!(matches!(error, BucketError::Refused(_)), "{error:?}");
}

#[test]
fn every_response_of_another_region_names_the_region() {
    let redirect =
        |status| response(status, "").replacen("\r\n", "\r\nlocation: http://other.test/\r\n", 1);

    for answer in [
        redirect(301),
        redirect(302),
        redirect(307),
        refusal(301, "PermanentRedirect"),
        refusal(400, "AuthorizationHeaderMalformed"),
        refusal(400, "IllegalLocationConstraintException"),
    ] {
        let error = Store::answering(vec![answer]).read_error();
        assert!(
            !error.is_transient() && error.to_string().contains("remote.region"),
            "{error:?}"
        );
    }
}

#[test]
fn a_page_that_only_mentions_a_redirect_does_not_blame_the_region() {
    let answer = response(404, "<html>We will redirect you.</html>");

    assert_eq!(
        Store::answering(vec![answer]).read_error().to_string(),
        "the response is not that of an S3 store (404 Not Found); check remote.endpoint"
    );
}

#[test]
fn an_archived_or_truncated_object_is_no_failure_of_the_bucket() {
    for (answer, cause) in [
        (refusal(403, "InvalidObjectState"), "archived"),
        (refusal(416, "InvalidRange"), "truncated"),
    ] {
        let error = Store::answering(vec![answer]).read_error();
        assert!(
            error.is_of_object() && error.to_string().contains(cause),
            "{error:?}"
        );
    }
}

#[test]
fn a_denied_object_is_missing_only_if_a_listing_lacks_it() {
    let denied = || refusal(403, "AccessDenied");
    let with_listing = |listing| Store::answering(vec![denied(), listing]).read_error();

    assert_eq!(with_listing(page("floe/ab", "")), BucketError::NotFound);
    assert!(matches!(
        with_listing(page("floe/a", "")),
        BucketError::Refused(_)
    ));
    assert!(matches!(with_listing(denied()), BucketError::Refused(_)));
    assert!(with_listing(response(503, "")).is_transient());
}

#[test]
fn a_listing_follows_its_tokens() {
    let store = Store::answering(vec![page("floe/d/a", "second"), page("floe/d/b", "")]);

    assert_eq!(
        block_on(store.bucket().list("d")).unwrap().objects,
        ["a", "b"]
    );
    assert!(store.requests()[1].contains("continuation-token=second"));
}

#[test]
fn an_upload_has_a_checksum_and_follows_the_settings() {
    let mut store = Store::answering(vec![response(200, ""); 2]);
    block_on(store.bucket().put("a", Vec::new())).unwrap();

    store.settings.is_virtual_hosted = true;
    store.settings.kms_key = Some("alias/floe".to_owned());
    block_on(store.bucket().put("a", Vec::new())).unwrap();

    let [plain, tuned] = store.requests().try_into().unwrap();
    assert!(!plain.contains("encryption"), "{plain}");
    for (request, line) in [
        (&plain, "PUT /orders/floe/a HTTP/1.1"),
        (
            &plain,
            "x-amz-checksum-sha256: 47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=",
        ),
        (&tuned, "PUT /floe/a HTTP/1.1"),
        (&tuned, "host: orders.store.test"),
        (&tuned, "x-amz-server-side-encryption: aws:kms"),
        (
            &tuned,
            "x-amz-server-side-encryption-aws-kms-key-id: alias/floe",
        ),
    ] {
        assert!(request.lines().any(|it| it == line), "{line}: {request}");
    }
}

#[test]
fn a_malformed_key_and_a_virtual_host_of_an_ip_address_are_refused() {
    let mut store = Store::answering(Vec::new());
    let error_of = |store: &Store| S3Bucket::new(&store.settings, &store.env).unwrap_err();

    store.settings.kms_key = Some("two words".to_owned());
    assert_eq!(error_of(&store), SettingsError::KmsKey);

    store.settings.is_virtual_hosted = true;
    for endpoint in ["http://127.0.0.1:9", "http://[::1]"] {
        store.settings.endpoint = Some(endpoint.to_owned());
        assert_eq!(error_of(&store), SettingsError::VirtualHost);
    }
}

#[test]
fn a_failure_of_the_pod_identity_agent_names_the_credentials() {
    let mut store = Store::answering(vec![response(400, "the token is secret")]);
    let token_file = store.dir.path().join("token").display().to_string();
    std::fs::write(&token_file, "invented").unwrap();
    store.settings.credentials = Credentials::Pod {
        url: "http://agent.test/credentials".to_owned(),
        token_file,
    };

    assert_eq!(
        store.read_error().to_string(),
        "cannot get access keys (400 Bad Request); check remote.credentials and the IAM role"
    );
}
