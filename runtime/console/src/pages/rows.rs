//! The result of a job over a table.

use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::ports::store::JobRow;
use anthill_text::line::shorten;
use maud::{Markup, html};

use crate::visit::Visit;
use crate::widgets::table;

/// Maximum number of rows that are shown.
const ROWS_MAX: usize = 100;
const CELL_CHARS_MAX: usize = 200;

/// Maximum length of a cell that is shown on one line. Longer cells wrap, so that the answer columns stay in
/// view.
const LINE_BYTES_MAX: usize = 30;

/// Returns the first rows and a link to the file, if the job has a table.
pub(super) async fn content(visit: &Visit, job: &JobRow) -> Option<Markup> {
    let batch: BatchResults = visit
        .api
        .get(&format!("jobs/{}/rows", job.job_id), &[])
        .await
        .ok()?;
    let names = batch.layout.names();
    let columns: Vec<&str> = ["Task"]
        .into_iter()
        .chain(names.iter().map(String::as_str))
        .collect();
    let has_more = batch.rows.len() > ROWS_MAX || batch.next.is_some();
    let rows = html! { @for row in batch.rows.into_iter().take(ROWS_MAX) { tr {
        td { @if let Some((job_id, task_id)) = row.task { a href={ "jobs/" (job_id) "/tasks/" (task_id) } { (row.label) } } }
        @for cell in batch.layout.cells(row) { td.text[cell.text().len() > LINE_BYTES_MAX] { (shorten(cell.text(), CELL_CHARS_MAX)) } }
    } } };
    Some(html! {
        p {
            a.button href={ "jobs/" (job.job_id) "/table" } download={ (job.name) "." (batch.format.as_str()) } { "Download" }
            @if has_more { " " span.muted { "Only the first rows are shown." } }
        }
        (table(&columns, rows, ""))
    })
}
