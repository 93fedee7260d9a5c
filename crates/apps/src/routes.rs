//! Routes a request, and authorizes everything that its URL names.
//!
//! Invariants:
//! - Grants are checked before anything else about a topic, so a client cannot find out which other topics exist.
//! - A token must still be valid when the body has arrived.

use std::sync::Arc;

use bytes::Bytes;
use floe_client::TopicName;
use floe_model::bytes_from_hex;
use floe_web::header::{CACHE_CONTROL, HeaderValue};
use floe_web::public::{Headers, PublicHandler, Reply};
use floe_web::{Document, Method, Request, StatusCode};
use futures::future::BoxFuture;

use crate::config::KEY_BYTES_MAX;
use crate::refusal::Refusal;
use crate::service::Service;
use crate::stream::Selection;
use crate::tokens::Token;
use crate::tokens::grants::{Permission, Target};
use crate::users::User;
use crate::watches::TopicKey;
use crate::writing::body::Content;
use crate::{cors, get, stream, writing};

pub(crate) struct Routes {
    pub(crate) service: Arc<Service>,
}

#[derive(Clone, Copy)]
enum Route<'a> {
    Post { topic: &'a str, content: Content },
    Latest { topic: &'a str },
    Watch,
}

pub(crate) struct Admitted {
    token: Arc<Token>,
    user: Arc<User>,
    operation: Operation,
}

enum Operation {
    Write {
        topic: TopicName,
        content: Content,
        deadline_ms: Option<i64>,
    },
    Get(TopicKey<TopicName>),
    Watch(Selection),
}

impl PublicHandler for Routes {
    type Admitted = Admitted;

    fn response_headers(&self, head: &Request) -> Headers {
        match library_file(head.path()) {
            Some(_) => cors::public_headers(),
            None => cors::response_headers(&self.service.config.origins, head),
        }
    }

    fn admit<'a>(&'a self, head: &'a Request) -> BoxFuture<'a, Result<Admitted, Reply>> {
        Box::pin(async move {
            let route = self.route(head).map_err(Reply::Document)?;
            let admitted = self.authorize(route, head).await;
            admitted.map_err(|refusal| self.refuse(&refusal, matches!(route, Route::Watch)))
        })
    }

    fn answer(&self, admitted: Admitted, body: Vec<u8>) -> BoxFuture<'_, Reply> {
        Box::pin(async move {
            let is_watch = matches!(admitted.operation, Operation::Watch(_));
            let reply = self.perform(admitted, body).await;
            reply.unwrap_or_else(|refusal| self.refuse(&refusal, is_watch))
        })
    }

    fn note_refusal(&self, code: &'static str) {
        self.service.metrics.count_refusal(code);
    }
}

