//! The live map: a web page that shows couriers, groups and nodes, with buttons to pause a group and to kill
//! a node.
//!
//! The demo process serves the page, so that the page stays available when any node fails. The map shows the
//! positions that the consumer group [`MAP_GROUP`] has read, so pausing that group freezes the map. One task serves all
//! browsers.

mod customers;
mod follow;
mod places;
mod streets;
mod viewers;

use std::io;

use floe_apps::AppServer;
use floe_client::Client;
use floe_env::{Env, Listener};
use floe_web::{Answer, Assets, Document, Event, Guards, Handler, Method, Request, Server};
use floe_web::{StatusCode, assets};
use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use self::customers::Customers;
pub(crate) use self::customers::TRACKED_COURIERS;
use self::follow::Follower;
pub(crate) use self::places::CourierPositions;
use self::streets::Streets;
use self::viewers::{Viewer, Viewers};
use crate::controls::{Action, ControlError, ControlRequest};
use crate::strip::LatencyChart;
use crate::{DemoError, DemoOptions, Report, Snapshot};

/// The consumer group whose positions the map shows.
pub(crate) const MAP_GROUP: &str = "customer-ui";
const PAGE: &[(&str, &[u8])] = assets![
    "index.html",
    "map.css",
    "main.js",
    "city.js",
    "strip.js",
    "cards.js",
    "follow.js",
    "zoom.js",
    "icon.svg",
    "customer.html",
    "customer.css",
    "customer.js",
];
/// How many events a browser may fall behind before it is disconnected and must reconnect.
const EVENTS_MAX: usize = 64;
/// The capacity of the queue of button presses.
const ORDERS_MAX: usize = 16;

/// Listens on `addr`, or on a free port of the same host if that port is in use.
pub(crate) async fn listen(env: &Env, addr: &str) -> io::Result<Box<dyn Listener>> {
    match env.net.listen(addr).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
            env.net.listen(&format!("{host}:0")).await
        }
        outcome => outcome,
    }
}

/// The URL at which a browser on this machine reaches the listener.
pub(crate) fn url_of(listener: &dyn Listener) -> String {
    format!("http://{}", local_addr(listener))
}

/// The address of the listener, with the loopback address in place of a wildcard.
pub(crate) fn local_addr(listener: &dyn Listener) -> std::net::SocketAddr {
    let mut addr = listener.local_addr();
    if addr.ip().is_unspecified() {
        addr.set_ip(match addr {
            std::net::SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            std::net::SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        });
    }
    addr
}

/// A map that is served.
pub(crate) struct Map {
    server: Server,
    app_server: AppServer,
    news: watch::Sender<Event>,
    places: watch::Sender<CourierPositions>,
    tasks: JoinSet<()>,
}

impl Map {
    /// Starts serving the map. The returned receiver yields the button presses.
    pub(crate) async fn start(
        env: &Env,
        listener: Box<dyn Listener>,
        options: &DemoOptions,
        client: Client,
        strip: watch::Receiver<LatencyChart>,
    ) -> Result<(Self, mpsc::Receiver<ControlRequest>), DemoError> {
        let map_addr = listener.local_addr();
        let (customers, app_server) =
            Customers::start(env, client.clone(), map_addr, options).await?;

        let streets = Streets::helsinki().expect("the bundled extract is tested");
        let places = watch::Sender::new(CourierPositions::new(streets.frame(), options.couriers));
        let news = watch::Sender::new(Event::new("news", "null"));
        let (arrivals, arriving) = mpsc::channel(ORDERS_MAX);
        let (orders, ordered) = mpsc::channel(ORDERS_MAX);
        let mut tasks = JoinSet::new();
        let viewers = Viewers::new(
            env.clone(),
            options,
            places.subscribe(),
            strip,
            news.subscribe(),
        );
        tasks.spawn(viewers.run(arriving));
        let (followers, following) = mpsc::channel(ORDERS_MAX);
        tasks.spawn(follow::run(client, following, news.subscribe()));
        let host = options.map.rsplit_once(':').map_or("", |(host, _)| host);
        let guards = Guards {
            hosts: vec![host.to_owned()],
            hosts_advice: "use its IP address, or start the demo with --map NAME:PORT",
            takes_any_host: |_| false,
        };
        let assets = Assets::new(PAGE)
            .with("streets.json", streets.into_json())
            .trusting_port(app_server.local_addr().port());
        let pages = Pages {
            customers,
            arrivals,
            followers,
            orders,
        };
        let server = Server::start(listener, pages, assets, guards, env);
        let map = Self {
            server,
            app_server,
            news,
            places,
            tasks,
        };
        Ok((map, ordered))
    }

