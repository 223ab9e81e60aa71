//! The result of a job over a table.

use anthill_contracts::fault::UserError;
use anthill_contracts::job::rows::{BatchResults, RowLayout, RowResult};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::store::JobRow;
use anthill_text::line::shorten;
use maud::{Html, html};

use crate::corrections::{self, RowPosition};
use crate::visit::Visit;
use crate::widgets::{badge, render_loaded, sentence, table};

/// Maximum number of rows on a page.
const ROWS_MAX: usize = 100;

/// Maximum number of batches that are read for a page.
const BATCHES_MAX: usize = 50;

/// Maximum length of a cell before and after it is expanded.
const PREVIEW_CHARS_MAX: usize = 160;
const CELL_CHARS_MAX: usize = 10_000;

/// Maximum length of a cell that is shown on one line. Longer cells wrap, so that the answer columns stay in
/// view.
const LINE_BYTES_MAX: usize = 20;

/// The rows of a page.
#[derive(Default)]
struct RowPage {
    rows: Vec<(RowPosition, RowResult)>,
    /// The correction form of the row that the query names.
    form: Option<(RowPosition, Html)>,
    /// The label of the last row that was examined.
    last: String,
    next: Option<RowPosition>,
}

/// Returns a page of rows and a link to the file, if the job has a table.
pub(super) async fn content(visit: &Visit, job: &JobRow) -> Option<Html> {
    let from = RowPosition::parse(visit.query.get("from")).unwrap_or_default();
    let batch = from.read_batch(&visit.api, &job.job_id.to_string()).await.ok()?;
    let layout = batch.layout.clone();
    let file = format!("{}.{}", job.name, batch.format.as_str());
    let page = find_rows(visit, job, from, batch).await;
    let only = visit.query.get("only");
    let filters = [("", "All"), ("failed", "Failed")]
        .into_iter()
        .chain(layout.expected.map(|_| ("wrong", "Wrong")));
    Some(html! {
        @for warning in &layout.header.warnings { p.banner { (sentence(warning)) } }
        div.heading {
            nav.chips aria-label="Rows" { @for (filter, name) in filters {
                a href=(visit.link(&visit.path, &[("only", filter)])) aria-current=[(filter == only).then_some("page")] { (name) }
            } }
            a.button href={ "jobs/" (job.job_id) "/table" } download=(file) { "Download" }
        }
        (render_loaded(&page, |page| html! {
            div.rows { (rows_table(visit, &layout, page)) }
            @if let Some(next) = page.next { p {
                a.button href=(visit.link(&visit.path, &[("only", only), ("from", &next.to_string())])) { "Next" }
                " " span.muted { "The table continues after " (shorten(&page.last, PREVIEW_CHARS_MAX)) "." }
            } }
        }))
    })
}

fn has_failed(row: &RowResult) -> bool {
    row.status == TaskStatus::Failed || row.is_incomplete()
}

/// Collects the rows that pass the query's filter, starting at `from`, which is in `batch`.
async fn find_rows(
    visit: &Visit,
    job: &JobRow,
    mut from: RowPosition,
    mut batch: BatchResults,
) -> Result<RowPage, UserError> {
    let mut page = RowPage::default();
    let corrected = RowPosition::parse(visit.query.get("row"));
    let end = from.batch + BATCHES_MAX;
    loop {
        for (index, row) in batch.rows.iter().enumerate().skip(from.index) {
            let position = RowPosition { index, ..from };
            let is_wanted = match visit.query.get("only") {
                "failed" => has_failed(row),
                "wrong" => row.correct == Some(false),
                _ => true,
            };
            if is_wanted {
                if page.rows.len() == ROWS_MAX {
                    page.next = Some(position);
                    return Ok(page);
                }
                if corrected == Some(position) && can_correct(visit, row) {
                    page.form = Some((position, corrections::form(visit, job.job_id, &batch, row).await?));
                }
                page.rows.push((position, row.clone()));
            }
            page.last.clone_from(&row.label);
        }
        page.next = batch.next.map(|batch| RowPosition { batch, index: 0 });
        let Some(next) = page.next.filter(|next| next.batch < end) else {
            return Ok(page);
        };
        from = next;
        batch = from.read_batch(&visit.api, &job.job_id.to_string()).await?;
    }
}

fn can_correct(visit: &Visit, row: &RowResult) -> bool {
    visit.has_role(CallerRole::Developer)
        && row.task.is_some()
        && matches!(row.status, TaskStatus::Succeeded | TaskStatus::Failed)
}

/// Renders each row as its label, status, answers and expected value, the cells that the agent got, and the rest.
fn rows_table(visit: &Visit, layout: &RowLayout, page: &RowPage) -> Html {
    let names = layout.names();
    let inputs = layout.header.columns.len();
    let status = names.len() - 2;
    let shown: Vec<usize> = layout.shown.iter().map(|(_, column)| *column).collect();
    let mut order: Vec<usize> = (inputs..status)
        .chain(layout.expected.map(|(_, column)| column))
        .collect();
    for column in shown.iter().copied().chain(0..inputs) {
        order.extend((!order.contains(&column) && layout.key != Some(column)).then_some(column));
    }
    // The space keeps `table` from reading a leading `#` as the mark of a numeric column.
    let headings: Vec<String> = [layout.key_name().unwrap_or("Row"), names[status].as_str()]
        .into_iter()
        .chain(order.iter().map(|column| names[*column].as_str()))
        .map(|name| format!(" {name}"))
        .collect();
    let rows = html! { @for (position, row) in &page.rows {
        @let cells = layout.cells(row.clone());
        @let form = page.form.as_ref().filter(|(open, _)| open == position);
        @let id = position.to_string();
        tr.flagged[has_failed(row)] id=(id) {
            td.text[row.label.len() > LINE_BYTES_MAX] {
                @let label = shorten(&row.label, PREVIEW_CHARS_MAX);
                @if let Some((job_id, task_id)) = row.task { a href={ "jobs/" (job_id) "/tasks/" (task_id) } { (label) } } @else { (label) }
            }
            td {
                (badge(cells[status].text()))
                @if form.is_none() && can_correct(visit, row) {
                    " " a href={ (visit.link_with_query(&visit.path, &[("row", &id)])) "#correction" } { "Edit" }
                }
                @if let Some(error) = &row.error { div.muted { (shorten(error, PREVIEW_CHARS_MAX)) } }
            }
            @for column in &order {
                @let text = cells[*column].text();
                td.text[text.len() > LINE_BYTES_MAX].shown[shown.contains(column)] {
                    @if text.chars().nth(PREVIEW_CHARS_MAX).is_some() {
                        details { summary { (shorten(text, PREVIEW_CHARS_MAX)) } pre tabindex="0" { (shorten(text, CELL_CHARS_MAX)) } }
                    } @else { (text) }
                }
            }
        }
        @if let Some((_, form)) = form { tr #correction { td colspan=(headings.len()) { (form) } } }
    } };
    let headings: Vec<&str> = headings.iter().map(String::as_str).collect();
    let if_empty = if page.next.is_some() {
        "No row matches in this part of the table."
    } else {
        "No row matches."
    };
    table(&headings, rows, if_empty)
}
