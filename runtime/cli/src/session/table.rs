//! The files of a job over a table.

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::ports::colony::JobReads;
use anthill_contracts::ports::store::JobRow;
use anthill_daemon::table_file;

use crate::export::report;
use crate::notices;
use crate::results::{self, ResultFile};
use crate::view::effects::Effects;
use crate::view::rows::RowsSummary;

/// Returns the table and the report, if the job has a table.
pub(super) async fn files(
    jobs: &dyn JobReads,
    job: &JobRow,
    spec: &JobSpec,
    asked: Digest,
) -> Result<Option<(Vec<ResultFile>, RowsSummary)>, UserError> {
    let Some((rows, table)) = spec.rows.as_ref().zip(spec.table()) else {
        return Ok(None);
    };
    let write = async |format| {
        let mut summary = RowsSummary::new(table);
        let bytes =
            table_file::write(jobs, job.job_id, Some(format), |batch| summary.count(&batch.rows)).await?;
        Ok::<_, UserError>((vec![(results::table_name(spec, format), bytes)], summary))
    };
    let (mut files, mut summary) = match write(rows.format.unwrap_or(table.layout.header.format)).await {
        Err(problem) if problem.code == &codes::TABLE_INVALID => {
            notices::notice(&format!("warning: the output is CSV; {}", problem.message));
            write(TableFormat::Csv).await?
        }
        written => written?,
    };
    summary.project(job.spent.plus(job.saved));
    files.push(report::of(
        (job, &Effects::read(jobs, job).await?),
        spec.bundle.as_ref(),
        (asked, &files),
    )?);
    Ok(Some((files, summary)))
}
