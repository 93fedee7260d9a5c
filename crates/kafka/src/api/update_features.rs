//! UpdateFeatures: Kafka's features follow from Floe's feature level, so only a request that changes nothing succeeds.

use floe_kafka_codec::messages::{
    ApiVersionsResponse, FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::configs::features::with_features;
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text};
use crate::security::permissions::denied;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let (error_code, error_message) = code_and_text(&check(cx, &request.feature_updates).await);
    let result = |update: FeatureUpdateKey| UpdatableFeatureResult {
        feature: update.feature,
        error_code,
        error_message: None,
    };
    UpdateFeaturesResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        results: request.feature_updates.into_iter().map(result).collect(),
    }
}

async fn check(cx: &RequestContext, updates: &[FeatureUpdateKey]) -> Result<(), AdminError> {
    cx.may_use(ApiKey::UpdateFeatures).await.map_err(denied)?;
    let current = with_features(ApiVersionsResponse::default(), cx.broker().feature_level());
    let is_in_effect = |update: &FeatureUpdateKey| {
        let mut features = current.finalized_features.iter();
        let feature = features.find(|feature| feature.name == update.feature);
        update.max_version_level == feature.map_or(0, |feature| feature.max_version_level)
    };
    if updates.iter().all(is_in_effect) {
        return Ok(());
    }
    let text = "features cannot be changed individually; run 'floe cluster upgrade' instead";
    Err(AdminError::new(KafkaError::INVALID_UPDATE_VERSION, text))
}
