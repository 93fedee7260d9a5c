//! Commands for authentication, ACLs, quotas and TLS certificates.

pub(crate) mod access;
pub(crate) mod acl;
pub(crate) mod cert;
pub(crate) mod principal;
pub(crate) mod quota;
pub(crate) mod user;
