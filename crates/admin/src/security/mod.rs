//! The documents for users, ACLs and quotas, and the warnings about ACLs.

mod acl_warnings;
mod documents;

pub use acl_warnings::acl_warnings;
pub use documents::{AclRow, QuotaRow, UserRow};
