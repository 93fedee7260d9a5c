//! DescribeClientQuotas: lists the quotas that match a filter.

use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    ClientQuotaEntity, ClientQuotaEntry, ClientQuotaValue, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, QuotaFilterComponent,
};

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, repeated};
use crate::security::permissions::denied;
use crate::security::quota_entity::{CLIENT_ID, IP, USER, parts};

/// The match types of a filter component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    match find(cx, &request).await {
        Ok(entries) => DescribeClientQuotasResponse {
            // Null would be a failure.
            entries: Some(entries),
            ..DescribeClientQuotasResponse::default()
        },
        Err(AdminError { code, message }) => DescribeClientQuotasResponse {
            error_code: code,
            error_message: Some(message),
            ..DescribeClientQuotasResponse::default()
        },
    }
}

async fn find(
    cx: &RequestContext,
    request: &DescribeClientQuotasRequest,
) -> Result<Vec<ClientQuotaEntry>, AdminError> {
    let may = cx.may_use(ApiKey::DescribeClientQuotas).await;
    may.map_err(denied)?;

    let components = &request.components;
    if !repeated(components.iter().map(|one| one.entity_type.as_str())).is_empty() {
        return Err(AdminError::duplicate("an entity type"));
    }
    let known = [USER, CLIENT_ID, IP];
    let unknown = |one: &&QuotaFilterComponent| !known.contains(&one.entity_type.as_str());
    if let Some(unknown) = components.iter().find(unknown) {
        let text = format!("unknown quota entity type '{}'", unknown.entity_type);
        return Err(AdminError::invalid(text));
    }

    let access = cx.broker().access();
    let entries = access.quotas().map(|(entity, quotas)| ClientQuotaEntry {
        entity: parts(entity),
        values: quotas
            .iter()
            .map(|(key, rate)| ClientQuotaValue {
                key: key.name().to_owned(),
                value: rate.get().into(),
            })
            .collect(),
    });

    let fits = |entry: &ClientQuotaEntry| {
        let is_exact = !request.strict || entry.entity.len() == components.len();
        is_exact && components.iter().all(|one| has(&entry.entity, one))
    };
    Ok(entries.filter(fits).collect())
}

fn has(entity: &[ClientQuotaEntity], wanted: &QuotaFilterComponent) -> bool {
    let mut parts = entity.iter();
    let part = parts.find(|part| part.entity_type == wanted.entity_type);
    part.is_some_and(|part| match wanted.match_type {
        EXACT => part.entity_name == wanted.r#match,
        DEFAULT => part.entity_name.is_none(),
        ANY => true,
        _ => false,
    })
}
