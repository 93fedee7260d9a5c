//! Creates the real `Env`, and checks the variable that selects its platform.

use floe_env::{Env, PLATFORM_VARIABLE};

use crate::failure::CommandError;

/// The production environment: the real clock, disk, network and random numbers.
pub fn real_env() -> Result<Env, CommandError> {
    Env::real().map_err(|error| {
        CommandError::failed(format!(
            "cannot initialize the random number generator: {error}"
        ))
    })
}

/// Refuses a value that would otherwise select the default platform unnoticed.
pub fn check_platform_variable() -> Result<(), CommandError> {
    let value = std::env::var_os(PLATFORM_VARIABLE).unwrap_or_default();
    if value.is_empty() || value == "portable" {
        return Ok(());
    }

    Err(CommandError::usage(format!(
        "environment variable {PLATFORM_VARIABLE} is '{}'; set it to 'portable', or unset it",
        value.to_string_lossy()
    )))
}
