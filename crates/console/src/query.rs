//! Parameters in the query of a request.

use floe_web::Request;

use crate::error::ApiError;

/// A parameter that must be there.
pub(crate) fn parameter(request: &Request, name: &str) -> Result<String, ApiError> {
    let missing = || ApiError::invalid(format!("the parameter '{name}' is missing"));
    request.parameter(name).ok_or_else(missing)
}

/// A number in the query.
pub(crate) fn number(request: &Request, name: &str) -> Result<Option<usize>, ApiError> {
    let parse = |text: String| {
        let number = text.parse().ok();
        number.ok_or_else(|| ApiError::invalid(format!("{name} must be a number, not '{text}'")))
    };
    request.parameter(name).map(parse).transpose()
}
