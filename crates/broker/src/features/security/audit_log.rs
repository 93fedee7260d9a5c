//! Writes audit events as structured log lines with the target `audit`.
//!
//! Invariants:
//! - Changes are never rate-limited.
//! - Denials and failed authentications have separate rate limits, each per client and per node, so one noisy
//!   client does not hide the others. A summary reports how many lines were suppressed.
//! - Text from clients appears only in string fields, which the log formatter escapes, and has a bounded length.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use floe_access::{Principal, Protocol};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The period over which the rate limits apply.
const WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of audit lines of one kind that are written per `WINDOW`, for all clients together.
const LINES_MAX: u32 = 1000;
/// The longest field, in bytes.
pub(super) const FIELD_BYTES_MAX: usize = 4096;

/// Who caused an event.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) principal: String,
    /// Whether the principal's name comes from a token, and therefore does not identify a stored user.
    has_token: bool,
    pub(crate) address: IpAddr,
    pub(crate) protocol: Protocol,
}

impl From<&Principal> for Origin {
    fn from(principal: &Principal) -> Self {
        Self {
            principal: principal.to_string(),
            has_token: principal.token.is_some(),
            address: principal.address,
            protocol: principal.protocol,
        }
    }
}

/// One line of the audit log.
pub(crate) struct AuditLine<'a> {
    pub(crate) origin: &'a Origin,
    pub(crate) action: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) details: &'a str,
    pub(crate) outcome: &'static str,
    pub(crate) reason: &'a str,
}

/// Writes a line. A macro is needed because the level of a tracing event must be a constant.
macro_rules! write_line {
    ($level:ident, $event:expr, $line:expr $(, $name:ident = $value:expr)?) => {
        tracing::$level!(
            target: "audit",
            event = $event,
            principal = field(&$line.origin.principal),
            token = $line.origin.has_token.then_some(true),
            address = %$line.origin.address,
            protocol = $line.origin.protocol.name(),
            action = field($line.action),
            resource = field($line.resource),
            details = field($line.details),
            $($name = $value,)?
            outcome = $line.outcome,
            reason = field($line.reason),
            "audit"
        )
    };
}

impl AuditLine<'_> {
    pub(crate) fn write_change(&self) {
        write_line!(info, "change", self);
    }

    /// Writes a list that belongs to a change. It takes as many lines as it needs, and no entry spans two.
    pub(crate) fn write_list(&self, event: &'static str, entries: &[String]) {
        let parts = join_in_parts(entries);

        for (number, details) in (1..).zip(&parts) {
            let part = format!("{number}/{}", parts.len());
            let line = AuditLine { details, ..*self };
            write_line!(info, event, line, part = part.as_str());
        }
    }
}

/// Joins entries with spaces, into texts that each fit into a field.
fn join_in_parts(entries: &[String]) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();

    for entry in entries {
        debug_assert!(entry.len() <= FIELD_BYTES_MAX);
        match parts.last_mut() {
            Some(part) if part.len() + 1 + entry.len() <= FIELD_BYTES_MAX => {
                part.push(' ');
                part.push_str(entry);
            }
            Some(_) | None => parts.push(entry.clone()),
        }
    }
    parts
}

/// Truncates a field. An empty field is omitted.
fn field(text: &str) -> Option<&str> {
    let text = floe_model::truncated(text, FIELD_BYTES_MAX);
    (!text.is_empty()).then_some(text)
}

/// The kinds of rate-limited events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rejection {
    Authentication,
    Denial,
}

impl Rejection {
    fn event(self) -> &'static str {
        match self {
            Self::Authentication => "authentication",
            Self::Denial => "denial",
        }
    }

    /// Lines per window from one client.
    fn client_lines_max(self) -> u32 {
        match self {
            Self::Authentication => 100,
            Self::Denial => 50,
        }
    }
}

