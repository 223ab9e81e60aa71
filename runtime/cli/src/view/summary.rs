//! The summary printed when a job stops: its result files, cost, savings from reuse, skipped inputs and the next
//! command.

use std::path::PathBuf;

use anthill_brief::brief::Brief;
use anthill_contracts::id::JobId;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::document::SkippedFile;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::usage::JobLessons;
use anthill_contracts::ports::model::Billing;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde::Serialize;

use super::rows::RowsSummary;
use crate::console::{CommandFailure, Console};
use crate::invocation::CliInvocation;
use crate::view::effects::Effects;
use crate::view::failures;
use crate::view::fields::LabelledLines;
use crate::view::questions::OpenQuestion;
use crate::view::score::{Score, ScoreSource};
use crate::{display, ledger};

/// The maximum number of skipped or unused files listed in text output. The brief lists all of them.
const FILES_SHOWN_MAX: usize = 10;

/// The summary of a stopped job, as `--json` prints it.
#[derive(Debug, Serialize)]
pub struct Summary {
    pub job_id: JobId,
    pub name: String,
    pub status: JobStatus,
    /// The reason code, if the job did not succeed.
    pub reason: Option<ReasonCode>,
    /// A human-readable explanation, if the job did not succeed.
    pub detail: Option<String>,
    /// The process's exit code.
    pub exit: u8,
    pub tasks_succeeded: u64,
    /// The number of succeeded tasks whose work was reused from an earlier job.
    pub tasks_reused: u64,
    pub tasks: u64,
    /// The job's total cost, including what it spent before it was resumed.
    pub spent: Amount,
    /// Breakdown of `spent`.
    pub billing: Billing,
    /// Problems with model calls that did not fail the job.
    pub warnings: Vec<String>,
    /// The failed items and tool calls, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Box<FailureSummary>>,
    /// The cost that reuse saved.
    pub saved: Amount,
    /// `None` if no work was scored.
    pub score: Option<Score>,
    /// The scores of the bundle's recent jobs, oldest first and ending with this one. Empty if this is the first.
    pub curve: Vec<f64>,
    /// The job's total working time, including the time before it was resumed.
    pub elapsed_ms: u64,
    pub result: Option<ResultSummary>,
    /// Files of an earlier result that remain in the output directory. Set only if this command produced no result.
    pub earlier: Vec<PathBuf>,
    /// The command that resumes the job, if resuming would help.
    pub resume: Option<String>,
    pub questions: Vec<OpenQuestion>,
    /// The job's writes, and its calls that need a person.
    pub effects: Effects,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lessons: Option<JobLessons>,
    #[serde(skip)]
    pub(crate) lessons_line: Option<String>,
    #[serde(skip)]
    pub(crate) task_labels: failures::TaskLabels,
    #[serde(skip)]
    is_brief: bool,
    /// The invocation to use in suggested commands.
    #[serde(skip)]
    call: CliInvocation,
    /// The next command to suggest in text output.
    #[serde(skip)]
    next: String,
}

/// The summary of a job's result.
#[derive(Debug, Serialize)]
pub struct ResultSummary {
    pub files: Vec<PathBuf>,
    /// Whether the job has not succeeded, so that the result is incomplete.
    pub partial: bool,
    /// The number of sections in the brief.
    pub sections: u64,
    /// The number of claims in the brief.
    pub claims: u64,
    /// The number of quotations that support the claims.
    pub citations: u64,
    /// Documents that were read but did not contribute to the answer.
    pub unused: Vec<String>,
    /// Files that were not read, with the reasons.
    pub skipped: Vec<SkippedFile>,
    /// Suggestions, present only if nothing was found.
    pub hints: Vec<&'static str>,
    #[serde(skip)]
    is_brief: bool,
    /// The row counts, if the result is a table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<RowsSummary>,
}

impl ResultSummary {
    /// Summarizes a result that is not a brief.
    pub fn other(files: Vec<PathBuf>, skipped: Vec<SkippedFile>, status: JobStatus) -> Self {
        Self {
            skipped,
            is_brief: false,
            ..Self::new(&Brief::default(), files, status)
        }
    }

    /// Sets the hints, but only if the result has no claims.
    #[must_use]
    pub fn with_hints(mut self, hints: Vec<&'static str>) -> Self {
        if self.claims == 0 {
            self.hints = hints;
        }
        self
    }

    /// Summarizes a brief.
    pub fn new(brief: &Brief, files: Vec<PathBuf>, status: JobStatus) -> Self {
        Self {
            files,
            partial: status != JobStatus::Succeeded,
            sections: brief.sections.len() as u64,
            claims: brief
                .sections
                .iter()
                .map(|section| section.claims.len() as u64)
                .sum(),
            citations: brief.citations.len() as u64,
            unused: brief.unused.clone(),
            skipped: brief.skipped.clone(),
            hints: Vec::new(),
            is_brief: true,
            rows: None,
        }
    }
}

