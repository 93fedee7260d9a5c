//! Whom the API answers, and what it refuses.

use super::*;

/// The paths as `GET /api/v1` lists them, with names filled in.
async fn paths(served: &TestServer) -> Vec<(String, String)> {
    let listed = served.get("/api/v1").await;
    let listed = listed["paths"].as_array().unwrap().iter();
    let path = |line: &Value| {
        let line = line.as_str().unwrap();
        let (method, path) = line.split_once(' ').unwrap();
        let path = path.replace("/T", "/orders").replace("=G", "=kitchen");
        let path = path.replace("/N", "/1").replace("/P/OFFSET", "/0/0");
        (method.to_owned(), path)
    };
    listed.map(path).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_documentation_lists_every_path() {
    let served = serve().await;
    let documentation = include_str!("../../../../docs/http.md");
    let listed = served.get("/api/v1").await;
    for line in listed["paths"].as_array().unwrap() {
        let line = line.as_str().unwrap();
        assert!(documentation.contains(line), "docs/http.md lacks: {line}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_pages_read_and_change_nothing() {
    let served = serve().await;
    served.become_ready().await;
    served.use_every_metric().await;
    let own = served.console.local_addr();
    let foreign = [
        ("Host: evil.example".to_owned(), 421),
        (format!("Host: {own}\r\nOrigin: http://evil.example"), 403),
        // Another port of this machine.
        (format!("Host: {own}\r\nOrigin: http://127.0.0.1:1"), 403),
        (format!("Host: {own}\r\nSec-Fetch-Site: cross-site"), 403),
        (format!("Host: {own}\r\nSec-Fetch-Site: same-site"), 403),
    ];
    for (method, path) in paths(&served).await {
        if !path.starts_with("/api") {
            continue;
        }
        for (headers, refusal) in &foreign {
            let (status, body) = served.send(&method, &path, headers, "{}").await;
            assert_eq!(status, *refusal, "{method} {path} {headers}: {body}");
        }
        if method != "GET" {
            // What a form of any page can send without being asked.
            let form = "Content-Type: text/plain";
            let (status, _) = served.send(&method, &path, form, "{}").await;
            assert_eq!(status, 415, "{method} {path}");
        }
    }
    let (status, _) = served.send("GET", "/", "Host: floe.example", "").await;
    assert_eq!(status, 200, "a name of http.hosts");
    assert_eq!(served.get("/api/v1/topics").await["total"], 1);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_and_changes_stay_away_unless_they_are_allowed() {
    let served = serve_with(false, false).await;
    served.become_ready().await;
    served.use_every_metric().await;
    let cluster = served.get("/api/v1/cluster").await;
    assert_eq!(cluster["allows"]["records"], false);
    for (method, path) in paths(&served).await {
        let (is_change, is_record) = (
            method != "GET",
            path.contains("/records") || path.contains("/latest"),
        );
        if !path.starts_with("/api") || !(is_change || is_record) {
            continue;
        }
        let (status, refusal) = served.ask(&method, &path, "{}").await;
        let code = if is_change {
            "changes_off"
        } else {
            "records_off"
        };
        assert_eq!((status, &refusal["code"]), (403, &code.into()), "{path}");
        let next = refusal["next"].as_str().unwrap();
        assert!(next.starts_with("floe serve --set http."), "{next}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_run_their_own_scripts_only() {
    let served = serve().await;
    let mut stream = served.connect().await;
    let request = format!(
        "GET /topics/x HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
        served.console.local_addr()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    assert!(head.contains("script-src 'self'"), "{head}");
    assert!(
        head.contains("require-trusted-types-for 'script'"),
        "{head}"
    );
    // Every file is named by a relative URL, so that a proxy's path prefix is kept, and every file exists.
    assert!(!body.contains("=\"/"), "{body}");
    let names = body.split('"').filter_map(|part| part.strip_prefix("./.."));
    let names: Vec<_> = names.collect();
    assert!(names.len() > 5, "{body}");
    for name in names {
        let (status, _) = served.send("GET", name, "Accept: */*", "").await;
        assert_eq!(status, 200, "{name}");
    }
    served.stop().await;
}
