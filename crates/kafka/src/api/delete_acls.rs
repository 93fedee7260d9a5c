//! DeleteAcls: deletes the ACLs that match the filters, and returns them.

use std::collections::BTreeSet;

use floe_access::{Access, Acl, AclEdit};
use floe_kafka_codec::messages::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use super::create_acls::may_change_acls;
use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use floe_kafka_codec::acl::{AclFilter, WireAcl};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let count = request.filters.len();
    let filters = request.filters.into_iter().map(AclFilter::from).collect();
    let filter_results = match delete(cx, filters).await {
        Ok(results) => results,
        Err(error) => vec![refused(error); count],
    };
    DeleteAclsResponse {
        filter_results,
        ..DeleteAclsResponse::default()
    }
}

fn refused(error: AdminError) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult {
        error_code: error.code,
        error_message: Some(error.message),
        ..DeleteAclsFilterResult::default()
    }
}

async fn delete(
    cx: &RequestContext,
    filters: Vec<AclFilter>,
) -> Result<Vec<DeleteAclsFilterResult>, AdminError> {
    may_change_acls(cx, ApiKey::DeleteAcls).await?;
    let access = cx.broker().newest_access().await?;

    let mut seen = BTreeSet::new();
    let matching = filters.iter().map(|filter| {
        // The first of equal filters deletes the ACLs, so the response does not repeat them.
        if !seen.insert(filter) && filter.check().is_ok() {
            return Ok(Vec::new());
        }
        matching(&access, filter)
    });
    let matching: Vec<_> = matching.collect();
    for error in matching.iter().filter_map(|one| one.as_ref().err()) {
        cx.audit_refusal("delete_acl", "the cluster", error);
    }

    let rules: BTreeSet<Acl> = matching.iter().flatten().flatten().cloned().collect();
    if !rules.is_empty() {
        let edits = rules.into_iter().map(AclEdit::Remove).collect();
        cx.broker().alter_acls(&cx.principal, edits).await?;
    }

    let result = |matching: Result<Vec<Acl>, AdminError>| match matching {
        Ok(rules) => DeleteAclsFilterResult {
            matching_acls: rules.iter().map(deleted).collect(),
            ..DeleteAclsFilterResult::default()
        },
        Err(error) => refused(error),
    };
    Ok(matching.into_iter().map(result).collect())
}

fn matching(access: &Access, filter: &AclFilter) -> Result<Vec<Acl>, AdminError> {
    filter.check()?;
    let rules = access.acls();
    Ok(rules.filter(|rule| filter.fits(&rule.into())).collect())
}

fn deleted(rule: &Acl) -> DeleteAclsMatchingAcl {
    let rule = WireAcl::from(rule);
    DeleteAclsMatchingAcl {
        error_code: KafkaError::NONE,
        error_message: None,
        resource_type: rule.resource_type,
        resource_name: rule.resource_name,
        pattern_type: rule.pattern_type,
        principal: rule.principal,
        host: rule.host,
        operation: rule.operation,
        permission_type: rule.permission_type,
    }
}
