//! Generates the table of supported APIs in `docs/kafka-compatibility.md`.

use crate::dispatch::SERVED;

/// Returns a Markdown table with the key, name and advertised versions of each supported API.
#[must_use]
pub fn api_table() -> String {
    let mut table = "| key | API | versions |\n|---|---|---|\n".to_owned();
    for api in SERVED {
        let versions = api.versions();
        let row = format!(
            "| {} | {:?} | {}-{} |\n",
            api.number(),
            api,
            versions.advertised_min,
            versions.max
        );
        table.push_str(&row);
    }
    table
}
