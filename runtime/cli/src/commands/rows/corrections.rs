//! `anthill job correct`: recording the corrections in a copy of a job's table.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::rows::{RowLayout, RowResult};
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::job::table::{TableCell, TableRequest, TableRow, invalid_table};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::knowledge::verdict::{JobVerdict, lesson_text};
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::sources::InputSources as _;
use anthill_documents::SourceLimits;
use anthill_host::table_file::unescape_formula;
use serde_json::{Value, json};

use crate::commands::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::{blocking, boot, connect, display, notices};

/// The arguments of `job correct`.
#[derive(Debug, clap::Args)]
pub struct CorrectArguments {
    /// Job ID, ID prefix, or name (selects the newest job with that name)
    job: String,
    /// The corrected table; rows may be sorted or left out
    file: PathBuf,
    /// Column that identifies a row [default: the job's key, or the columns shown to the agent]
    #[arg(long, value_name = "COLUMN")]
    key: Option<String>,
    /// Also rate the file's unchanged rows as good
    #[arg(long)]
    reviewed: bool,
}

/// For each changed row of a file, records a verdict with the rating `bad` and the corrected answer.
pub(crate) fn correct(
    common: &GlobalOptions,
    arguments: &CorrectArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let CorrectArguments {
        job,
        file,
        key,
        reviewed,
    } = arguments;
    let unchanged = reviewed.then_some(Rating::Good);
    let setting = common.load_settings(None)?;
    blocking::block_on_all_cores(async {
        let jobs = connect::job_reads(&setting).await?;
        let job_id = prefix::resolve_job(&*jobs, job).await?;
        let mut layout = jobs.batch(job_id, 0).await?.layout;
        if let Some(key) = key {
            layout.key = Some(layout.header.column(key)?);
        }
        let sheet = jobs
            .spec(job_id)
            .await?
            .and_then(|spec| spec.rows.as_ref()?.sheet.clone());
        let corrections = Corrections::read(file, layout, sheet, &setting.config.data.dir)?;
        let verdicts = corrections.verdicts(&*jobs, job_id, unchanged).await?;
        warn_of_newer_run(&*jobs, job_id).await?;
        drop(jobs);
        let place = connect::job_backend(&setting).await?;
        let mut ratings = Vec::new();
        let mut rejected = Vec::new();
        let mut not_kept = Vec::new();
        for row in verdicts {
            let rating = row.verdict.rating;
            match place.control.judge(row.job_id, row.verdict).await {
                Ok(response) => {
                    ratings.push(rating);
                    let is_taught = response.lessons.iter().any(|lesson| !lesson.revoked);
                    not_kept.extend(
                        (rating == Rating::Bad && !(row.is_reusable && is_taught)).then_some(row.label),
                    );
                }
                Err(problem) => rejected.push((row.label, problem)),
            }
        }
        if let Some(first) = not_kept.first() {
            notices::notice(&format!(
                "warning: {} will run again, first {}: a correction is not kept if its row had failed, or if it is too long, \
                 revoked or not of its field's type",
                display::count_with_noun(not_kept.len() as u64, "corrected row"),
                display::sanitize_line(first)
            ));
        }
        place.close().await?;
        let [corrected, good] = [Rating::Bad, Rating::Good]
            .map(|wanted| ratings.iter().filter(|rating| **rating == wanted).count() as u64);
        if console.is_json() {
            let counts =
                json!({ "job_id": job_id, "corrected": corrected, "good": good, "not_kept": not_kept.len() });
            console.document(&counts)?;
        } else if ratings.is_empty() && rejected.is_empty() {
            console.line(format!("{job_id}: no row was corrected"))?;
        } else {
            console.line(format!(
                "{job_id}: {} corrected, {good} rated good; the next run keeps {} of your answers if they fit the role's contract, and shows them to similar rows",
                display::count_with_noun(corrected, "row"),
                corrected - not_kept.len() as u64
            ))?;
        }
        match rejected.first() {
            Some((label, problem)) => Err(UserError::new(
                problem.code,
                format!(
                    "{} not recorded; {label}: {}",
                    display::count_with_noun(rejected.len() as u64, "verdict"),
                    problem.message
                ),
            )
            .into()),
            None => Ok(0),
        }
    })
}

