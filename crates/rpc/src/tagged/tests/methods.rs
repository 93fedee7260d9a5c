//! Checks that every method after the positional ones has tagged messages and errors.

use crate::transport::methods::names;

/// Released clients and nodes have these methods. The number never changes.
const POSITIONAL_METHODS: usize = 99;

const SOURCE: &str = include_str!("../../client_api.rs");

/// The signatures of `ClientApi` in `source`, without whitespace.
fn signatures(source: &str) -> Vec<String> {
    let (_, rest) = source.split_once("pub trait ClientApi {").unwrap();
    let (body, _) = rest.split_once("\n}").unwrap();

    let code = body.lines().filter(|line| !line.trim().starts_with("//"));
    let code: String = code.flat_map(str::split_whitespace).collect();
    code.split_terminator(';').map(str::to_owned).collect()
}

/// Whether a method has one parameter, which is `Tagged`, and returns a `TaggedReply`.
fn is_tagged(signature: &str) -> bool {
    let (head, result) = signature.split_once(")->").unwrap_or_default();
    let (_, parameters) = head.split_once('(').unwrap_or_default();
    let parameters = parameters.trim_end_matches(',');

    parameters.starts_with("request:Tagged<")
        && !parameters.contains(',')
        && result.starts_with("TaggedReply<")
}

fn untagged_additions(source: &str) -> Vec<String> {
    let mut added = signatures(source).split_off(POSITIONAL_METHODS);
    added.retain(|signature| !is_tagged(signature));
    added
}

#[test]
fn every_new_method_is_appended_and_tagged() {
    assert_eq!(signatures(SOURCE).len(), names().len());
    assert_eq!(names()[POSITIONAL_METHODS - 1], "RemoveQueueTopics");

    let untagged = untagged_additions(SOURCE);
    assert!(
        untagged.is_empty(),
        "declare each as `async fn name(request: Tagged<A>) -> TaggedReply<B>`: {untagged:?}"
    );
}

#[test]
fn an_untagged_request_response_or_error_is_noticed() {
    let (head, tail) = SOURCE.split_once("pub trait ClientApi {").unwrap();
    let is_accepted = |method: &str| {
        let tail = tail.replacen("\n}", &format!("\n/// New; it is.\n{method};\n}}"), 1);
        let source = format!("{head}pub trait ClientApi {{{tail}");
        untagged_additions(&source) == untagged_additions(SOURCE)
    };

    for method in [
        "async fn a(request: Tagged<()>) -> TaggedReply<()>",
        "async fn a(\n    request: Tagged<A>,\n) -> TaggedReply<B>",
    ] {
        assert!(is_accepted(method), "{method}");
    }

    for method in [
        "async fn a() -> TaggedReply<B>",
        "async fn a(request: A) -> TaggedReply<B>",
        "async fn a(request: Tagged<A>, force: bool) -> TaggedReply<B>",
        "async fn a(request: Tagged<A>) -> Result<Tagged<B>, Failure>",
        "async fn a(request: Tagged<A>) -> Result<B, TaggedFailure>",
        "async fn a(request: Tagged<A>)",
    ] {
        assert!(!is_accepted(method), "{method}");
    }
}