/// Identifies a client for rate limiting: its IP address, and its principal if it has authenticated. The name of an
/// unauthenticated client is not used, because such a client can claim any name.
type Client = (IpAddr, Option<String>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Count {
    written: u32,
    suppressed: u64,
}

/// The numbers of written and suppressed audit lines for one kind of event, in the current rate limit window.
#[derive(Debug, Default)]
struct Window {
    /// The counts for all clients together. `total.suppressed` covers only the clients that have no entry in `clients`.
    total: Count,
    /// The counts per client. A client is added when its first audit line is written, so the map has at most
    /// [`LINES_MAX`] entries.
    clients: BTreeMap<Client, Count>,
}

impl Window {
    fn admits(&mut self, client: Client, client_lines_max: u32) -> bool {
        if self.total.written >= LINES_MAX {
            let count = self.clients.get_mut(&client);
            count.unwrap_or(&mut self.total).suppressed += 1;
            return false;
        }
        let count = self.clients.entry(client).or_default();
        if count.written >= client_lines_max {
            count.suppressed += 1;
            return false;
        }
        count.written += 1;
        self.total.written += 1;
        true
    }

    fn write_summary(&self, kind: Rejection) {
        let clients = self.clients.iter();
        let clients = clients.map(|(client, count)| (Some(client), count.suppressed));
        let all = clients.chain([(None, self.total.suppressed)]);
        for (client, suppressed) in all.filter(|&(_, suppressed)| suppressed > 0) {
            tracing::warn!(
                target: "audit",
                event = kind.event(),
                principal = client.and_then(|(_, principal)| principal.as_deref()),
                address = client.map(|(address, _)| tracing::field::display(address)),
                outcome = "suppressed",
                suppressed,
                "audit"
            );
        }
    }
}

/// The rate limiter of a node's audit log.
#[derive(Debug, Default)]
pub(crate) struct AuditLog {
    windows: Mutex<BTreeMap<Rejection, Window>>,
    window_started: Notify,
}

impl AuditLog {
    /// Writes a denial or a failed authentication, unless its rate limit is exceeded.
    pub(crate) fn write_rejection(&self, kind: Rejection, line: &AuditLine<'_>) {
        let principal = (kind == Rejection::Denial).then(|| line.origin.principal.clone());
        let mut windows = self.windows.lock();
        if windows.is_empty() {
            self.window_started.notify_one();
        }
        let window = windows.entry(kind).or_default();
        let is_admitted = window.admits((line.origin.address, principal), kind.client_lines_max());
        drop(windows);
        if is_admitted {
            write_line!(warn, kind.event(), line);
        }
    }

    /// At the end of each rate limit window, logs how many audit lines were suppressed. Runs until the future is
    /// dropped, and logs the counts of the last window at that point.
    pub(crate) async fn run(&self) {
        loop {
            self.window_started.notified().await;
            let _end = WindowEnd(self);
            tokio::time::sleep(WINDOW).await;
        }
    }
}

/// A guard that ends the audit log's current rate limit window when the guard is dropped.
struct WindowEnd<'a>(&'a AuditLog);

impl Drop for WindowEnd<'_> {
    fn drop(&mut self) {
        let windows = std::mem::take(&mut *self.0.windows.lock());
        for (kind, window) in windows {
            window.write_summary(kind);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(number: u32) -> Client {
        (IpAddr::V4(number.into()), None)
    }

    #[test]
    fn a_flood_from_one_client_is_counted_and_does_not_hide_another() {
        let mut window = Window::default();
        let written = (0..5000).filter(|_| window.admits(client(1), 50)).count();
        assert_eq!((written, window.clients[&client(1)].suppressed), (50, 4950));
        assert!(window.admits(client(2), 50));
    }

    #[test]
    fn a_flood_from_many_clients_is_counted_in_bounded_memory() {
        let mut window = Window::default();
        let written = (0..5000).filter(|&n| window.admits(client(n), 50)).count();
        assert_eq!((written, window.clients.len()), (1000, 1000));
        assert_eq!(window.total.suppressed, 4000);
    }

    #[test]
    fn a_long_field_is_cut_at_a_character_boundary() {
        let long = "€".repeat(FIELD_BYTES_MAX);
        assert_eq!(field(&long).map(str::len), Some(FIELD_BYTES_MAX / 3 * 3));
        assert_eq!(field(""), None);
    }

    #[test]
    fn a_long_list_is_split_between_its_entries_and_loses_none() {
        let entries: Vec<_> = (0..5000).map(|n| format!("orders,{n},17")).collect();
        let parts = join_in_parts(&entries);

        assert!(parts.len() > 1 && parts.iter().all(|it| field(it) == Some(it.as_str())));
        assert_eq!(parts.join(" "), entries.join(" "));
        assert!(join_in_parts(&[]).is_empty());
    }
}