/// Extends each correction to the rows with the same cells and answer. A later run takes the result of any one of them for
/// all, so it would otherwise lose the correction or spread it by chance.
async fn share_corrections(
    jobs: &dyn JobReads,
    job_id: JobId,
    verdicts: &mut Vec<RowVerdict>,
) -> Result<(), UserError> {
    let corrected = verdicts.iter().filter(|row| row.verdict.rating == Rating::Bad);
    let corrected: HashMap<_, _> = corrected.map(|row| (row.label.clone(), row.clone())).collect();
    let mut groups: HashMap<_, Vec<_>> = HashMap::new();
    let mut next = (!corrected.is_empty()).then_some(0);
    while let Some(batch) = next {
        let batch = jobs.batch(job_id, batch).await?;
        next = batch.next.filter(|_| batch.layout.key.is_none());
        for row in batch.rows {
            if let Some((group, task)) = batch.layout.duplicate_group(&row).zip(row.task) {
                groups.entry(group).or_default().push((row.label, task));
            }
        }
    }
    let mut sharing = BTreeSet::new();
    for rows in groups.values() {
        let Some(first) = rows.iter().find_map(|(label, _)| corrected.get(label)) else {
            continue;
        };
        let mut tasks = BTreeSet::from([first.verdict.task_id]);
        for (label, (job_id, task_id)) in rows {
            match corrected.get(label) {
                Some(own) if own.verdict.answer == first.verdict.answer => continue,
                None if tasks.insert(Some(*task_id)) => verdicts.push(RowVerdict {
                    label: label.clone(),
                    job_id: *job_id,
                    verdict: JobVerdict {
                        task_id: Some(*task_id),
                        ..first.verdict.clone()
                    },
                    ..*first
                }),
                _ => {}
            }
            sharing.insert(label.clone());
        }
    }
    verdicts.retain(|row| row.verdict.rating == Rating::Bad || !sharing.contains(&row.label));
    if let Some(label) = sharing.first() {
        notices::notice(&format!(
            "warning: a later run gives equal rows one answer, so a correction also applies to {}, such as {label}; to keep rows apart, run with `--key COLUMN`",
            display::count_with_noun(sharing.len() as u64, "other row")
        ));
    }
    Ok(())
}

async fn warn_of_newer_run(jobs: &dyn JobReads, job_id: JobId) -> Result<(), UserError> {
    let name = jobs.show(job_id).await?.row.name;
    if let Some(newest) = prefix::resolve_job(jobs, &name)
        .await
        .ok()
        .filter(|newest| *newest != job_id)
    {
        notices::notice(&format!(
            "warning: {newest} is newer; for a row that it has redone or corrected, only a correction of that job counts"
        ));
    }
    Ok(())
}

/// The verdict on one row of a corrected file.
#[derive(Clone)]
struct RowVerdict {
    label: String,
    /// The job that processed the row.
    job_id: JobId,
    verdict: JobVerdict,
    /// Whether a later job can reuse the corrected result for this row.
    is_reusable: bool,
}

/// The answers in a corrected file.
struct Corrections {
    layout: RowLayout,
    /// The input columns that identify a row: the table's key if it has one, and otherwise the columns shown to the agent.
    identifying: Vec<usize>,
    /// The file's rows, each with the identifying cells followed by the output fields.
    answers: Vec<TableRow>,
}

