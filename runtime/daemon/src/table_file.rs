//! Writes the output file of a table job.

use std::io::Write;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::ports::services::JobReads;
use anthill_formats::TableWriter;

pub use anthill_formats::unescape_formula;

/// Writes a job's rows with their results so far. `format` defaults to the job's format, and `visit` is
/// called on each batch before it is written.
pub async fn write<W: Write + Send>(
    mut file: W,
    jobs: &dyn JobReads,
    job_id: JobId,
    format: Option<TableFormat>,
    mut visit: impl FnMut(&mut BatchResults) + Send,
) -> Result<W, UserError> {
    let failed = |error| {
        UserError::new(
            &codes::OUTPUT_NOT_WRITABLE,
            format!("cannot write the table: {error}"),
        )
    };
    let mut batch = jobs.batch(job_id, 0).await?;
    let mut writer = TableWriter::new(
        format.unwrap_or(batch.format),
        &batch.layout.header,
        batch.layout.names(),
    )?;
    loop {
        visit(&mut batch);
        for row in batch.rows {
            writer.push(&batch.layout.cells(row))?;
        }
        file.write_all(&writer.take()).map_err(failed)?;
        let Some(next) = batch.next else { break };
        batch = jobs.batch(job_id, next).await?;
    }
    let rest = tokio::task::spawn_blocking(|| writer.finish())
        .await
        .map_err(|error| UserError::new(&codes::DEFECT, error))??;
    file.write_all(&rest).map_err(failed)?;
    Ok(file)
}
