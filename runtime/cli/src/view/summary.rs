//! What stands at the end: what came out and where, what it cost, what reuse saved, what was left out, what to do next.

use std::path::PathBuf;

use anthill_brief::brief::Brief;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::document::Skipped;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::trouble::Trouble;
use anthill_contracts::knowledge::usage::JobLessons;
use anthill_contracts::ports::model::Billing;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde::Serialize;

use super::rows::RowsSummary;
use crate::call::Call;
use crate::console::{Console, Failure};
use crate::view::effects::Effects;
use crate::view::fields::Fields;
use crate::view::questions::OpenQuestion;
use crate::view::score::{By, Score};
use crate::view::trouble;
use crate::{ledger, words};

/// Most skipped or unused files that are named to people; the brief names all of them.
const FILES_SHOWN_MAX: usize = 10;

/// The end of a job, as `--json` prints it.
#[derive(Debug, Serialize)]
pub struct Summary {
    /// The job.
    pub job_id: JobId,
    /// Its name.
    pub name: String,
    /// Where it stands.
    pub status: JobStatus,
    /// Why, where it did not end well.
    pub reason: Option<ReasonCode>,
    /// For people, where it did not end well.
    pub detail: Option<String>,
    /// The program's exit code.
    pub exit: u8,
    /// Tasks that ended well.
    pub tasks_succeeded: u64,
    /// Of these, tasks whose work was taken from an earlier job.
    pub tasks_reused: u64,
    /// Tasks in all.
    pub tasks: u64,
    /// What it cost, over all runs of this job.
    pub spent: Amount,
    /// Breakdown of `spent`.
    pub billing: Billing,
    /// Problems with model calls that did not fail the job.
    pub warnings: Vec<String>,
    /// Its failed items and failed tool calls, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Box<Trouble>>,
    /// What reuse saved.
    pub saved: Amount,
    /// How good the work was found, where anything of it was.
    pub score: Option<Score>,
    /// The scores of the last jobs on its bundle, up to this one and the oldest first; empty where it is the first.
    pub curve: Vec<f64>,
    /// Milliseconds for which it was worked on, over all runs of this job.
    pub elapsed_ms: u64,
    /// What came out, where something did.
    pub result: Option<ResultSummary>,
    /// Files of an earlier result that still stand in the job's folder, where nothing came out.
    pub earlier: Vec<PathBuf>,
    /// The command that goes on with the job, where one does.
    pub resume: Option<String>,
    /// What the job asks people, where it waits for that.
    pub questions: Vec<OpenQuestion>,
    /// Its writes, and its calls that need a person.
    pub effects: Effects,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lessons: Option<JobLessons>,
    #[serde(skip)]
    pub(crate) lessons_line: Option<String>,
    #[serde(skip)]
    pub(crate) task_labels: trouble::TaskLabels,
    /// How printed commands are called.
    #[serde(skip)]
    call: Call,
    /// The command to type next, for people.
    #[serde(skip)]
    next: String,
}

/// What came out.
#[derive(Debug, Serialize)]
pub struct ResultSummary {
    /// Files that were written.
    pub files: Vec<PathBuf>,
    /// Whether the job has not reached its end.
    pub partial: bool,
    /// Sections of the brief.
    pub sections: u64,
    /// Claims of the brief.
    pub claims: u64,
    /// Quotations that carry them.
    pub citations: u64,
    /// Documents that were read and answered nothing.
    pub unused: Vec<String>,
    /// Files that were not read, and why.
    pub skipped: Vec<Skipped>,
    /// What may be tried where nothing was found; empty where something was.
    pub hints: Vec<&'static str>,
    /// Whether it is a brief, whose claims can be counted.
    #[serde(skip)]
    is_brief: bool,
    /// The rows, if it is a table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<RowsSummary>,
}

impl ResultSummary {
    /// A result that is no brief.
    pub fn other(files: Vec<PathBuf>, skipped: Vec<Skipped>, status: JobStatus) -> Self {
        Self {
            skipped,
            is_brief: false,
            ..Self::new(&Brief::default(), files, status)
        }
    }

