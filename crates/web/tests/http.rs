//! A server with a small site over real sockets.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use floe_env::{ClientDescriptors, ClientPriority, Env, Port, Stream};
use floe_tls::{
    Authority, ClientPorts, Mode, NodeTls, NodeTlsSettings, PrincipalRules, TlsFiles, Validity,
};
use floe_web::{Answer, Assets, Document, Event, Guards, Handler, Request, Server, StatusCode};
use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, mpsc};

const LIMIT: Duration = Duration::from_secs(20);
const PAGE: &[u8] = br#"<script type="module" src="/assets/ui.js"></script>"#;

/// Gains a permit for each request that has reached the handler that never answers.
static UNANSWERED: Semaphore = Semaphore::const_new(0);

struct Site;

impl Handler for Site {
    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            match request.parts().as_slice() {
                [""] => Answer::Asset("index.html"),
                ["api", "length"] => Document::json(StatusCode::OK, &request.body().len()).into(),
                ["api", "never"] => {
                    UNANSWERED.add_permits(1);
                    std::future::pending().await
                }
                ["api", "watch"] => {
                    let events = futures::stream::iter([Event::json("count", &1)]);
                    Answer::Watch(floe_web::EventStream::new(events))
                }
                ["api", "endless"] => {
                    let (sender, events) = mpsc::channel(1);
                    std::mem::forget(sender);
                    Answer::Events(events)
                }
                ["api", "events"] => {
                    let (sender, events) = mpsc::channel(4);
                    sender.send(Event::json("count", &[1, 2])).await.unwrap();
                    Answer::Events(events)
                }
                _ => Document::not_allowed("GET").into(),
            }
        })
    }
}

async fn serve() -> (Server, Env) {
    let env = Env::real().unwrap();
    (serve_in(&env).await, env)
}

async fn serve_in(env: &Env) -> Server {
    serve_sharing(env, ClientDescriptors::default()).await
}

async fn serve_sharing(env: &Env, descriptors: ClientDescriptors) -> Server {
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let assets = Assets::new(&[("index.html", PAGE)]);
    let guards = Guards {
        hosts: Vec::new(),
        hosts_advice: "open it by its address",
        takes_any_host: |_| false,
    };
    Server::start_sharing(listener, Box::new(Site), assets, guards, descriptors, env)
}