impl Routes {
    /// Returns the route, or the response to a request that needs no token.
    fn route<'a>(&self, head: &'a Request) -> Result<Route<'a>, Document> {
        if head.is_read_only()
            && let Some(file) = library_file(head.path())
        {
            return Err(file);
        }

        if let Err(refusal) = cors::check_origin(&self.service.config.origins, head) {
            self.note_refusal(refusal.code);
            return Err(refusal.document());
        }
        if head.method() == Method::OPTIONS {
            self.service.metrics.preflights.inc();
            return Err(cors::preflight());
        }

        let (method, route) = match head.parts()[..] {
            ["v1", "topics", topic, "records"] => {
                let content = Content::Records;
                ("POST", Route::Post { topic, content })
            }
            ["v1", "topics", topic, "samples"] => {
                let arrived_at_ms = self.service.env.clock.wall_ms();
                let content = Content::Samples { arrived_at_ms };
                ("POST", Route::Post { topic, content })
            }
            ["v1", "topics", topic, "latest"] => ("GET", Route::Latest { topic }),
            ["v1", "watch"] => ("GET", Route::Watch),
            // Like every response, this one has the time in a header.
            ["v1", "time"] if head.is_read_only() => {
                return Err(Document::new(StatusCode::NO_CONTENT, "text/plain", ""));
            }
            _ => {
                self.note_refusal("not_found");
                let reason = "the routes are /v1/topics/TOPIC/records, /v1/topics/TOPIC/samples, /v1/topics/TOPIC/latest, /v1/watch, /v1/time and /v1/floe.js";
                return Err(Document::error(StatusCode::NOT_FOUND, "not_found", reason));
            }
        };

        if head.method().as_str() != method {
            self.note_refusal("not_allowed");
            return Err(Document::not_allowed(method));
        }
        Ok(route)
    }

    async fn authorize(&self, route: Route<'_>, head: &Request) -> Result<Admitted, Refusal> {
        let token = self.service.tokens.authenticate(head).await?;
        let now = self.service.env.clock.now();
        let user = self.service.users.admit(&token.bearer.identity.user, now)?;

        let operation = match route {
            Route::Post { topic, content } => {
                token.grants.check_any_write(topic)?;
                Operation::Write {
                    topic: self.exposed(topic)?,
                    content,
                    deadline_ms: deadline_of_post(head)?,
                }
            }
            Route::Latest { topic } => {
                let key = key_of_get(head)?;
                let topic = self.readable(&token, topic, Target::Key(&key))?;
                Operation::Get(TopicKey {
                    topic,
                    key: key.into(),
                })
            }
            Route::Watch => Operation::Watch(self.selection(&token, head)?),
        };

        Ok(Admitted {
            token,
            user,
            operation,
        })
    }

    /// Parses the keys or the prefix of a watch, and checks that the token may read them.
    fn selection(&self, token: &Token, head: &Request) -> Result<Selection, Refusal> {
        let keys: Vec<_> = head.parameter_bytes("key").collect();
        let prefixes: Vec<_> = head.parameter_bytes("prefix").collect();

        match (&keys[..], &prefixes[..]) {
            ([_, ..], []) => self.selected_keys(token, &keys),
            ([], [parameter]) => {
                let (topic, prefix) = split_topic(parameter)?;
                let topic = self.readable(token, topic, Target::Prefix(prefix))?;

                // Without a valid cursor, the watch starts with the current records.
                let cursor = head.header("last-event-id").and_then(|id| id.parse().ok());
                Ok(Selection::Prefix {
                    topic,
                    prefix: Bytes::copy_from_slice(prefix),
                    cursor: cursor.unwrap_or_default(),
                })
            }
            _ => Err(Refusal::bad_request(
                "a watch needs either parameters key=TOPIC/KEY, or one prefix=TOPIC/PREFIX",
            )),
        }
    }

    fn selected_keys(&self, token: &Token, parameters: &[Vec<u8>]) -> Result<Selection, Refusal> {
        let count_max = self.service.config.limits.request_records;
        if parameters.len() > count_max {
            return Err(Refusal::too_large(format!(
                "a stream may have at most {count_max} keys"
            )));
        }

        let mut keys = Vec::new();
        for parameter in parameters {
            let (topic, key) = split_topic(parameter)?;
            let topic = self.readable(token, topic, Target::Key(key))?;
            keys.push(TopicKey {
                topic,
                key: Bytes::copy_from_slice(key),
            });
        }
        Ok(Selection::Keys(keys))
    }

    /// Returns the topic's name if the token may read `target` there, and the server exposes the topic.
    fn readable(
        &self,
        token: &Token,
        topic: &str,
        target: Target<'_>,
    ) -> Result<TopicName, Refusal> {
        if let Target::Key(bytes) | Target::Prefix(bytes) = target
            && bytes.len() > KEY_BYTES_MAX
        {
            return Err(Refusal::too_large(format!(
                "a key or prefix may have at most {KEY_BYTES_MAX} bytes"
            )));
        }

        token.grants.check(Permission::Read, topic, target)?;
        self.exposed(topic)
    }

    fn exposed(&self, topic: &str) -> Result<TopicName, Refusal> {
        match TopicName::new(topic) {
            Ok(name) if self.service.config.topic(&name).is_some() => Ok(name),
            Ok(_) | Err(_) => Err(Refusal::unknown_topic(format!(
                "this server does not expose the topic '{topic}'"
            ))),
        }
    }

    async fn perform(&self, admitted: Admitted, body: Vec<u8>) -> Result<Reply, Refusal> {
        let Admitted {
            token,
            user,
            operation,
        } = admitted;
        let service = &self.service;

        // The token may have expired while the body was arriving.
        service.tokens.time_left(&token.bearer)?;

        match operation {
            Operation::Write {
                topic,
                content,
                deadline_ms,
            } => {
                service.metrics.count_request("write");
                let now = service.env.clock.now();
                user.posted_bytes.check(now)?;
                user.posted_bytes.charge(body.len(), now);

                writing::post(service, &token, &topic, body, content, deadline_ms)
                    .await
                    .map(Reply::Document)
            }
            Operation::Get(wanted) => {
                service.metrics.count_request("get");
                // A get may wait for its turn, and nothing would account for this memory.
                drop(body);

                let document = Box::pin(get::latest(service, &user, &wanted)).await?;
                service.tokens.time_left(&token.bearer)?;
                Ok(Reply::Document(document))
            }
            Operation::Watch(selection) => {
                service.metrics.count_request("watch");
                stream::open(service, &token.bearer, selection).map(Reply::Events)
            }
        }
    }

    fn refuse(&self, refusal: &Refusal, is_watch: bool) -> Reply {
        self.note_refusal(refusal.code);

        // An `EventSource` never reconnects after an error status.
        if is_watch && refusal.is_retriable() {
            return Reply::Events(stream::refused(&self.service, refusal));
        }
        Reply::Document(refusal.document())
    }
}

