//! HTTPS and Kafka clients of the production cluster, which trust its CA.

use floe_env::{Env, ReservedPort};
use floe_tls::client_env;
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::Runtime;

use super::site::{KAFKA, Site};
use crate::closed_node::{kafka_login, kafka_topics, over_tls, read_to_end};

/// A client that is anonymous, or has the password of one of the page's users.
pub(super) struct Caller<'a> {
    pub(super) site: &'a Site,
    pub(super) user: Option<&'a str>,
}

/// An HTTP response.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) text: String,
}

fn machine(site: &Site) -> Env {
    client_env(&Env::real().unwrap(), &site.path("ca.pem")).unwrap()
}

impl Caller<'_> {
    pub(super) fn get(&self, port: &ReservedPort, path: &str) -> Response {
        self.send(port, &format!("GET {path}"), "")
    }

    pub(super) fn post(&self, port: &ReservedPort, path: &str, body: &str) -> Response {
        self.send(port, &format!("POST {path}"), body)
    }

    fn send(&self, port: &ReservedPort, target: &str, body: &str) -> Response {
        let request = format!(
            "{target} HTTP/1.0\r\nHost: localhost\r\n{}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.authorization(),
            body.len()
        );

        let text = Runtime::new().unwrap().block_on(async {
            let mut stream = over_tls(&machine(self.site), port).await;
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            read_to_end(stream).await
        });

        let status = text.split(' ').nth(1).expect(&text).parse().unwrap();
        Response { status, text }
    }

    /// The header line with the user's credentials, if there is a user.
    fn authorization(&self) -> String {
        let Some(user) = self.user else {
            return String::new();
        };

        let encode = format!("printf {user}:%s $(cat {user}.password) | base64");
        let basic = self.site.run(&encode);
        format!("Authorization: Basic {}\r\n", basic.trim_end())
    }
}

/// The metadata that a node gives to a Kafka client of `user`, as far as it is text.
pub(super) fn kafka_metadata(site: &Site, id: usize, user: &str) -> String {
    Runtime::new().unwrap().block_on(async {
        let machine = machine(site);
        let password = site.password(user);
        let stream = kafka_login(&machine, site.port(id, KAFKA), user, &password).await;
        kafka_topics(&mut stream.expect("an accepted password")).await
    })
}