/// Whether a job runs the built-in `brief`.
pub(crate) fn has_brief_bundle(row: &JobRow) -> bool {
    row.bundle.as_deref().is_none_or(|name| name == "brief")
}

/// Returns the label for a job's status. A paused job that has a result with documents missing is labelled `partial`.
pub const fn status_label(status: JobStatus, reason: Option<ReasonCode>) -> &'static str {
    match (status, reason) {
        (JobStatus::Paused, Some(reason)) if reason.ends_partial() => "partial",
        _ => status.as_str(),
    }
}

impl Summary {
    /// Builds the summary from a job's row. Suggested commands use the invocation `call`.
    pub fn new((row, call): (&JobRow, &CliInvocation), result: Option<ResultSummary>) -> Self {
        let exit = row.code().map_or(0, |code| code.exit);
        let look = if row.status.is_terminal() { "show" } else { "why" };
        Self {
            job_id: row.job_id,
            name: row.name.clone(),
            status: row.status,
            reason: row.reason,
            detail: row.detail.clone(),
            exit,
            tasks_succeeded: row.tasks_succeeded,
            tasks_reused: row.tasks_reused,
            tasks: row.tasks,
            spent: row.spent,
            billing: row.billing,
            warnings: row.warnings.clone(),
            trouble: row.trouble.clone(),
            saved: row.saved,
            score: row.score.as_ref().map(Score::of),
            curve: Vec::new(),
            elapsed_ms: row.spent.wall_ms,
            is_brief: result
                .as_ref()
                .map_or_else(|| has_brief_bundle(row), |result| result.is_brief),
            result,
            earlier: Vec::new(),
            resume: resume_command(row, call),
            questions: Vec::new(),
            effects: Effects::default(),
            lessons: None,
            lessons_line: None,
            task_labels: failures::TaskLabels::new(),
            call: call.clone(),
            next: resume_command(row, call)
                .unwrap_or_else(|| call.command(&format!("job {look} {}", row.job_id))),
        }
    }

    /// Sets the job's open questions.
    #[must_use]
    pub fn with_questions(self, questions: Vec<OpenQuestion>) -> Self {
        Self { questions, ..self }
    }

    /// Prints the summary, as one JSON object or as lines of text.
    pub fn print(&self, console: &mut Console) -> Result<(), CommandFailure> {
        if console.is_json() {
            return console.object(&serde_json::json!({ "summary": self }));
        }
        console.line(self.heading())?;
        if let Some(result) = &self.result {
            print_result(result, console)?;
        }
        let tasks = format!(
            "{} of {}",
            display::count(self.tasks_succeeded),
            display::count_with_noun(self.tasks, "task")
        );
        let time = display::duration(self.elapsed_ms);
        console.line(format!(
            "  work     {tasks} done in {time}, {}",
            display::amount(&self.spent)
        ))?;
        for (head, line) in display::billing(&self.spent, &self.billing) {
            console.line(format!("  {head:<8} {line}"))?;
        }
        self.print_score(console)?;
        if let Some(line) = &self.lessons_line {
            console.line(format!("  lessons  {line}"))?;
        }
        if self.tasks_reused > 0 {
            let reused = display::count_with_noun(self.tasks_reused, "task");
            let wall = match self.saved.wall_ms {
                0 => String::new(),
                milliseconds => format!(", {}", display::duration(milliseconds)),
            };
            let fresh = self
                .result
                .as_ref()
                .and_then(|result| result.rows.as_ref())
                .map_or("", |_| "; `--fresh` runs them again");
            console.line(format!(
                "  reused   {reused}, which saved {}{wall}{fresh}",
                display::amount(&self.saved)
            ))?;
        }
        failures::print(self.trouble.as_deref(), &self.task_labels, 8, console)?;
        for warning in &self.warnings {
            console.line(format!("  warning  {}", display::sanitize_line(warning)))?;
        }
        if let Some(detail) = &self.detail {
            console.line(format!("  why      {}", display::shorten(detail, 400)))?;
        }
        if !self.earlier.is_empty() {
            console.line("  earlier  these files remain from an earlier run:")?;
            for file in &self.earlier {
                console.line(format!("           {}", file.display()))?;
            }
        }
        self.closing_fields()
            .lines(8)
            .try_for_each(|line| console.line(line))
    }

    /// Prints the score, unless it comes from the checks of a brief. Those checks measure word overlap with the
    /// question, which is useful for comparing strategies but gives many correct briefs a low score.
    fn print_score(&self, console: &mut Console) -> Result<(), CommandFailure> {
        let is_shown = |score: &&Score| score.by == ScoreSource::Answers || !self.is_brief;
        let Some(score) = self.score.as_ref().filter(is_shown) else {
            return Ok(());
        };
        for line in score.lines() {
            console.line(format!("  {line}"))?;
        }
        if !self.curve.is_empty() {
            let scores: Vec<String> = self.curve.iter().map(|score| format!("{score:.2}")).collect();
            let scores = scores.join(" ");
            console.line(format!(
                "  history  {scores}: the scores of the bundle's recent jobs, this one last"
            ))?;
        }
        Ok(())
    }