async fn send(server: &Server, env: &Env, head: &str, body: &[u8]) -> Stream {
    let addr = server.local_addr().to_string();
    let mut stream = env.net.connect(&addr).await.unwrap().stream;
    let length = body.len();
    let head = format!("{head}\r\nHost: {addr}\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body).await.unwrap();
    stream
}

/// Head and body of one answer.
async fn ask(server: &Server, env: &Env, head: &str, body: &[u8]) -> (String, Vec<u8>) {
    let mut stream = send(server, env, &format!("{head}\r\nConnection: close"), body).await;
    let mut bytes = Vec::new();
    let reading = stream.read_to_end(&mut bytes);
    drop(tokio::time::timeout(LIMIT, reading).await.unwrap());
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n");
    let body = bytes.split_off(end.unwrap() + 4);
    (String::from_utf8(bytes).unwrap().to_lowercase(), body)
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_come_over_tls_and_a_browser_that_came_without_is_told() {
    let (env, dir) = (Env::real().unwrap(), tempfile::tempdir().unwrap());
    let validity = Validity {
        now_s: env.clock.wall_ms() / 1000,
        days: 1,
    };
    let path = |name: &str| dir.path().join(name);
    let ca = Authority::make("test", validity).unwrap();
    std::fs::write(path("ca.pem"), &ca.certificate).unwrap();
    let key = std::str::from_utf8(ca.key.as_bytes()).unwrap();
    let authority = Authority::read(&ca.certificate, key).unwrap();
    let hosts = vec!["127.0.0.1".to_owned()];
    let issued = authority.sign_nodes("test", &[], &hosts, validity).unwrap();
    std::fs::write(path("node.pem"), &issued.certificate).unwrap();
    std::fs::write(path("node.key"), issued.key.as_bytes()).unwrap();
    let clients = ClientPorts {
        files: TlsFiles {
            cert: path("node.pem"),
            key: path("node.key"),
            ca: None,
        },
        ports: vec![(Port::Http, Mode::Required)],
        hosts,
        principals: PrincipalRules::CommonName,
    };
    let settings = NodeTlsSettings {
        clients: Some(clients),
        peers: None,
    };
    let node = NodeTls::load(&settings, &env).unwrap().around(&env);
    let server = serve_in(&node).await;
    let (head, _) = ask(&server, &env, "GET / HTTP/1.1", b"").await;
    assert!(head.starts_with("http/1.1 400"), "{head}");

    let addr = server.local_addr().to_string();
    let client = floe_tls::client_env(&env, &path("ca.pem")).unwrap();
    let stream = client.net.connect(&addr).await.unwrap().stream;
    let tls = client.net.tls(Port::Client).unwrap();
    let mut stream = tls.connect(&addr, stream).await.unwrap().stream;
    let request = format!("GET / HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    // Browsers and servers end TLS as they like.
    drop(stream.read_to_end(&mut answer).await);
    assert!(answer.starts_with(b"HTTP/1.1 200"));
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_names_its_files_by_their_content_and_browsers_keep_them() {
    let (server, env) = serve().await;
    let (head, page) = ask(&server, &env, "GET / HTTP/1.1", b"").await;
    assert!(head.contains("cache-control: no-store"), "{head}");
    assert!(head.contains("default-src 'none'"), "{head}");
    let page = String::from_utf8(page).unwrap();
    let mut texts = page.split('"');
    let relative = texts.find(|text| text.contains("/ui.js")).unwrap();
    let path = relative.strip_prefix('.').unwrap();
    let get = format!("GET {path} HTTP/1.1\r\nAccept-Encoding: br, gzip");
    let (head, packed) = ask(&server, &env, &get, b"").await;
    assert!(head.contains("immutable") && head.contains("content-encoding: gzip"));
    let mut text = String::new();
    let mut unpacked = flate2::read::GzDecoder::new(&*packed);
    std::io::Read::read_to_string(&mut unpacked, &mut text).unwrap();
    assert!(text.contains("vendor/preact.mjs"), "{text}");
    let outside = path.replace("ui.js", "../../Cargo.toml");
    for missing in [&outside, "/assets/00000000/ui.js", "/assets/ui.js"] {
        let (head, _) = ask(&server, &env, &format!("GET {missing} HTTP/1.1"), b"").await;
        assert!(head.starts_with("http/1.1 404"), "{missing}: {head}");
    }
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_arrives_whole_or_is_refused() {
    let (server, env) = serve().await;
    let post = "POST /api/length HTTP/1.1\r\nContent-Type: application/json";
    let (_, length) = ask(&server, &env, post, &vec![b'x'; 1 << 20]).await;
    assert_eq!(length, b"1048576");
    let (head, _) = ask(&server, &env, post, &vec![b'x'; 20 << 20]).await;
    assert!(head.starts_with("http/1.1 413"), "{head}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_were_sent_arrive_though_the_server_stops() {
    let (server, env) = serve().await;
    let mut stream = send(&server, &env, "GET /api/events HTTP/1.1", b"").await;
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.unwrap();
    assert_eq!(&start, b"HTTP/1.1 200");
    server.shutdown().await;
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.unwrap();
    assert!(rest.contains("event: count\ndata: [1,2]\n\n"), "{rest}");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_limit_are_refused_unless_a_turn_comes_soon() {
    let (server, env) = serve().await;
    let mut waiting = Vec::new();
    for _ in 0..32 {
        waiting.push(send(&server, &env, "GET /api/never HTTP/1.1", b"").await);
    }
    // An earlier probe could take the slot of one of these requests.
    let arrived = tokio::time::timeout(LIMIT, UNANSWERED.acquire_many(32)).await;
    arrived.unwrap().unwrap().forget();
    let (head, _) = ask(&server, &env, "GET /api/length HTTP/1.1", b"").await;
    assert!(head.starts_with("http/1.1 503"), "{head}");

    let mut next = send(&server, &env, "GET /api/length HTTP/1.1", b"").await;
    let (head, _) = ask(&server, &env, "GET / HTTP/1.1", b"").await;
    assert!(head.starts_with("http/1.1 200"), "{head}");

    waiting.pop();
    let mut status = [0; 12];
    next.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    server.shutdown().await;
}

#[tokio::test]
async fn connections_beyond_the_reserve_share_the_descriptors_of_clients_and_yield_to_a_probe() {
    let (env, descriptors) = (Env::real().unwrap(), ClientDescriptors::new(3));
    let server = serve_sharing(&env, descriptors.clone()).await;
    let mut held = Vec::new();
    for _ in 0..6 {
        let mut stream = send(&server, &env, "GET / HTTP/1.1", b"").await;
        stream.read_u8().await.unwrap();
        held.push(stream);
    }
    assert_eq!(descriptors.used(), 2);
    let _last = descriptors.take(ClientPriority::Application).unwrap();
    let (head, _) = ask(&server, &env, "GET / HTTP/1.1", b"").await;
    assert!(head.starts_with("http/1.1 200"), "{head}");
    drop(held[0].read_to_end(&mut Vec::new()).await);
    assert_eq!(
        descriptors.used(),
        3,
        "only the oldest connection was closed"
    );
    server.shutdown().await;
}

#[tokio::test]
async fn a_full_node_keeps_no_api_connection_alive() {
    let env = Env::real().unwrap();
    let server = serve_sharing(&env, ClientDescriptors::new(0)).await;
    let mut stream = send(&server, &env, "GET /api/length HTTP/1.1", b"").await;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(response.contains("connection: close"), "{response}");
    server.shutdown().await;
}

#[tokio::test]
async fn streams_are_refused_while_other_clients_hold_all_descriptors() {
    let (env, descriptors) = (Env::real().unwrap(), ClientDescriptors::new(1));
    let other = descriptors.take(ClientPriority::Application).unwrap();
    let server = serve_sharing(&env, descriptors).await;
    let stream = async |name| {
        let (_, body) = ask(&server, &env, &format!("GET /api/{name} HTTP/1.1"), b"").await;
        String::from_utf8(body).unwrap()
    };
    assert!(stream("watch").await.contains("limit of watches"));
    assert!(stream("events").await.contains("limit of connections"));
    drop(other);
    assert!(stream("watch").await.contains("event: count"));
}

/// Whether the server has left the connection open.
fn is_open(stream: &mut Stream) -> bool {
    let mut rest = Vec::new();
    futures::FutureExt::now_or_never(tokio::task::unconstrained(stream.read_to_end(&mut rest)))
        .is_none()
}

#[tokio::test]
async fn no_crowd_of_streaming_polling_or_silent_clients_keeps_out_a_probe() {
    const CROWD: usize = 520;
    if floe_env::open_files_hard_limit() < 4_096 {
        return floe_testkit::skip("this needs a hard limit of 4,096 open files");
    }
    floe_env::lift_open_files_limit().unwrap();

    let (server, env) = serve().await;
    let addr = server.local_addr().to_string();

    let mut clients = Vec::new();
    for head in ["GET /api/endless HTTP/1.1", "GET /api/length HTTP/1.1"] {
        for _ in 0..CROWD {
            let mut stream = send(&server, &env, head, b"").await;
            let mut status = [0; 12];
            let answered = tokio::time::timeout(LIMIT, stream.read_exact(&mut status));
            answered.await.unwrap().unwrap();
            assert_eq!(&status, b"HTTP/1.1 200");
            clients.push(stream);
        }
    }
    for _ in 0..CROWD {
        clients.push(env.net.connect(&addr).await.unwrap().stream);
    }

    let (head, _) = ask(&server, &env, "GET / HTTP/1.1", b"").await;
    assert!(head.starts_with("http/1.1 200"), "{head}");
    assert!(
        clients[..CROWD].iter_mut().all(is_open),
        "a stream was ended"
    );
    assert!(
        is_open(clients.last_mut().unwrap()),
        "the probe waited for a timeout"
    );
    server.shutdown().await;
}

#[tokio::test]
async fn stalled_uploads_do_not_keep_the_reserved_descriptors_of_a_full_node() {
    let env = Env::real().unwrap();
    let server = serve_sharing(&env, ClientDescriptors::new(0)).await;
    let addr = server.local_addr().to_string();
    let upload = format!(
        "POST /api/length HTTP/1.1\r\nHost: {addr}\r\nContent-Type: application/json\r\n\
         Expect: 100-continue\r\nContent-Length: 9\r\n\r\n"
    );

    let mut stalled = Vec::new();
    for _ in 0..4 {
        let mut stream = env.net.connect(&addr).await.unwrap().stream;
        stream.write_all(upload.as_bytes()).await.unwrap();
        stream.read_u8().await.unwrap();
        stalled.push(stream);
    }

    let (head, _) = ask(&server, &env, "GET / HTTP/1.1", b"").await;
    assert!(head.starts_with("http/1.1 200"), "{head}");
    server.shutdown().await;
}