    /// Returns the positions that the map shows, for the consumer group that updates them.
    pub(crate) fn positions(&self) -> watch::Sender<CourierPositions> {
        self.places.clone()
    }

    /// Shows where the story stands.
    pub(crate) fn show(&self, snapshot: &Snapshot) {
        self.news.send_replace(Event::json("state", snapshot));
    }

    /// Tells the browsers that the couriers have stopped and the results are being verified.
    pub(crate) fn show_judging(&self) {
        self.news.send_replace(Event::new("judging", "null"));
    }

    /// Shows the demo's final report in the browsers, if there is a report, and closes the browsers' connections.
    pub(crate) async fn end(mut self, report: Option<&Report>) {
        if let Some(report) = report {
            self.news.send_replace(Event::json("report", report));
        }
        drop(self.news);
        while self.tasks.join_next().await.is_some() {}
        self.server.shutdown().await;
        self.app_server.shutdown().await;
    }
}

struct Pages {
    customers: Customers,
    arrivals: mpsc::Sender<Viewer>,
    followers: mpsc::Sender<Follower>,
    orders: mpsc::Sender<ControlRequest>,
}

impl Handler for Pages {
    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            let parts = request.parts();
            let action = match parts.as_slice() {
                [""] if request.is_read_only() => return Answer::Asset("index.html"),
                ["api", "events"] if request.is_read_only() => return self.events().await,
                ["api", "couriers", courier] if request.is_read_only() => {
                    return self.follow(courier).await;
                }
                ["customer"] if request.is_read_only() => return Answer::Asset("customer.html"),
                ["api", "delivery"] if request.is_read_only() => {
                    return self.customers.assign().await.into();
                }
                ["api", "deliveries", delivery, "token"] if request.is_read_only() => {
                    return self.customers.token(delivery).into();
                }
                ["" | "customer"]
                | ["api", "events" | "delivery"]
                | ["api", "couriers", _]
                | ["api", "deliveries", _, "token"] => {
                    return Document::not_allowed("GET, HEAD").into();
                }
                ["api", "nodes", node, "kill"] => match node.parse() {
                    Ok(node) => Action::Kill { node },
                    Err(_) => return not_found(),
                },
                ["api", "groups", group, what @ ("pause" | "resume")] => Action::Pause {
                    group: (*group).to_owned(),
                    is_paused: *what == "pause",
                },
                _ => return not_found(),
            };
            if request.method() != Method::POST {
                return Document::not_allowed("POST").into();
            }
            match self.order(action).await {
                Ok(()) => Document::json(StatusCode::OK, &json!({})).into(),
                Err(refusal @ (ControlError::NoNode(_) | ControlError::NoGroup(_))) => {
                    Document::error(StatusCode::NOT_FOUND, "not_found", refusal).into()
                }
                Err(refusal @ (ControlError::NodeAway(_) | ControlError::Over)) => {
                    Document::error(StatusCode::CONFLICT, "not_now", refusal).into()
                }
            }
        })
    }
}

impl Pages {
    async fn events(&self) -> Answer {
        let (viewer, events) = mpsc::channel(EVENTS_MAX);
        // If the task that serves the browsers has stopped, this send fails and drops `viewer`, which ends the
        // browser's event stream immediately.
        drop(self.arrivals.send(viewer).await);
        Answer::Events(events)
    }

    async fn follow(&self, courier: &str) -> Answer {
        let Ok(courier) = courier.parse() else {
            return not_found();
        };
        let (events, answer) = mpsc::channel(1);
        // If the demo has ended, this send fails and drops `events`, which ends the stream.
        drop(self.followers.send(Follower { courier, events }).await);
        Answer::Events(answer)
    }

    async fn order(&self, action: Action) -> Result<(), ControlError> {
        let (outcome, told) = oneshot::channel();
        let order = ControlRequest { action, outcome };
        self.orders
            .send(order)
            .await
            .map_err(|_| ControlError::Over)?;
        told.await.unwrap_or(Err(ControlError::Over))
    }
}

fn not_found() -> Answer {
    Document::error(StatusCode::NOT_FOUND, "not_found", "no such page").into()
}
