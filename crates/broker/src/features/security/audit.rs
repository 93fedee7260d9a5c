//! Records administrative changes, failed authentications and denials, for the listeners of all protocols.
//!
//! Invariant: a change that was started is logged exactly once. If its handler is cancelled, for example because
//! the client disconnected, the outcome is logged as unknown.

use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::sync::Arc;

use floe_access::{Principal, Protocol};

use super::Security;
use crate::error::Error;
use crate::features::security::audit_log::{AuditLine, FIELD_BYTES_MAX, Origin, Rejection};

/// The outcome of a change that was refused.
const FAILURE: &str = "failure";

/// Periodically logs how many audit lines were suppressed by rate limits. Runs until the future is dropped.
pub(crate) async fn run(security: Arc<Security>) {
    security.audit_log.run().await;
}

/// An authorized administrative change that is in progress. It is logged when the value is dropped.
#[must_use = "create it before the change, and record the outcome afterwards"]
pub struct AuditedChange {
    /// `None` if nothing is to be logged.
    origin: Option<Origin>,
    action: &'static str,
    resource: String,
    details: String,
    /// The offsets that the change replaces or deletes, as `TOPIC,PARTITION,OFFSET`.
    replaced_offsets: Vec<String>,
    /// The offsets that it sets, in the same form. They are listed only if `details` has no room for them.
    new_offsets: Vec<String>,
    outcome: &'static str,
    reason: String,
}

impl AuditedChange {
    /// Starts the record of a change.
    pub fn begin(principal: &Principal, action: &'static str, resource: impl Display) -> Self {
        Self {
            origin: Some(principal.into()),
            action,
            resource: resource.to_string(),
            details: String::new(),
            replaced_offsets: Vec::new(),
            new_offsets: Vec::new(),
            outcome: "unknown",
            reason: "the request ended before its result was known".to_owned(),
        }
    }

    /// Adds a parameter of the change to the audit record. `value` is written to the log, so it must not be a secret.
    pub fn with(mut self, name: &str, value: impl Debug) -> Self {
        if !self.details.is_empty() {
            self.details.push(' ');
        }
        self.details.push_str(&format!("{name}={value:?}"));
        self
    }

    /// Adds a parameter of the change to the audit record, if `value` is `Some`.
    pub fn with_some(self, name: &str, value: Option<impl Debug>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Adds topic settings. The value of an unknown setting is omitted, because it could be a password.
    pub fn with_settings<'a>(
        self,
        settings: impl IntoIterator<Item = (&'a String, impl Debug)>,
    ) -> Self {
        settings.into_iter().fold(self, |change, (name, value)| {
            match floe_metadata::setting(name) {
                Some(_) => change.with(name, value),
                None => change.with("unknown_setting", name),
            }
        })
    }

    /// Adds the offsets with which the change can be undone. They are logged unless it fails.
    pub(crate) fn with_replaced_offsets(mut self, entries: Vec<String>) -> Self {
        self.replaced_offsets.extend(entries);
        self
    }

    /// Adds a complete list of the offsets that are among the parameters, in case those are cut off.
    pub(crate) fn with_new_offsets(mut self, entries: Vec<String>) -> Self {
        self.new_offsets.extend(entries);
        self
    }

    /// Suppresses the audit line if the request changes nothing, as in a dry run.
    pub fn unless(mut self, is_no_change: bool) -> Self {
        self.origin.take_if(|_| is_no_change);
        self
    }

    /// Writes the audit record with `result` as its outcome, and returns `result` unchanged.
    ///
    /// # Errors
    /// The error of `result`.
    pub fn record<T>(self, result: Result<T, Error>) -> Result<T, Error> {
        self.record_ref(&result);
        result
    }

    /// Writes the audit record with `result` as its outcome. If `result` is a retriable error, the change may still
    /// take effect.
    pub fn record_ref<T, E: Clone + Into<Error>>(self, result: &Result<T, E>) {
        match result.as_ref().map_err(|error| error.clone().into()) {
            Ok(_) => self.succeeded(),
            Err(failure) if failure.is_retriable() => {
                self.left_unknown(failure);
            }
            Err(failure) => self.failed(failure),
        }
    }

    /// Logs that the change took effect.
    pub fn succeeded(self) {
        self.finish("success", "");
    }

    /// Logs that the change was refused.
    pub fn failed(self, reason: impl Display) {
        self.finish(FAILURE, reason);
    }

    /// Logs that the change may or may not take effect.
    pub fn left_unknown(self, reason: impl Display) {
        self.finish("unknown", reason);
    }

    fn finish(mut self, outcome: &'static str, reason: impl Display) {
        (self.outcome, self.reason) = (outcome, reason.to_string());
    }
}

impl Drop for AuditedChange {
    fn drop(&mut self) {
        if let Some(origin) = &self.origin {
            let line = AuditLine {
                origin,
                action: self.action,
                resource: &self.resource,
                details: &self.details,
                outcome: self.outcome,
                reason: &self.reason,
            };
            line.write_change();

            if self.outcome == FAILURE {
                return;
            }
            line.write_list("replaced_offsets", &self.replaced_offsets);
            if self.details.len() > FIELD_BYTES_MAX {
                line.write_list("new_offsets", &self.new_offsets);
            }
        }
    }
}

impl Security {
    /// Logs that a principal was denied an action.
    pub(crate) fn audit_denial(
        &self,
        principal: &Principal,
        action: &str,
        resource: &str,
        reason: &str,
    ) {
        let line = AuditLine {
            origin: &principal.into(),
            action,
            resource,
            details: "",
            outcome: "denied",
            reason,
        };
        self.audit_log.write_rejection(Rejection::Denial, &line);
    }

    /// Logs a failed authentication. `claimed_user` is the user name that the client sent, if the client sent one
    /// before the failure.
    pub(crate) fn audit_failed_authentication(
        &self,
        protocol: Protocol,
        address: IpAddr,
        claimed_user: Option<&str>,
        reason: &str,
    ) {
        let mut origin = Origin::from(&Principal::anonymous(address).via(protocol));
        if let Some(user) = claimed_user {
            origin.principal = format!("User:{user}");
        }
        let line = AuditLine {
            origin: &origin,
            action: "authenticate",
            resource: "",
            details: "",
            outcome: "failure",
            reason,
        };
        let log = &self.audit_log;
        log.write_rejection(Rejection::Authentication, &line);
    }
}
