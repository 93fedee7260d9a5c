//! Takes commands from the manual, so that a test runs exactly what a reader types.

/// The commands of one procedure in their order.
pub(crate) struct Commands(std::vec::IntoIter<&'static str>);

impl Commands {
    /// Keeps those of the `texts` that are commands of Floe, each without the word `floe`.
    pub(crate) fn among(texts: impl Iterator<Item = &'static str>) -> Self {
        Self::all(texts.filter_map(|text| text.strip_prefix("floe ")))
    }

    /// Keeps all `lines` as they are, for a shell.
    pub(crate) fn all(lines: impl Iterator<Item = &'static str>) -> Self {
        Self(Vec::from_iter(lines).into_iter())
    }

    /// The next command, which must begin with `start`.
    pub(crate) fn next(&mut self, start: &str) -> &'static str {
        let command = self.0.next().expect(start);
        assert!(command.starts_with(start), "{command} is not {start}");
        command
    }

    pub(crate) fn assert_finished(mut self) {
        assert_eq!(self.0.next(), None, "the test has left out a command");
    }
}

/// The command with a value for one of its placeholders.
pub(crate) fn fill(command: &str, placeholder: &str, value: &str) -> String {
    assert!(
        command.contains(placeholder),
        "{command} lacks {placeholder}"
    );
    command.replace(placeholder, value)
}