    /// The same with what may be tried, where nothing was found.
    #[must_use]
    pub fn with_hints(mut self, hints: Vec<&'static str>) -> Self {
        if self.claims == 0 {
            self.hints = hints;
        }
        self
    }

    /// The counts of a brief.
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

/// The word for how a job stands. One that has its result and misses documents in it has not merely stopped on its way.
pub const fn standing(status: JobStatus, reason: Option<ReasonCode>) -> &'static str {
    match (status, reason) {
        (JobStatus::Paused, Some(reason)) if reason.ends_partial() => "partial",
        _ => status.as_str(),
    }
}

impl Summary {
    /// The end of a job as its row tells it, with commands that are called like this.
    pub fn new((row, call): (&JobRow, &Call), result: Option<ResultSummary>) -> Self {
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
            result,
            earlier: Vec::new(),
            resume: resume_command(row, call),
            questions: Vec::new(),
            effects: Effects::default(),
            lessons: None,
            lessons_line: None,
            task_labels: trouble::TaskLabels::new(),
            call: call.clone(),
            next: resume_command(row, call)
                .unwrap_or_else(|| call.command(&format!("job {look} {}", row.job_id))),
        }
    }

    /// The same with what the job asks people.
    #[must_use]
    pub fn asking(self, questions: Vec<OpenQuestion>) -> Self {
        Self { questions, ..self }
    }

    /// Prints it: one object for a program, some lines for a person.
    pub fn print(&self, console: &mut Console) -> Result<(), Failure> {
        if console.is_json() {
            return console.object(&serde_json::json!({ "summary": self }));
        }
        console.line(self.head())?;
        if let Some(result) = &self.result {
            print_result(result, console)?;
        }
        let tasks = format!(
            "{} of {}",
            words::count(self.tasks_succeeded),
            words::counted(self.tasks, "task")
        );
        let time = words::time(self.elapsed_ms);
        console.line(format!(
            "  work     {tasks} done in {time}, {}",
            words::amount(&self.spent)
        ))?;
        for (head, line) in words::billing(&self.spent, &self.billing) {
            console.line(format!("  {head:<8} {line}"))?;
        }
        self.print_score(console)?;
        if let Some(line) = &self.lessons_line {
            console.line(format!("  lessons  {line}"))?;
        }
        if self.tasks_reused > 0 {
            let reused = words::counted(self.tasks_reused, "task");
            let wall = match self.saved.wall_ms {
                0 => String::new(),
                milliseconds => format!(", {}", words::time(milliseconds)),
            };
            let fresh = self
                .result
                .as_ref()
                .and_then(|result| result.rows.as_ref())
                .map_or("", |_| "; `--fresh` runs them again");
            console.line(format!(
                "  reused   {reused}, which saved {}{wall}{fresh}",
                words::amount(&self.saved)
            ))?;
        }
        trouble::print(self.trouble.as_deref(), &self.task_labels, 8, console)?;
        for warning in &self.warnings {
            console.line(format!("  warning  {}", words::name(warning)))?;
        }
        if let Some(detail) = &self.detail {
            console.line(format!("  why      {}", words::shortened(detail, 400)))?;
        }
        if !self.earlier.is_empty() {
            console.line("  earlier  these files remain from an earlier run:")?;
            for file in &self.earlier {
                console.line(format!("           {}", file.display()))?;
            }
        }
        self.last_fields()
            .lines(8)
            .try_for_each(|line| console.line(line))
    }

    /// Prints the score, unless it is that of a brief's checks. They measure word overlap with the question, which is
    /// useful for comparing strategies but is low for many correct briefs.
    fn print_score(&self, console: &mut Console) -> Result<(), Failure> {
        let is_brief = self.result.as_ref().is_some_and(|result| result.is_brief);
        let is_shown = |score: &&Score| score.by == By::Answers || !is_brief;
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
    fn last_fields(&self) -> Fields {
        let mut fields = self.effects.fields(self.job_id, &self.call);
        for question in &self.questions {
            let detail = words::shortened(self.detail.as_deref().unwrap_or_default(), 400);
            if !question.about.is_empty() || !detail.contains(&question.text) {
                fields.add("asks", question.lines());
            }
            fields.add("next", [question.command.clone()]);
        }
        // Calls that need a person are listed with their own commands.
        if self.questions.is_empty() && !ledger::is_parked(self.reason) {
            fields.add("next", [self.next.clone()]);
        }
        fields
    }

    fn head(&self) -> String {
        let reason = self
            .reason
            .map_or_else(String::new, |reason| format!(" ({reason})"));
        let standing = standing(self.status, self.reason);
        let has_failures = self.status == JobStatus::Succeeded && self.trouble.is_some();
        let failures = if has_failures { ", with failures" } else { "" };
        format!("{} `{}` {standing}{reason}{failures}", self.job_id, self.name)
    }
}

