//! `DescribeAcls`: lists the ACLs that match a filter. While access control is disabled, Floe responds like a
//! Kafka broker that has no authorizer, so that tools such as `MirrorMaker` skip ACLs and continue.

use std::collections::BTreeMap;

use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};

use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use crate::errors::{NO_ACLS, NO_ACLS_TEXT};
use crate::security::permissions::denied;
use floe_kafka_codec::acl::{AclFilter, WireAcl};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    match find(cx, request.into()).await {
        Ok(resources) => DescribeAclsResponse {
            resources,
            ..DescribeAclsResponse::default()
        },
        Err(AdminError { code, message }) => DescribeAclsResponse {
            error_code: code,
            error_message: Some(message),
            ..DescribeAclsResponse::default()
        },
    }
}

async fn find(
    cx: &RequestContext,
    filter: AclFilter,
) -> Result<Vec<DescribeAclsResource>, AdminError> {
    if cx.is_open() {
        return Err(AdminError::new(NO_ACLS, NO_ACLS_TEXT));
    }
    cx.may_use(ApiKey::DescribeAcls).await.map_err(denied)?;
    filter.check()?;

    let access = cx.broker().newest_access().await?;
    let mut resources: BTreeMap<_, Vec<AclDescription>> = BTreeMap::new();
    let rules = access.acls().map(|rule| WireAcl::from(&rule));
    for rule in rules.filter(|rule| filter.fits(rule)) {
        let resource = (rule.resource_type, rule.resource_name, rule.pattern_type);
        resources.entry(resource).or_default().push(AclDescription {
            principal: rule.principal,
            host: rule.host,
            operation: rule.operation,
            permission_type: rule.permission_type,
        });
    }

    let resource = |((resource_type, resource_name, pattern_type), acls)| DescribeAclsResource {
        resource_type,
        resource_name,
        pattern_type,
        acls,
    };
    Ok(resources.into_iter().map(resource).collect())
}
