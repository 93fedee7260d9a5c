//! Builds the API's JSON responses that list the consumer groups and describe a single group.

use std::time::Duration;

use floe_client::GroupDescription;
use floe_web::{Document, Request};
use serde::Serialize;
use serde_json::json;

use super::list::{Page, contains};
use super::{Api, alive};
use crate::documents::{GroupDocument, GroupRow, oldest_unread, phase_name};
use crate::error::ApiError;
use crate::lag::GroupLag;
use crate::snapshot::{GroupSnapshot, ask_ends};

impl Api {
    pub(super) async fn groups(&self, request: &Request) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let search = request.parameter("search").unwrap_or_default();
        let found = snapshot.groups.iter();
        let mut found: Vec<_> = found
            .filter(|group| contains(group.group.as_str(), &search))
            .collect();
        let sort = request.parameter("sort").unwrap_or_default();
        match sort.as_str() {
            "" | "lag" => found.sort_by_key(|group| rank(group)),
            "name" => {}
            _ => return Err(ApiError::invalid("sort must be lag or name")),
        }
        let page = Page::of(request, &found, |group| group.group.to_string())?;
        let rows: Vec<_> = page
            .rows
            .iter()
            .map(|group| GroupView::new(group))
            .collect();
        Ok(self.document(
            &snapshot,
            json!({
                "groups": rows,
                "total": found.len(),
                "next": page.next,
                "groups_missing": snapshot.groups_missing,
            }),
        ))
    }

    pub(super) async fn group(&self, name: &str) -> Result<Document, ApiError> {
        let admin = self.admin().await?;
        let snapshot = self.snapshot().await?;
        let seen = snapshot
            .groups
            .iter()
            .find(|group| group.group.as_str() == name);
        let admin = admin.timeout(Duration::from_secs(2));
        let group: GroupDescription = match (admin.describe_group(name).await, seen) {
            (Ok(group), _) => group,
            (Err(error), Some(seen)) if error.is_retriable() => {
                // The group exists but its coordinator is unavailable. Show the group with an unknown lag.
                let mut view = GroupView::new(seen);
                view.behind = GroupLag::unknown(format!("its coordinator is unreachable: {error}"));
                let document = json!({ "group": null, "behind": view, "history": [] });
                return Ok(self.document(&snapshot, document));
            }
            (Err(error), _) => return Err(ApiError::from(error)),
        };
        let ends = ask_ends(&admin, &alive(&snapshot), &snapshot.topics).await;
        let mut document = GroupDocument::new(&group, &snapshot.topics, &ends);
        let now_ms = self.poller.env.clock.wall_ms();
        oldest_unread(
            &admin,
            &snapshot.cluster.nodes,
            &snapshot.topics,
            &mut document,
            now_ms,
        )
        .await;
        let history = {
            let memory = self.poller.memory.lock();
            let past = memory.groups.get(&group.group);
            let points = past.map(|past| past.points.history.clone());
            points.unwrap_or_default()
        };
        let history = history
            .into_iter()
            .map(|(at, point)| (at, point.lag as f64));
        Ok(self.document(
            &snapshot,
            json!({
                "group": document,
                "behind": seen.map(GroupView::new),
                "history": self.chart(history),
            }),
        ))
    }
}

/// The sort key of a group: highest time lag first, then unknown lag, then no lag, and unused groups last.
pub(super) fn rank(group: &GroupSnapshot) -> (u8, i64, i64) {
    let GroupLag { lag, lag_ms, .. } = &group.behind;
    let (lag, lag_ms) = (lag.unwrap_or(0), lag_ms.unwrap_or(0));
    let class = match group.behind.lag {
        _ if group.is_unused => 3,
        None => 1,
        Some(0) => 2,
        Some(_) => 0,
    };
    (class, -lag_ms, -lag)
}

/// A row of the group list, including the lag.
#[derive(Serialize)]
pub(super) struct GroupView {
    #[serde(flatten)]
    row: GroupRow,
    #[serde(flatten)]
    pub(super) behind: GroupLag,
    unused: bool,
}

impl GroupView {
    pub(super) fn new(group: &GroupSnapshot) -> Self {
        Self {
            row: GroupRow {
                group: group.group.to_string(),
                phase: phase_name(group.phase),
                members: group.members,
            },
            behind: group.behind.clone(),
            unused: group.is_unused,
        }
    }
}