    /// Returns the effects, the open questions and the next commands.
    fn closing_fields(&self) -> LabelledLines {
        let mut fields = self.effects.fields(self.job_id, &self.call);
        for question in &self.questions {
            let detail = display::shorten(self.detail.as_deref().unwrap_or_default(), 400);
            if !question.about.is_empty() || !detail.contains(&question.text) {
                fields.add("asks", question.lines());
            }
            fields.add("next", [question.command.clone()]);
        }
        // Calls that need a person are listed with their own commands.
        if self.questions.is_empty() && !ledger::waits_for_person(self.reason) {
            fields.add("next", [self.next.clone()]);
        }
        fields
    }

    fn heading(&self) -> String {
        let reason = self
            .reason
            .map_or_else(String::new, |reason| format!(" ({reason})"));
        let standing = status_label(self.status, self.reason);
        let has_failures = self.status == JobStatus::Succeeded && self.trouble.is_some();
        let failures = if has_failures { ", with failures" } else { "" };
        format!("{} `{}` {standing}{reason}{failures}", self.job_id, self.name)
    }
}

/// Returns the command that resumes a job. Returns `None` if the job has ended, or would only pause again
/// because it waits for a person, a hold or a shared budget.
pub fn resume_command(row: &JobRow, call: &CliInvocation) -> Option<String> {
    let is_held = matches!(
        row.obstacle.as_deref(),
        Some(Blocker::Hold(_) | Blocker::Budget(_))
    );
    if row.status.is_terminal()
        || row.reason == Some(ReasonCode::Unanswered)
        || is_held
        || ledger::waits_for_person(row.reason)
    {
        return None;
    }
    let budget = match row.reason {
        Some(ReasonCode::BudgetExhausted(dimension)) => format!(" --budget {dimension}=LIMIT"),
        _ => String::new(),
    };
    Some(call.command(&format!("job resume {}{budget}", row.job_id)))
}

fn print_result(result: &ResultSummary, console: &mut Console) -> Result<(), CommandFailure> {
    let partial = if result.partial { "partial, " } else { "" };
    console.line(format!("  result   {partial}{}", describe_result(result)))?;
    for hint in &result.hints {
        console.line(format!("           {hint}"))?;
    }
    for file in &result.files {
        console.line(format!("           {}", file.display()))?;
    }
    for line in result.rows.iter().flat_map(RowsSummary::lines) {
        console.line(format!("  {line}"))?;
    }
    print_file_list("unused", "read, but not used", &result.unused, console)?;
    let skipped: Vec<String> = result
        .skipped
        .iter()
        .map(|file| format!("{} ({})", file.path, file.reason.description()))
        .collect();
    print_file_list("skipped", "not read", &skipped, console)
}

/// Describes the result in one line. For a brief without claims, says only that no passage was found, because the
/// documents may still contain an answer.
fn describe_result(result: &ResultSummary) -> String {
    if let Some(rows) = &result.rows {
        return rows.outcome();
    }
    if !result.is_brief {
        return "the job's output".to_owned();
    }
    if result.claims == 0 {
        let scope = if result.partial { " in what was read" } else { "" };
        return format!("no passage was found{scope} that answers the question");
    }
    let claims = display::count_with_noun(result.claims, "claim");
    let sections = display::count_with_noun(result.sections, "section");
    let citations = display::count_with_noun(result.citations, "quotation");
    format!("{claims} in {sections}, backed by {citations}")
}

fn print_file_list(
    word: &str,
    meaning: &str,
    names: &[String],
    console: &mut Console,
) -> Result<(), CommandFailure> {
    if names.is_empty() {
        return Ok(());
    }
    console.line(format!(
        "  {word:8} {}, {meaning}:",
        display::count_with_noun(names.len() as u64, "file")
    ))?;
    abbreviate_list(names)
        .iter()
        .try_for_each(|line| console.line(format!("           {line}")))
}

/// Returns the first names, followed by a count of the rest.
fn abbreviate_list(names: &[String]) -> Vec<String> {
    let first = names.iter().take(FILES_SHOWN_MAX);
    let mut shown: Vec<String> = first
        .map(|name| display::sanitize_line(name).into_owned())
        .collect();
    if names.len() > FILES_SHOWN_MAX {
        let more = names.len() - FILES_SHOWN_MAX;
        shown.push(format!("and {more} more, see brief.json"));
    }
    shown
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::status_label as standing;

#[doc(hidden)]
impl Summary {
    #[must_use]
    pub fn asking(self, questions: Vec<OpenQuestion>) -> Self {
        self.with_questions(questions)
    }
}

#[cfg(test)]
mod tests;
