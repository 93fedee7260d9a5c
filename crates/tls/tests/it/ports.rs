//! Ports with TLS and those who connect to them, over loopback.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{AcceptedConnection, CertificateFault, Env, Port, Stream, TlsError};
use floe_tls::{
    Authority, ClientPorts, IssuedCertificate, Mode, NodeTls, NodeTlsSettings, PrincipalRules,
    TlsFiles, Validity, client_env,
};
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const PORTS: [Port; 2] = [Port::Kafka, Port::Client];

/// An authority and the files that it signed.
struct Files {
    dir: TempDir,
    authority: Authority,
}

fn validity(begins_days_ago: i64) -> Validity {
    let now_ms = Env::real().unwrap().clock.wall_ms();
    Validity {
        now_s: now_ms / 1000 - begins_days_ago * 86_400,
        days: 10,
    }
}

impl Files {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let made = Authority::make("test", validity(0)).unwrap();
        std::fs::write(dir.path().join("ca.pem"), &made.certificate).unwrap();
        let key = std::str::from_utf8(made.key.as_bytes()).unwrap();
        let authority = Authority::read(&made.certificate, key).unwrap();
        Self { dir, authority }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn sign(&self, host: &str, begins_days_ago: i64) -> IssuedCertificate {
        let hosts = [host.to_owned()];
        let signed = self
            .authority
            .sign_nodes("test", &[], &hosts, validity(begins_days_ago));
        signed.unwrap()
    }

    /// Puts a pair where the node reads it.
    fn put(&self, issued: &IssuedCertificate) {
        std::fs::write(self.path("node.pem"), &issued.certificate).unwrap();
        std::fs::write(self.path("node.key"), issued.key.as_bytes()).unwrap();
    }

    fn load(&self, cert: &str, key: &str, mode: Mode) -> NodeTls {
        let settings = NodeTlsSettings {
            clients: Some(ClientPorts {
                files: TlsFiles {
                    cert: self.path(cert),
                    key: self.path(key),
                    ca: None,
                },
                ports: PORTS.map(|port| (port, mode)).to_vec(),
                hosts: vec!["127.0.0.1".to_owned()],
                principals: PrincipalRules::CommonName,
            }),
            peers: None,
        };
        NodeTls::load(&settings, &Env::real().unwrap()).unwrap()
    }
}

/// A port that answers each connection with one byte, over TLS or not. Returns its address.
pub(crate) async fn serve(tls: &NodeTls, port: Port) -> String {
    let env = tls.around(&Env::real().unwrap());
    let mut listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().to_string();
    drop(env.clone().spawn.task(async move {
        while let Ok(connection) = listener.accept().await {
            let tls = env.net.tls(port).unwrap();
            drop(env.spawn.task(async move {
                if let Ok(AcceptedConnection::Ready(mut secured)) =
                    tls.accept(connection.stream).await
                {
                    drop(secured.stream.write_all(b"!").await);
                    drop(secured.stream.flush().await);
                }
            }));
        }
    }));
    addr
}

pub(crate) async fn connect(env: &Env, addr: &str) -> Result<Stream, TlsError> {
    let stream = env.net.connect(addr).await.unwrap().stream;
    let connecting = env.net.tls(Port::Client).unwrap();
    Ok(connecting.connect(addr, stream).await?.stream)
}

/// How a native client that trusts the authority fares.
async fn outcome(files: &Files, issued: &IssuedCertificate) -> Result<(), TlsError> {
    files.put(issued);
    let tls = files.load("node.pem", "node.key", Mode::Optional);
    let addr = serve(&tls, Port::Client).await;
    let env = client_env(&Env::real().unwrap(), &files.path("ca.pem")).unwrap();
    connect(&env, &addr).await?.read_u8().await.unwrap();
    Ok(())
}

#[tokio::test]
async fn a_certificate_that_is_refused_is_told_apart_by_what_is_wrong() {
    let (files, other_ca) = (Files::new(), Files::new());
    outcome(&files, &files.sign("127.0.0.1", 0)).await.unwrap();
    let fault = |outcome| match outcome {
        Err(TlsError::Certificate(fault)) => fault,
        other => panic!("{other:?}"),
    };
    let misnamed = fault(outcome(&files, &files.sign("db1", 0)).await);
    let names = vec!["db1".to_owned()];
    let wanted = "127.0.0.1".to_owned();
    assert_eq!(misnamed, CertificateFault::WrongName { names, wanted });
    let expired = fault(outcome(&files, &files.sign("127.0.0.1", 20)).await);
    assert!(
        expired.to_string().starts_with("expired on 20"),
        "{expired}"
    );
    let early = fault(outcome(&files, &files.sign("127.0.0.1", -5)).await);
    assert!(matches!(early, CertificateFault::NotYetValid { .. }));
    let foreign = fault(outcome(&files, &other_ca.sign("127.0.0.1", 0)).await);
    assert_eq!(foreign, CertificateFault::UnknownAuthority);
}

#[tokio::test]
async fn a_port_without_tls_is_told_from_one_that_is_gone() {
    let files = Files::new();
    let env = client_env(&Env::real().unwrap(), &files.path("ca.pem")).unwrap();
    for (answer, is_plain) in [
        (&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], true),
        (b"", false),
    ] {
        let mut listener = env.net.listen("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().to_string();
        let answering = async {
            let mut stream = listener.accept().await.unwrap().stream;
            // The whole hello: else the connection would end with a reset.
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream.write_all(answer).await.unwrap();
        };
        let (outcome, ()) = tokio::join!(connect(&env, &addr), answering);
        let error = outcome.err().unwrap();
        assert_eq!(matches!(error, TlsError::NotTls), is_plain, "{error:?}");
        assert!(error.may_be_plain());
    }
}