fn library_file(path: &str) -> Option<Document> {
    let (content_type, text) = match path {
        "/v1/floe.js" => (
            "text/javascript; charset=utf-8",
            include_str!("../assets/floe.js"),
        ),
        "/v1/floe.d.ts" => (
            "text/plain; charset=utf-8",
            include_str!("../assets/floe.d.ts"),
        ),
        _ => return None,
    };

    let lifetime = HeaderValue::from_static("public, max-age=3600");
    Some(Document::new(StatusCode::OK, content_type, text).with(CACHE_CONTROL, lifetime))
}

fn deadline_of_post(head: &Request) -> Result<Option<i64>, Refusal> {
    let deadline_ms = head.header("deadline-ms").map(str::parse).transpose();
    deadline_ms.map_err(|_| {
        Refusal::bad_request("the header Deadline-Ms must be whole milliseconds since the epoch")
    })
}

fn key_of_get(head: &Request) -> Result<Vec<u8>, Refusal> {
    // Invalid hexadecimal text becomes `None`, so that it still counts as a parameter.
    let mut keys: Vec<_> = head.parameter_bytes("key").map(Some).collect();
    let hex_keys = head.parameters("key_hex");
    keys.extend(hex_keys.iter().map(|text| bytes_from_hex(text)));

    match keys.pop() {
        Some(Some(key)) if keys.is_empty() => Ok(key),
        _ => Err(Refusal::bad_request(
            "a get needs exactly one valid parameter key or key_hex",
        )),
    }
}

/// Splits at the first slash, which no topic name contains.
fn split_topic(parameter: &[u8]) -> Result<(&str, &[u8]), Refusal> {
    if let Some(slash) = parameter.iter().position(|&byte| byte == b'/')
        && let Ok(topic) = str::from_utf8(&parameter[..slash])
    {
        return Ok((topic, &parameter[slash + 1..]));
    }

    Err(Refusal::bad_request(
        "a watched key or prefix begins with its topic and a slash, as in positions/delivery-17",
    ))
}