impl Corrections {
    fn read(
        file: &Path,
        layout: RowLayout,
        sheet: Option<String>,
        data_dir: &Path,
    ) -> Result<Self, UserError> {
        let names = layout.names();
        let fields = &names[layout.header.columns.len()..][..layout.fields.len()];
        let identifying: Vec<usize> = layout.key.map_or_else(
            || layout.shown.iter().map(|(_, column)| *column).collect(),
            |key| vec![key],
        );
        let request = TableRequest {
            columns: identifying
                .iter()
                .map(|column| &names[*column])
                .chain(fields)
                .cloned()
                .collect(),
            ..TableRequest::default()
        };
        let sources = boot::open_inputs(
            &[InputSpec::whole(file.into())],
            SourceLimits::default(),
            data_dir,
        )?;
        let in_own_sheet = sheet.and_then(|sheet| {
            sources
                .table(&TableRequest {
                    sheet: Some(sheet),
                    ..request.clone()
                })
                .ok()
        });
        let (header, batches) = in_own_sheet.map_or_else(|| sources.table(&request), Ok)?;
        let status = header.column(&names[names.len() - 2]).ok();
        let positions = request
            .columns
            .iter()
            .map(|name| header.column(name))
            .collect::<Result<Vec<_>, _>>()?;
        let mut answers = Vec::new();
        for batch in batches.finish() {
            for row in TableRow::all_in(&batch)? {
                let cells: Vec<_> = positions.iter().map(|column| row.cell(*column).clone()).collect();
                // A workbook keeps the rows that its job left out.
                let mut added = cells[identifying.len()..]
                    .iter()
                    .chain(status.map(|column| row.cell(column)));
                if status.is_none() || added.any(|cell| !cell.text().is_empty()) {
                    answers.push(TableRow(row.0, cells));
                }
            }
        }
        Ok(Self {
            layout,
            identifying,
            answers,
        })
    }

    /// Returns the job's original row for each row of the corrected file. If a row has no exact match, as when a
    /// spreadsheet has reformatted it, its normalized cells are compared instead and must match unambiguously.
    async fn find_original_rows(
        &self,
        jobs: &dyn JobReads,
        job_id: JobId,
    ) -> Result<Vec<(RowResult, &TableRow)>, UserError> {
        let of_file = |row: &TableRow, form: fn(&TableCell) -> String| -> Vec<_> {
            row.1[..self.identifying.len()].iter().map(form).collect()
        };
        let of_job = |row: &RowResult, form: fn(&TableCell) -> String| -> Vec<_> {
            self.identifying
                .iter()
                .map(|column| form(&row.cells[*column]))
                .collect()
        };
        let mut similar: HashMap<_, Vec<RowResult>> = self
            .answers
            .iter()
            .map(|row| (of_file(row, normalize_cell), Vec::new()))
            .collect();
        let mut next = Some(0);
        while let Some(batch) = next {
            let batch = jobs.batch(job_id, batch).await?;
            next = batch.next;
            for row in batch.rows {
                similar
                    .entry(of_job(&row, normalize_cell))
                    .and_modify(|rows| rows.push(row));
            }
        }
        let mut pairs = Vec::new();
        for theirs in &self.answers {
            let rows = similar.entry(of_file(theirs, normalize_cell)).or_default();
            let exact = rows
                .iter()
                .position(|row| of_job(row, cell_text) == of_file(theirs, cell_text));
            let is_unambiguous = || {
                !rows.is_empty()
                    && rows
                        .iter()
                        .all(|row| of_job(row, cell_text) == of_job(&rows[0], cell_text))
            };
            if let Some(position) = exact.or_else(|| is_unambiguous().then_some(0)) {
                pairs.push((rows.remove(position), theirs));
            } else {
                return Err(invalid_table(format!(
                    "row {} of the file (`{:.80}`) fits no single row of {job_id}: name a column that is unchanged with `--key`, or the job that wrote the file",
                    theirs.0,
                    of_file(theirs, cell_text).join(", ")
                )));
            }
        }
        Ok(pairs)
    }