/// How to go on, where that is possible. A job that waits for an answer, for an operator or for a budget over several jobs
/// would only pause again.
pub fn resume_command(row: &JobRow, call: &Call) -> Option<String> {
    let is_held = matches!(
        row.obstacle.as_deref(),
        Some(Obstacle::Hold(_) | Obstacle::Budget(_))
    );
    if row.status.is_terminal()
        || row.reason == Some(ReasonCode::Unanswered)
        || is_held
        || ledger::is_parked(row.reason)
    {
        return None;
    }
    let budget = match row.reason {
        Some(ReasonCode::BudgetExhausted(dimension)) => format!(" --budget {dimension}=LIMIT"),
        _ => String::new(),
    };
    Some(call.command(&format!("job resume {}{budget}", row.job_id)))
}

fn print_result(result: &ResultSummary, console: &mut Console) -> Result<(), Failure> {
    let partial = if result.partial { "partial, " } else { "" };
    console.line(format!("  result   {partial}{}", found(result)))?;
    for hint in &result.hints {
        console.line(format!("           {hint}"))?;
    }
    for file in &result.files {
        console.line(format!("           {}", file.display()))?;
    }
    for line in result.rows.iter().flat_map(RowsSummary::lines) {
        console.line(format!("  {line}"))?;
    }
    files("unused", "read, but not used", &result.unused, console)?;
    let skipped: Vec<String> = result
        .skipped
        .iter()
        .map(|file| format!("{} ({})", file.path, file.reason.words()))
        .collect();
    files("skipped", "not read", &skipped, console)
}

/// What came out, in words. That no passage was found is all that is known where there is no claim: one may be there.
fn found(result: &ResultSummary) -> String {
    if let Some(rows) = &result.rows {
        return rows.outcome();
    }
    if !result.is_brief {
        return "the job's output".to_owned();
    }
    if result.claims == 0 {
        return "no passage was found that answers the question".to_owned();
    }
    let claims = words::counted(result.claims, "claim");
    let sections = words::counted(result.sections, "section");
    let citations = words::counted(result.citations, "quotation");
    format!("{claims} in {sections}, backed by {citations}")
}

fn files(word: &str, meaning: &str, names: &[String], console: &mut Console) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    console.line(format!(
        "  {word:8} {}, {meaning}:",
        words::counted(names.len() as u64, "file")
    ))?;
    shown(names)
        .iter()
        .try_for_each(|line| console.line(format!("           {line}")))
}

/// The first names, and how many more there are.
fn shown(names: &[String]) -> Vec<String> {
    let first = names.iter().take(FILES_SHOWN_MAX);
    let mut shown: Vec<String> = first.map(|name| words::name(name).into_owned()).collect();
    if names.len() > FILES_SHOWN_MAX {
        let more = names.len() - FILES_SHOWN_MAX;
        shown.push(format!("and {more} more, see brief.json"));
    }
    shown
}

#[cfg(test)]
mod tests;
