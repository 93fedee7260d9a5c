//! Counts events that must occur for a run to be conclusive.

use floe_jepsen::Action;

use crate::book::Book;

/// A count that has not been recorded in the history yet.
pub struct Tally {
    what: &'static str,
    count: u64,
}

impl Tally {
    /// Nothing yet.
    pub fn new(what: &'static str) -> Self {
        Self { what, count: 0 }
    }

    /// It happened once more.
    pub fn count(&mut self) {
        self.count += 1;
    }

    /// Writes the count down.
    pub fn tell(self, book: &Book) {
        let what = self.what.to_owned();
        let count = self.count;
        book.note(book.new_process(), Action::Seen { what, count });
    }
}
