//! The shared state of authentication, authorization, quotas and auditing.

pub(super) mod access_log;
pub(super) mod audit_log;
pub(super) mod logins;
pub(super) mod quota_meters;
