//! The failed items and tool calls of a job, as lines.

use anthill_contracts::job::trouble::Trouble;

use crate::console::{Console, Failure};
use crate::view::fields::Fields;
use crate::words;

/// Prints the failures under a label of this width.
pub(crate) fn print(trouble: Option<&Trouble>, width: usize, console: &mut Console) -> Result<(), Failure> {
    let mut fields = Fields::default();
    let lines = trouble.into_iter().flat_map(Trouble::lines);
    fields.add("failed", lines.map(|line| words::name(&line).into_owned()));
    fields.lines(width).try_for_each(|line| console.line(line))
}
