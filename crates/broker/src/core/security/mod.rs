//! The shared state of authentication, authorization, quotas and auditing.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::features::security::access_log::AccessLog;
use crate::features::security::audit_log::AuditLog;
use crate::features::security::logins::Logins;
use crate::features::security::quota_meters::QuotaMeters;

#[derive(Default)]
pub(crate) struct SecurityState {
    pub(crate) access_log: AccessLog,
    pub(crate) audit_log: AuditLog,
    pub(crate) logins: Logins,
    pub(crate) quota_meters: QuotaMeters,
    pub(crate) tokens: TokenState,
    /// The result of the last search for ACLs that can never match.
    pub(crate) ineffective_acls: Mutex<IneffectiveAcls>,
}

/// The state of single sign-on. Only the task in `security/token_keys.rs` changes it.
#[derive(Default)]
pub(crate) struct TokenState {
    /// Whether the node has compared its clock with the other nodes' clocks since it started.
    pub(crate) is_time_known: watch::Sender<bool>,
    /// Whether the node has had keys at any time since it started.
    pub(crate) had_keys: AtomicBool,
    /// When the node's latest download began, if the metadata has its keys or newer ones.
    pub(crate) stored_download: watch::Sender<Option<Duration>>,
    /// Wakes the task when a login has caused a download.
    pub(crate) has_downloaded: Notify,
}

/// The stored ACLs that can never match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IneffectiveAcls {
    /// The version of the users and ACLs that was searched.
    pub(crate) version: u64,
    pub(crate) count: usize,
    /// The first few of them, each with its cause.
    pub(crate) first: Vec<String>,
}
