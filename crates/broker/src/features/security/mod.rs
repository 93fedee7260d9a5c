//! Authentication, ACL checks, quotas and the audit log, for the listeners of all protocols.

pub(crate) mod access_log;
pub(crate) mod audit;
pub(crate) mod audit_log;
pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod changes;
pub(crate) mod enforcement;
pub(crate) mod logins;
pub(crate) mod metrics;
pub(crate) mod quota_meters;
pub(crate) mod quotas;
pub(crate) mod sessions;
pub(crate) mod token_keys;
pub(crate) mod tokens;
