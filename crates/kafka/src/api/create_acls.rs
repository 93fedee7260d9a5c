//! `CreateAcls`: adds ACLs. The request fails while access control is disabled, because the new ACLs would not be
//! enforced.

use floe_access::AclEdit;
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text};
use crate::errors::{NO_ACLS, NO_ACLS_TEXT};
use crate::security::permissions::denied;
use floe_kafka_codec::acl;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let outcomes = match may_change_acls(cx, ApiKey::CreateAcls).await {
        Ok(()) => create(cx, &request).await,
        Err(error) => vec![Err(error); request.creations.len()],
    };
    let result = |outcome| {
        let (error_code, error_message) = code_and_text(&outcome);
        AclCreationResult {
            error_code,
            error_message,
        }
    };
    CreateAclsResponse {
        results: outcomes.into_iter().map(result).collect(),
        ..CreateAclsResponse::default()
    }
}

/// Checks that access control is enabled and that the client may change ACLs.
pub(super) async fn may_change_acls(cx: &RequestContext, api: ApiKey) -> Result<(), AdminError> {
    if cx.is_open() {
        let error = AdminError::new(NO_ACLS, NO_ACLS_TEXT);
        let action = if api == ApiKey::CreateAcls {
            "create_acl"
        } else {
            "delete_acl"
        };
        cx.audit_refusal(action, "the cluster", &error);
        return Err(error);
    }
    cx.may_use(api).await.map_err(denied)
}

/// Creates all valid ACLs atomically.
async fn create(cx: &RequestContext, request: &CreateAclsRequest) -> Vec<Result<(), AdminError>> {
    let checked = |creation| {
        let rule = acl::rule(creation)?;
        cx.broker().check_acl(&rule)?;
        Ok::<_, AdminError>(rule)
    };
    let rules: Vec<_> = request.creations.iter().map(checked).collect();
    for (creation, rule) in request.creations.iter().zip(&rules) {
        if let Err(error) = rule {
            let resource = format!("resource '{}'", creation.resource_name);
            cx.audit_refusal("create_acl", resource, error);
        }
    }
    let good = rules.iter().flatten().cloned();
    let edits: Vec<_> = good.map(AclEdit::Add).collect();
    let added = match edits.is_empty() {
        true => Ok(()),
        false => cx.broker().alter_acls(&cx.principal, edits).await,
    };
    let added = added.map_err(AdminError::from);
    let outcomes = rules.into_iter();
    outcomes.map(|rule| rule.and(added.clone())).collect()
}
