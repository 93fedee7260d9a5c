//! How often something happened that a run must show.

use floe_jepsen::Action;

use crate::book::Book;

/// A count on its way into the history.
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