/// The end of the certificate that a port shows.
async fn shown(files: &Files, addr: &str) -> Vec<u8> {
    let (stream, _) = handshake(&raw_client(files, &TLS13), addr).await;
    stream
}

fn raw_client(
    files: &Files,
    version: &'static rustls::SupportedProtocolVersion,
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    let ca = std::fs::read(files.path("ca.pem")).unwrap();
    roots
        .add(CertificateDer::from_pem_slice(&ca).unwrap())
        .unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.resumption = Resumption::in_memory_sessions(16);
    Arc::new(config)
}

/// The certificate that was shown, and how the two sides agreed.
async fn handshake(config: &Arc<ClientConfig>, addr: &str) -> (Vec<u8>, HandshakeKind) {
    let stream = TcpStream::connect(addr).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let connector = TlsConnector::from(Arc::clone(config));
    let mut stream = connector.connect(name, stream).await.unwrap();
    // Tickets come after the handshake.
    assert_eq!(stream.read_u8().await.unwrap(), b'!');
    let session = stream.get_ref().1;
    let certificate = session.peer_certificates().unwrap()[0].to_vec();
    (certificate, session.handshake_kind().unwrap())
}

/// One that was agreed on at one port would count at another, where other rules hold.
#[tokio::test]
async fn no_session_is_resumed_at_any_port() {
    let files = Files::new();
    files.put(&files.sign("127.0.0.1", 0));
    let tls = files.load("node.pem", "node.key", Mode::Required);
    let addrs = [serve(&tls, PORTS[0]).await, serve(&tls, PORTS[1]).await];
    for version in [&TLS12, &TLS13] {
        let config = raw_client(&files, version);
        for addr in addrs.iter().chain(&addrs) {
            let (_, kind) = handshake(&config, addr).await;
            assert_ne!(kind, HandshakeKind::Resumed, "{version:?}");
        }
    }
}

/// Kubernetes shows new files by turning one link; other tools write one file after the other.
#[tokio::test]
async fn renewed_files_are_used_and_worse_ones_are_left() {
    let files = Files::new();
    let secrets = |version: &str, issued: &IssuedCertificate| {
        let dir = files.path(version);
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("tls.crt"), &issued.certificate).unwrap();
        std::fs::write(dir.join("tls.key"), issued.key.as_bytes()).unwrap();
    };
    let turn = |version: &str| {
        symlink(version, files.path("..tmp")).unwrap();
        std::fs::rename(files.path("..tmp"), files.path("..data")).unwrap();
    };
    secrets("v1", &files.sign("127.0.0.1", 0));
    turn("v1");
    for name in ["tls.crt", "tls.key"] {
        symlink(format!("..data/{name}"), files.path(name)).unwrap();
    }
    let tls = files.load("tls.crt", "tls.key", Mode::Required);
    let env = Env::real().unwrap();
    let addr = serve(&tls, Port::Kafka).await;
    let first = shown(&files, &addr).await;
    let fault = async || {
        tls.reload(&env).await;
        let shown = tls.around(&env).net.certificates();
        shown[0].fault.clone()
    };
    assert_eq!(fault().await, None);
    assert_eq!(shown(&files, &addr).await, first);

    secrets("v2", &files.sign("127.0.0.1", 0));
    turn("v2");
    assert_eq!(fault().await, None);
    let second = shown(&files, &addr).await;
    assert_ne!(second, first, "a new one is used");

    secrets("expired", &files.sign("127.0.0.1", 20));
    secrets("elsewhere", &files.sign("db7", 0));
    secrets("half", &files.sign("127.0.0.1", 0));
    std::fs::copy(files.path("v2/tls.key"), files.path("half/tls.key")).unwrap();
    std::fs::create_dir(files.path("nothing")).unwrap();
    for (version, word) in [
        ("expired", "expired on"),
        ("elsewhere", "127.0.0.1"),
        ("half", "does not match"),
        ("nothing", "cannot read"),
    ] {
        turn(version);
        let fault = fault().await.unwrap();
        assert!(fault.contains(word), "{version}: {fault}");
        assert_eq!(shown(&files, &addr).await, second, "{version}");
    }
    turn("v1");
    assert_eq!(fault().await, None);
    assert_eq!(shown(&files, &addr).await, first);
}

/// Connections that send nothing, or only part of a handshake, do not affect other clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_gets_in_beside_a_thousand_broken_handshakes() {
    if floe_env::open_files_hard_limit() < 4_096 {
        return floe_testkit::skip("this needs a hard limit of 4,096 open files");
    }
    floe_env::lift_open_files_limit().unwrap();

    let files = Files::new();
    files.put(&files.sign("127.0.0.1", 0));
    let tls = files.load("node.pem", "node.key", Mode::Required);
    let addr = serve(&tls, Port::Client).await;
    let mut idle_sockets = Vec::new();
    for place in 0..1_000 {
        let mut idle_socket = TcpStream::connect(&addr).await.unwrap();
        if place % 2 == 0 {
            idle_socket.write_all(&[0x16, 3, 1, 2, 0, 1]).await.unwrap();
        }
        idle_sockets.push(idle_socket);
    }
    let env = client_env(&Env::real().unwrap(), &files.path("ca.pem")).unwrap();
    let getting_in = async { connect(&env, &addr).await.unwrap().read_u8().await };
    let got_in = tokio::time::timeout(Duration::from_secs(1), getting_in).await;
    assert_eq!(got_in.unwrap().unwrap(), b'!');
}
