//! The result files of a job over a table.

use std::fs::File;
use std::io::Seek as _;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use anthill_host::table_file;

use crate::console::CommandFailure;
use crate::export::{self, report};
use crate::generated_files::record;
use crate::outputs::{OutputTarget, Outputs};
use crate::results::{self, ResultFile};
use crate::view::effects::Effects;
use crate::view::rows::RowsSummary;
use crate::view::summary::ResultSummary;
use crate::{notices, write_file};

/// A job's table in a temporary file, since it may be large.
pub(super) struct TableOutput {
    name: String,
    file: File,
    content: Digest,
    report: ResultFile,
    summary: RowsSummary,
}

impl TableOutput {
    /// Builds the output of a job, or returns `None` if it has no table.
    pub(super) async fn build(
        jobs: &dyn JobReads,
        job: &JobRow,
        spec: &JobSpec,
        target: &OutputTarget,
    ) -> Result<Option<Self>, UserError> {
        let Some((rows, table)) = spec.rows.as_ref().zip(spec.table()) else {
            return Ok(None);
        };
        let rejected = |error| export::not_writable_error(&target.folder, &error);
        export::prepare_folder(&target.folder)?;
        let write = async |format| {
            let mut summary = RowsSummary::new(table);
            let file = tempfile::tempfile_in(&target.folder).map_err(rejected)?;
            let (file, escaped) = table_file::write(file, jobs, job.job_id, Some(format), |batch| {
                summary.add_rows(&batch.rows);
            })
            .await?;
            summary.escaped_cells = escaped;
            Ok::<_, UserError>((results::table_name(spec, format), file, summary))
        };
        let (name, mut file, mut summary) =
            match write(rows.format.unwrap_or(table.layout.header.format)).await {
                Err(problem) if problem.code == &codes::TABLE_INVALID => {
                    notices::notice(&format!("warning: the output is CSV; {}", problem.message));
                    write(TableFormat::Csv).await?
                }
                written => written?,
            };
        summary.read = table_file::source(jobs, job.job_id)
            .await?
            .map(|source| source.description);
        summary.extrapolate_cost(job.spent.plus(job.saved));
        let content = file
            .rewind()
            .and_then(|()| Digest::of_reader(&file))
            .map_err(rejected)?;
        let report = report::build(
            job,
            &Effects::read(jobs, job).await?,
            spec.bundle.as_ref(),
            target.absolute_hash,
            &[(name.clone(), content)],
        )?;
        Ok(Some(Self {
            name,
            file,
            content,
            report,
            summary,
        }))
    }

    /// Whether the output directory already contains this table.
    pub(super) fn is_written(&self, target: &OutputTarget) -> bool {
        record::content_digest(&target.folder.join(&self.name)).is_ok_and(|there| there == Some(self.content))
    }

    /// Writes the table and the report to the output directory.
    pub(super) async fn write(
        self,
        outputs: &Outputs,
        target: &OutputTarget,
        status: JobStatus,
    ) -> Result<ResultSummary, CommandFailure> {
        let (name, report) = self.report;
        let paths = [&self.name, &name].map(|name| target.folder.join(name));
        outputs
            .announce_digests(target, &[(self.name, self.content), (name, Digest::of(&report))])
            .await?;
        write_file::copy(&paths[0], self.file).await?;
        write_file::write_whole(&paths[1], &report).await?;
        let mut result = ResultSummary::other(paths.into(), Vec::new(), status);
        result.rows = Some(self.summary);
        Ok(result)
    }
}
