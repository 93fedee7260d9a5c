//! The task that broadcasts events to all browsers that show the map.

use std::time::Duration;

use floe_env::Env;
use floe_web::Event;
use serde_json::json;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use super::MAP_GROUP;
use super::places::{CourierPositions, stride};
use crate::DemoOptions;
use crate::story::PARTITIONS;
use crate::strip::{BAR, LatencyChart};

/// Between two events with who moved.
const TICK: Duration = Duration::from_millis(100);

/// One browser's stream.
pub(super) type Viewer = mpsc::Sender<Event>;

pub(super) struct Viewers {
    env: Env,
    /// What stays the same during a run.
    story: Event,
    places: watch::Receiver<CourierPositions>,
    strip: watch::Receiver<LatencyChart>,
    news: watch::Receiver<Event>,
    viewers: Vec<Viewer>,
    /// The change counters of the courier positions and of the latency chart at the last update that was sent to all
    /// browsers.
    told: (u64, u64),
}

impl Viewers {
    pub(super) fn new(
        env: Env,
        options: &DemoOptions,
        places: watch::Receiver<CourierPositions>,
        strip: watch::Receiver<LatencyChart>,
        news: watch::Receiver<Event>,
    ) -> Self {
        let story = json!({
            "couriers": options.couriers,
            "partitions": PARTITIONS,
            "map_group": MAP_GROUP,
            "speed": options.speed,
            "every": stride(options.couriers),
            "bar_ms": u64::try_from(BAR.as_millis()).unwrap_or(u64::MAX),
        });
        Self {
            env,
            story: Event::json("story", &story),
            places,
            strip,
            news,
            viewers: Vec::new(),
            told: (0, 0),
        }
    }

    /// Sends updates to the browsers until the `news` channel closes. The channel's last event is still sent to every
    /// browser.
    pub(super) async fn run(mut self, mut arriving: mpsc::Receiver<Viewer>) {
        let mut timer = tokio::time::interval(TICK);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(viewer) = arriving.recv() => self.welcome(viewer),
                changed = self.news.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let news = self.news.borrow_and_update().clone();
                    self.tell(&news);
                }
                _ = timer.tick(), if !self.viewers.is_empty() => {
                    let (changes, told) = self.changes_since(self.told);
                    self.told = told;
                    self.tell(&changes);
                }
            }
        }
    }

    /// Sends the complete current state to a newly connected browser.
    fn welcome(&mut self, viewer: Viewer) {
        let (everything, _) = self.changes_since((0, 0));
        let news = self.news.borrow().clone();
        let first = [self.story.clone(), everything, news];
        if first
            .into_iter()
            .all(|event| viewer.try_send(event).is_ok())
        {
            self.viewers.push(viewer);
        }
    }

    /// Sends an event to all browsers. A browser that has fallen behind is disconnected, and receives the map's full
    /// state when it reconnects.
    fn tell(&mut self, event: &Event) {
        self.viewers
            .retain(|viewer| viewer.try_send(event.clone()).is_ok());
    }

    fn changes_since(&self, (places, strip): (u64, u64)) -> (Event, (u64, u64)) {
        let (moves, places) = self.places.borrow().changed_since(places);
        let (bars, strip) = self.strip.borrow().changed_since(strip);
        let at_ms = u64::try_from(self.env.clock.now().as_millis()).unwrap_or(u64::MAX);
        let changes = json!({ "at": at_ms, "moves": moves, "bars": bars });
        (Event::json("tick", &changes), (places, strip))
    }
}
