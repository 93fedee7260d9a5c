//! AlterClientQuotas: sets and removes client quotas.

use floe_access::AccessEdit;
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredClientQuota,
    AlteredClientQuotaResult,
};

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, repeated};
use crate::security::permissions::denied;
use crate::security::quota_entity;

/// The name of a Kafka quota that Floe does not support. A request to remove this quota still succeeds, because
/// tools such as Strimzi's user operator remove every quota that they do not set.
const CONTROLLER_MUTATION_RATE: &str = "controller_mutation_rate";

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let edits = match cx.may_use(ApiKey::AlterClientQuotas).await {
        Ok(()) => {
            let edits = edits(&request.entries);
            for (entry, edits) in request.entries.iter().zip(&edits) {
                if let (Err(error), false) = (edits, request.validate_only) {
                    cx.audit_refusal("set_quota", entity_text(entry), error);
                }
            }
            edits
        }
        Err(error) => vec![Err(denied(error)); request.entries.len()],
    };

    // The valid entries are applied atomically. Each invalid entry gets its own error.
    let good: Vec<_> = edits.iter().flatten().flatten().cloned().collect();
    let altered = if good.is_empty() || request.validate_only {
        Ok(())
    } else {
        cx.broker().alter_access(&cx.principal, good).await
    };
    let altered = altered.map_err(AdminError::from);

    let result = |(entry, edits): (AlteredClientQuota, Result<Vec<_>, _>)| {
        let (error_code, error_message) = code_and_text(&edits.and(altered.clone()));
        AlteredClientQuotaResult {
            error_code,
            error_message,
            entity: entry.entity,
        }
    };
    let entries = request.entries.into_iter().zip(edits);
    AlterClientQuotasResponse {
        entries: entries.map(result).collect(),
        ..AlterClientQuotasResponse::default()
    }
}

fn edits(entries: &[AlteredClientQuota]) -> Vec<Result<Vec<AccessEdit>, AdminError>> {
    let entities = entries
        .iter()
        .map(|entry| quota_entity::entity(&entry.entity));
    let entities: Vec<_> = entities.collect();
    let repeated = repeated(entities.iter().flatten().cloned());
    let of_entry = |(entry, entity): (&AlteredClientQuota, Result<_, AdminError>)| {
        let entity = entity?;
        if repeated.contains(&entity) {
            return Err(AdminError::duplicate("the entity"));
        }

        let ops = entry.ops.iter();
        let ops = ops.filter(|op| !(op.remove && op.key == CONTROLLER_MUTATION_RATE));
        let edits = ops.map(|op| {
            let key = quota_entity::key(&op.key)?;
            if !entity.takes(key) {
                let text = format!("{} cannot be limited for this entity", op.key);
                return Err(AdminError::invalid(text));
            }
            let rate = if op.remove {
                None
            } else {
                Some(quota_entity::rate(key, op.value.get())?)
            };
            let entity = entity.clone();
            Ok(AccessEdit::SetQuota { entity, key, rate })
        });
        edits.collect()
    };

    entries.iter().zip(entities).map(of_entry).collect()
}

/// Names the entity of an invalid entry for the audit log.
fn entity_text(entry: &AlteredClientQuota) -> String {
    let parts = entry.entity.iter().map(|part| match &part.entity_name {
        Some(name) => format!("{} '{name}'", part.entity_type),
        None => format!("default {}", part.entity_type),
    });
    parts.collect::<Vec<_>>().join(", ")
}
