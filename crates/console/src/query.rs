//! Parameters in the query of a request.

use floe_admin::offsets::LogPosition;
use floe_web::Request;

use crate::error::ApiError;

/// A parameter that must be there.
pub(crate) fn parameter(request: &Request, name: &str) -> Result<String, ApiError> {
    let missing = || ApiError::invalid(format!("the parameter '{name}' is missing"));
    request.parameter(name).ok_or_else(missing)
}

/// A switch in the query, which is off by default.
pub(crate) fn flag(request: &Request, name: &str) -> Result<bool, ApiError> {
    match request.parameter(name).as_deref() {
        None | Some("0" | "false") => Ok(false),
        Some("1" | "true") => Ok(true),
        Some(text) => Err(ApiError::invalid(format!(
            "{name} must be 0 or 1, not '{text}'"
        ))),
    }
}

/// A number in the query.
pub(crate) fn number(request: &Request, name: &str) -> Result<Option<usize>, ApiError> {
    let parse = |text: String| {
        let number = text.parse().ok();
        number.ok_or_else(|| ApiError::invalid(format!("{name} must be a number, not '{text}'")))
    };
    request.parameter(name).map(parse).transpose()
}

/// A log position in the query. A relative time is resolved against `now_ms`.
pub(crate) fn position(
    request: &Request,
    name: &str,
    now_ms: i64,
) -> Result<Option<LogPosition>, ApiError> {
    let Some(text) = request.parameter(name).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    match LogPosition::parse_ignoring_sign(&text) {
        Ok(position) => Ok(Some(position.at(now_ms))),
        Err(error) => Err(ApiError::invalid(format!("{name}: {error}"))),
    }
}
