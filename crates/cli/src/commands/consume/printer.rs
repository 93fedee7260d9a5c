//! Prints the records of `floe consume` to stdout, or holds them back for `--last`.

use floe_client::Message;
use floe_process::failure::CommandError;
use floe_registry::DecodedRecord;

use super::ConsumeArgs;
use super::last::LastRecords;
use crate::ui::output::Stdout;
use crate::ui::record_renderer::RecordRenderer;

/// Prints records.
pub(super) struct Printer {
    renderer: RecordRenderer,
    /// With `--last`, holds the output back until the topic has been read.
    last: Option<LastRecords>,
    out: Stdout,
}

impl Printer {
    pub(super) fn new(args: &ConsumeArgs) -> Self {
        Self {
            renderer: RecordRenderer::new(args.output.output, args.format.clone(), &args.null),
            last: args.last.map(|count| LastRecords::new(count as usize)),
            out: Stdout::stream(),
        }
    }

    /// Prints one record. The output may stay buffered until [`Printer::flush`].
    pub(super) fn print(
        &mut self,
        message: &Message,
        decoded: &DecodedRecord,
    ) -> Result<(), CommandError> {
        let line = self.renderer.render(message, decoded);
        match &mut self.last {
            Some(last) => last.push(message, line.to_vec()),
            None => self.out.bytes(line)?,
        }
        Ok(())
    }

    /// Prints the records that `--last` held back.
    pub(super) fn finish(&mut self) -> Result<(), CommandError> {
        let kept = self.last.iter_mut().flat_map(LastRecords::take);
        kept.into_iter().try_for_each(|line| self.out.bytes(&line))
    }

    /// Flushes the buffered output to stdout.
    pub(super) fn flush(&mut self) -> Result<(), CommandError> {
        self.out.flush()
    }
}
