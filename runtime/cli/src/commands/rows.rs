//! `anthill job rows` and `anthill job correct`: a job's table, and a person's corrections to it.

use std::collections::{HashMap, VecDeque};
use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::rows::{RowLayout, RowResult};
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::job::table::{Cell, TableFormat, TableRequest, TableRow, invalid};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::knowledge::verdict::{JobVerdict, lesson_text};
use anthill_contracts::ports::colony::JobReads;
use anthill_contracts::ports::sources::Sources as _;
use anthill_daemon::table_file::{self, unescaped};
use anthill_tools::inputs::SourceLimits;
use serde_json::json;

use super::{Common, prefix};
use crate::console::{Console, Failure};
use crate::{blocking, boot, connect, notices, words};

pub(super) fn print(
    common: &Common,
    job: &str,
    format: Option<TableFormat>,
    console: &mut Console,
) -> Result<u8, Failure> {
    let setting = common.begin(None)?;
    let format = format.or(console.is_json().then_some(TableFormat::Jsonl));
    blocking::block_on(async {
        let jobs = connect::jobs(&setting).await?;
        let file = table_file::write(&*jobs, prefix::job(&*jobs, job).await?, format, |_| ()).await?;
        if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
            let text = str::from_utf8(&file).map_err(|_| {
                UserError::new(
                    &codes::USAGE,
                    "redirect the workbook to a file, or add `--format csv`",
                )
            })?;
            console.line(words::harmless(text.trim_end()))?;
        } else {
            console.bytes(&file)?;
        }
        Ok(0)
    })
}

/// Records the changed rows of a file as bad, with their answers. The others get the rating `unchanged`, if there is one.
pub(super) fn correct(
    common: &Common,
    (job, file): (&str, &Path),
    unchanged: Option<Rating>,
    console: &mut Console,
) -> Result<u8, Failure> {
    let setting = common.begin(None)?;
    blocking::block_on_all_cores(async {
        let jobs = connect::jobs(&setting).await?;
        let job_id = prefix::job(&*jobs, job).await?;
        let layout = jobs.batch(job_id, 0).await?.layout;
        let corrections = Corrections::read(file, layout, &setting.config.data.dir)?;
        let verdicts = corrections.verdicts(&*jobs, job_id, unchanged).await?;
        drop(jobs);
        let place = connect::workplace(&setting).await?;
        let mut ratings = Vec::new();
        let mut rejected = Vec::new();
        for (label, job_id, verdict) in verdicts {
            let rating = verdict.rating;
            match place.control.judge(job_id, verdict).await {
                Ok(_) => ratings.push(rating),
                Err(problem) => rejected.push((label, problem)),
            }
        }
        place.close().await?;
        let [corrected, good] = [Rating::Bad, Rating::Good]
            .map(|wanted| ratings.iter().filter(|rating| **rating == wanted).count() as u64);
        if console.is_json() {
            console.document(&json!({ "job_id": job_id, "corrected": corrected, "good": good }))?;
        } else {
            console.line(format!(
                "{job_id}: {} corrected, {good} rated good",
                words::counted(corrected, "row")
            ))?;
        }
        match rejected.first() {
            Some((label, problem)) => Err(UserError::new(
                problem.code,
                format!(
                    "{} not recorded; {label}: {}",
                    words::counted(rejected.len() as u64, "verdict"),
                    problem.message
                ),
            )
            .into()),
            None => Ok(0),
        }
    })
}

/// The answers in a corrected file.
struct Corrections {
    layout: RowLayout,
    /// The input columns that identify a row: the key, or else those that the agent got.
    identifying: Vec<usize>,
    answers: HashMap<Vec<String>, VecDeque<TableRow>>,
}