    /// Returns a verdict for each changed row. If `unchanged` is set, the other rows get that rating.
    async fn verdicts(
        &self,
        jobs: &dyn JobReads,
        job_id: JobId,
        unchanged: Option<Rating>,
    ) -> Result<Vec<RowVerdict>, UserError> {
        let mut verdicts = Vec::new();
        let mut ignored = Vec::new();
        for (row, theirs) in self.find_original_rows(jobs, job_id).await? {
            let answer = self.correction(&row, theirs)?;
            let rating = answer
                .as_ref()
                .map(|_| Rating::Bad)
                .or(unchanged.filter(|_| row.status == TaskStatus::Succeeded));
            let Some((rating, (job_id, task_id))) = rating.zip(row.task) else {
                ignored.extend(answer.map(|_| row.label));
                continue;
            };
            let mut cells = row.output.iter().zip(&theirs.1[self.identifying.len()..]);
            let has_types = cells.all(|(before, after)| {
                let is_json = matches!(
                    before.value(),
                    Value::Number(_) | Value::Array(_) | Value::Object(_)
                );
                !is_json
                    || before.agrees_with(after)
                    || serde_json::from_str::<Value>(&cell_text(after)).is_ok()
            });
            verdicts.push(RowVerdict {
                is_reusable: row.status == TaskStatus::Succeeded && has_types,
                label: row.label,
                job_id,
                verdict: JobVerdict {
                    answer: answer.filter(|answer| lesson_text(None, Some(answer)).is_ok()),
                    ..JobVerdict::on_task(task_id, rating)
                },
            });
        }
        if let Some(first) = ignored.first() {
            notices::notice(&format!(
                "warning: {} ignored, first that of {}: a row that was skipped or has not run cannot be corrected",
                display::count_with_noun(ignored.len() as u64, "answer"),
                display::sanitize_line(first)
            ));
        }
        share_corrections(jobs, job_id, &mut verdicts).await?;
        // Identical rows may share a task. Sort corrections last, so that they override a good rating.
        verdicts.sort_by_key(|row| row.verdict.rating == Rating::Bad);
        Ok(verdicts)
    }

    /// Returns the changed fields as the text of the correct answer, or `None` if nothing changed.
    fn correction(&self, row: &RowResult, theirs: &TableRow) -> Result<Option<String>, UserError> {
        let mut changes = Vec::new();
        for ((field, before), after) in self
            .layout
            .fields
            .iter()
            .zip(&row.output)
            .zip(&theirs.1[self.identifying.len()..])
        {
            let text = cell_text(after);
            let is_free_text = field.choices.is_empty() && matches!(before, TableCell::Text(_));
            let has_lost_zeros =
                text.len() < cell_text(before).len() && normalize_cell(before) == normalize_cell(after);
            if text == cell_text(before) || has_lost_zeros || !is_free_text && before.agrees_with(after) {
                continue;
            }
            let choice = field
                .choices
                .iter()
                .find(|choice| choice.eq_ignore_ascii_case(&text));
            let expected = match before.value() {
                _ if choice.is_none() && !field.choices.is_empty() => {
                    format!("one of {:.400}", field.choices.join(", "))
                }
                Value::Bool(truth) if !TableCell::from(json!(!truth)).agrees_with(after) => {
                    "true or false".to_owned()
                }
                Value::Number(_) if !text.contains(char::is_numeric) => "a number".to_owned(),
                _ => {
                    let typed = unescape_formula(after.text());
                    let answer = choice.map_or_else(|| typed.trim(), String::as_str);
                    changes.push(format!("{} = {}", field.name(), json!(answer)));
                    continue;
                }
            };
            return Err(invalid_table(format!(
                "row {} of the file has `{text:.80}` as `{}`: expected {expected}",
                theirs.0,
                field.name()
            )));
        }
        Ok((!changes.is_empty()).then(|| changes.join(", ")))
    }
}

fn cell_text(cell: &TableCell) -> String {
    unescape_formula(cell.text())
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// Normalizes a cell, so that it compares equal after a spreadsheet has opened and saved the file.
fn normalize_cell(cell: &TableCell) -> String {
    let text = cell_text(cell).to_lowercase();
    text.parse::<f64>().map_or(text, |number| number.to_string())
}
