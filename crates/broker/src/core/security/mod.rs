//! The shared state of authentication, authorization, quotas and auditing.

pub(super) mod access_log;
pub(super) mod audit_log;
pub(super) mod logins;
pub(super) mod quota_meters;

use self::access_log::AccessLog;
use self::audit_log::AuditLog;
use self::logins::Logins;
use self::quota_meters::QuotaMeters;

#[derive(Default)]
pub(crate) struct SecurityState {
    pub(crate) access_log: AccessLog,
    pub(crate) audit_log: AuditLog,
    pub(crate) logins: Logins,
    pub(crate) quota_meters: QuotaMeters,
}
