//! `anthill job rows`: printing a job's table.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::TableFormat;
use anthill_host::table_file;

pub(super) use self::corrections::{CorrectArguments, correct};
use super::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::view::rows::describe_escapes;
use crate::{blocking, connect, display, notices};

mod corrections;

pub(super) fn print(
    common: &GlobalOptions,
    job: &str,
    format: Option<TableFormat>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let format = format.or(console.is_json().then_some(TableFormat::Jsonl));
    blocking::block_on(async {
        let jobs = connect::job_reads(&setting).await?;
        let (file, escaped) = table_file::write(
            Vec::new(),
            &*jobs,
            prefix::resolve_job(&*jobs, job).await?,
            format,
            |_| (),
        )
        .await?;
        if let Some(cells) = describe_escapes(escaped) {
            notices::notice(&format!("escaped {cells}"));
        }
        if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
            let text = str::from_utf8(&file).map_err(|_| {
                UserError::new(
                    &codes::USAGE,
                    "redirect the workbook to a file, or add `--format csv`",
                )
            })?;
            console.line(display::sanitize_text(text.trim_end()))?;
        } else {
            console.bytes(&file)?;
        }
        Ok(0)
    })
}
