//! Checks the remote manifest after each change of its rows, in debug builds only.
//!
//! Invariants:
//! - Every row has at least one offset, and a fold contains its newest object.
//! - From the log start offset on, each row begins where the previous one ends.
//! - The last row ends at the uploaded offset.
//!
//! The log start offset may precede the first row after a repair has lost a trim, so that is not checked.

use floe_model::Offset;

use super::Manifest;

impl Manifest {
    /// Checks the rows that end after `from`, which must not be below the log start offset.
    pub(super) fn check_invariants(&self, from: Offset) {
        let mut previous_end = None;
        for row in self.rows_from(from) {
            let newest = row.newest();
            assert!(
                row.base_offset() <= newest.base_offset && newest.base_offset < newest.next_offset,
                "the offsets of a row are out of order: {row:?}"
            );

            if let Some(end) = previous_end {
                assert_eq!(
                    row.base_offset(),
                    end,
                    "a row does not continue the previous one: {row:?}"
                );
            }
            previous_end = Some(row.next_offset());
        }

        if let Some(last) = self.rows().next_back() {
            assert_eq!(
                last.next_offset(),
                self.uploaded_offset,
                "the last row does not end at the uploaded offset: {last:?}"
            );
        }
    }

    /// Checks only the last two rows, so that an upload does not scan the whole manifest.
    pub(super) fn check_newest_rows(&self, log_start: Offset) {
        let from = match self.rows().nth_back(1) {
            Some(previous) => previous.base_offset().max(log_start),
            None => log_start,
        };
        self.check_invariants(from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RemoteObject;

    fn object(base: i64, next: i64) -> RemoteObject {
        RemoteObject {
            base_offset: Offset(base),
            next_offset: Offset(next),
            ..RemoteObject::default()
        }
    }

    fn manifest_with_ten_offsets(uploaded: i64) -> Manifest {
        Manifest {
            uploaded_offset: Offset(uploaded),
            objects: vec![object(0, 10)],
            ..Manifest::default()
        }
    }

    #[test]
    #[should_panic(expected = "does not continue the previous one")]
    fn a_gap_between_rows_is_noticed() {
        manifest_with_ten_offsets(12).add(object(12, 20), false, Offset::ZERO);
    }

    #[test]
    #[should_panic(expected = "does not end at the uploaded offset")]
    fn an_uploaded_offset_beyond_the_rows_is_noticed() {
        manifest_with_ten_offsets(12).trim_before(Offset(5));
    }

    #[test]
    fn a_gap_below_the_log_start_offset_is_allowed() {
        assert!(manifest_with_ten_offsets(10).add(object(12, 20), false, Offset(12)));
    }
}
