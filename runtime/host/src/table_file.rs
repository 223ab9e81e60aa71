//! Writes the output file of a table job.

use std::io::Write;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::rows::{BatchResults, RowLayout};
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::job::table_source::TableSource;
use anthill_contracts::ports::services::JobReads;
use anthill_formats::TableWriter;

pub use anthill_formats::unescape_formula;

/// Writes a job's rows with their results so far. `format` defaults to the job's format, and `visit` is
/// called on each batch before it is written. Returns the file, and the number of cells that were escaped as formulas.
pub async fn write<W: Write + Send>(
    mut file: W,
    jobs: &dyn JobReads,
    job_id: JobId,
    format: Option<TableFormat>,
    mut visit: impl FnMut(&mut BatchResults) + Send,
) -> Result<(W, u64), UserError> {
    let failed = |error| {
        UserError::new(
            &codes::OUTPUT_NOT_WRITABLE,
            format!("cannot write the table: {error}"),
        )
    };
    let mut batch = jobs.batch(job_id, 0).await?;
    let mut writer = start_writer(jobs, job_id, format.unwrap_or(batch.format), &batch.layout).await?;
    loop {
        visit(&mut batch);
        for row in batch.rows {
            writer.push(&batch.layout.cells(row))?;
        }
        file.write_all(&writer.take()).map_err(failed)?;
        let Some(next) = batch.next else { break };
        batch = jobs.batch(job_id, next).await?;
    }
    let escaped = writer.escaped_cells();
    let rest = tokio::task::spawn_blocking(|| writer.finish())
        .await
        .map_err(|error| UserError::new(&codes::DEFECT, error))??;
    file.write_all(&rest).map_err(failed)?;
    Ok((file, escaped))
}

/// Returns the record of the file that a job's table was read from, if the job has one.
pub async fn source(jobs: &dyn JobReads, job_id: JobId) -> Result<Option<TableSource>, UserError> {
    let first = jobs.frames(job_id, 1, 1).await?;
    Ok(first.first().and_then(Frame::table_source).cloned())
}

#[cfg_attr(
    not(feature = "documents"),
    expect(clippy::unused_async, reason = "only a workbook is read")
)]
async fn start_writer(
    jobs: &dyn JobReads,
    job_id: JobId,
    format: TableFormat,
    layout: &RowLayout,
) -> Result<TableWriter, UserError> {
    #[cfg(feature = "documents")]
    if format == TableFormat::Xlsx
        && let Some((file, placement)) = source(jobs, job_id).await?.and_then(|source| source.workbook)
    {
        let placement = serde_json::from_slice(jobs.body(job_id, placement).await?.bytes())
            .map_err(|error| UserError::new(&codes::DATA_CORRUPT, error))?;
        return Ok(TableWriter::for_input_workbook(
            jobs.body(job_id, file).await?,
            placement,
            &layout.header,
            layout.names(),
        ));
    }
    TableWriter::new(format, &layout.header, layout.names())
}
