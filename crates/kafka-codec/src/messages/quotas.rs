//! Client quotas: DescribeClientQuotas, AlterClientQuotas.

use std::fmt;

use crate::KafkaError;
use crate::describe::messages;

/// A 64-bit float, kept as its bits so that messages can be compared.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Float64(pub u64);

impl Float64 {
    /// The number.
    #[must_use]
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl From<f64> for Float64 {
    fn from(number: f64) -> Self {
        Self(number.to_bits())
    }
}

impl fmt::Debug for Float64 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

messages! {
    /// Requests the quotas that match a filter.
    struct DescribeClientQuotasRequest {
        components: Vec<QuotaFilterComponent>,
        strict: bool,
    }

    struct QuotaFilterComponent {
        entity_type: String,
        match_type: i8,
        r#match: Option<String>,
    }

    /// The quotas.
    struct DescribeClientQuotasResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        entries: Option<Vec<ClientQuotaEntry>>,
    }

    struct ClientQuotaEntry {
        entity: Vec<ClientQuotaEntity>,
        values: Vec<ClientQuotaValue>,
    }

    struct ClientQuotaEntity {
        entity_type: String,
        entity_name: Option<String>,
    }

    struct ClientQuotaValue {
        key: String,
        value: Float64,
    }

    /// Sets and removes quotas.
    struct AlterClientQuotasRequest {
        entries: Vec<AlteredClientQuota>,
        validate_only: bool,
    }

    struct AlteredClientQuota {
        entity: Vec<ClientQuotaEntity>,
        ops: Vec<ClientQuotaOp>,
    }

    struct ClientQuotaOp {
        key: String,
        value: Float64,
        remove: bool,
    }

    /// The outcome per entity.
    struct AlterClientQuotasResponse {
        throttle_time_ms: i32,
        entries: Vec<AlteredClientQuotaResult>,
    }

    struct AlteredClientQuotaResult {
        error_code: KafkaError,
        error_message: Option<String>,
        entity: Vec<ClientQuotaEntity>,
    }
}
