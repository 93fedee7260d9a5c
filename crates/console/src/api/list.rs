//! Searching and paging of the lists of topics and groups.

use floe_web::Request;

use crate::error::ApiError;
use crate::query::number;

/// The default and maximum number of rows per page.
const ROWS: usize = 50;
const ROWS_MAX: usize = 200;

pub(super) fn contains(name: &str, search: &str) -> bool {
    name.to_lowercase().contains(&search.to_lowercase())
}

/// One page of a list. `next` holds the name of the page's last row. The following page starts after the row with
/// that name, even if the row's position in the list has changed.
pub(super) struct ListPage<T> {
    pub(super) rows: Vec<T>,
    pub(super) next: Option<String>,
}

impl<T: Copy> ListPage<T> {
    pub(super) fn of(
        request: &Request,
        all: &[T],
        name: fn(&T) -> String,
    ) -> Result<Self, ApiError> {
        let limit = number(request, "limit")?.unwrap_or(ROWS).clamp(1, ROWS_MAX);
        let begin = match request.parameter("after") {
            None => 0,
            Some(after) => {
                let place = all.iter().position(|row| name(row) == after);
                let gone = || {
                    ApiError::invalid(
                        "the row named by 'after' no longer exists; start from the first page",
                    )
                };
                place.ok_or_else(gone)? + 1
            }
        };
        let rows: Vec<_> = all[begin..].iter().take(limit).copied().collect();
        let has_more = begin + rows.len() < all.len();
        let next = rows.last().filter(|_| has_more).map(name);
        Ok(Self { rows, next })
    }
}