impl Corrections {
    fn read(file: &Path, layout: RowLayout, data_dir: &Path) -> Result<Self, UserError> {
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
            sheet: None,
        };
        let (header, batches) = boot::open_inputs(
            &[InputSpec::whole(file.into())],
            SourceLimits::default(),
            data_dir,
        )?
        .table(&request)?;
        let positions = request
            .columns
            .iter()
            .map(|name| header.column(name))
            .collect::<Result<Vec<_>, _>>()?;
        let (own, of_fields) = positions.split_at(identifying.len());
        let mut answers: HashMap<_, VecDeque<_>> = HashMap::new();
        for batch in batches.finish() {
            for row in TableRow::all_in(&batch)? {
                let cells = of_fields.iter().map(|column| {
                    Cell::Text(unescaped(row.cell(*column).text()).trim().replace("\r\n", "\n"))
                });
                answers
                    .entry(identity(own.iter().map(|column| row.cell(*column))))
                    .or_default()
                    .push_back(TableRow(row.0, cells.collect()));
            }
        }
        Ok(Self {
            layout,
            identifying,
            answers,
        })
    }

    /// Returns each verdict with its row's label and its job. A row that the job does not have is an error.
    async fn verdicts(
        mut self,
        jobs: &dyn JobReads,
        job_id: JobId,
        unchanged: Option<Rating>,
    ) -> Result<Vec<(String, JobId, JobVerdict)>, UserError> {
        let mut verdicts = Vec::new();
        let mut next = Some(0);
        while let Some(batch) = next {
            let batch = jobs.batch(job_id, batch).await?;
            next = batch.next;
            for row in batch.rows {
                let theirs = self
                    .answers
                    .get_mut(&identity(
                        self.identifying.iter().map(|column| &row.cells[*column]),
                    ))
                    .and_then(VecDeque::pop_front);
                let Some((theirs, (job_id, task_id))) = theirs.zip(row.task) else {
                    continue;
                };
                let answer = self.correction(&row, &theirs)?;
                let Some(rating) = answer
                    .as_ref()
                    .map(|_| Rating::Bad)
                    .or(unchanged.filter(|_| row.status == TaskStatus::Succeeded))
                else {
                    continue;
                };
                let answer = answer.filter(|answer| {
                    lesson_text(None, Some(answer))
                        .inspect_err(|_| {
                            notices::notice(&format!(
                                "warning: the correction of {} is too long for a lesson, so it is only rated",
                                words::name(&row.label)
                            ));
                        })
                        .is_ok()
                });
                verdicts.push((
                    row.label,
                    job_id,
                    JobVerdict {
                        answer,
                        ..JobVerdict::on_task(task_id, rating)
                    },
                ));
            }
        }
        // Equal rows may share a task, and then a correction must have the last word.
        verdicts.sort_by_key(|(.., verdict)| verdict.rating == Rating::Bad);
        match self.answers.values().flatten().map(|row| row.0).min() {
            Some(number) => Err(invalid(format!(
                "row {number} of the file is not a row of {job_id}: change only the answers, or name the job that wrote the file"
            ))),
            None => Ok(verdicts),
        }
    }

    /// Returns the fields that a person has changed, as the right answer.
    fn correction(&self, row: &RowResult, theirs: &TableRow) -> Result<Option<String>, UserError> {
        let mut changes = Vec::new();
        for ((field, before), after) in self.layout.fields.iter().zip(&row.output).zip(&theirs.1) {
            let text = after.text();
            if before.agrees_with(after) || identity([before]) == identity([after]) {
                continue;
            }
            let choice = field
                .choices
                .iter()
                .find(|choice| choice.eq_ignore_ascii_case(text));
            if choice.is_none() && !field.choices.is_empty() {
                return Err(invalid(format!(
                    "row {} of the file has `{text:.80}` as `{}`: expected one of {:.400}",
                    theirs.0,
                    field.name(),
                    field.choices.join(", ")
                )));
            }
            changes.push(format!(
                "{} = {}",
                field.name(),
                json!(choice.map_or(text, String::as_str))
            ));
        }
        Ok((!changes.is_empty()).then(|| changes.join(", ")))
    }
}

/// Returns cells in a form that a spreadsheet does not change by opening and saving them.
fn identity<'a>(cells: impl IntoIterator<Item = &'a Cell>) -> Vec<String> {
    cells
        .into_iter()
        .map(|cell| {
            let text = unescaped(cell.text()).split_whitespace().collect::<String>();
            let number = text
                .parse::<f64>()
                .ok()
                .filter(|_| text.len() <= f64::DIGITS as usize);
            number.map_or(text, |number| number.to_string())
        })
        .collect()
}
