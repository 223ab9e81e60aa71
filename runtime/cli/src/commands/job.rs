//! `anthill job`: lists jobs, and shows their status and history.

use std::collections::{BTreeMap, BTreeSet};

use anthill_api::team::{TeamMember, branch_prefix, step_location};
use anthill_contracts::id::{JobId, ModelName, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::explanation::ReasonKind;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::services::{JobReads, JobView};
use anthill_contracts::ports::store::{JobFilter, JobStatus, TaskRow};
use serde_json::{Value, json};

use crate::commands::{GlobalOptions, JobCommand, gc, hold, prefix, run, transcript, why};
use crate::console::{CommandFailure, Console};
use crate::invocation::CliInvocation;
use crate::view::effects::Effects;
use crate::view::questions::OpenQuestion;
use crate::view::score::{self, Score};
use crate::view::summary::{has_brief_bundle, resume_command, status_label};
use crate::view::tiers;
use crate::{blocking, connect, display, ledger, tables, view};

/// The number of frames read per request.
const PAGE_FRAMES: usize = 500;

/// Maximum length of an event's fields in text output, in characters.
const FIELDS_CHARS_MAX: usize = 160;

pub(super) fn perform(
    common: &GlobalOptions,
    command: JobCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    match command {
        JobCommand::Rows { job, format } => return super::rows::print(common, &job, format, console),
        JobCommand::Correct(arguments) => return super::rows::correct(common, &arguments, console),
        JobCommand::Resume { job, ending, model } => {
            return run::resume(common, &job, None, model, ending, console);
        }
        JobCommand::Fork(arguments) => return run::fork(common, arguments, console),
        JobCommand::Cancel { job } => return run::cancel(common, &job, console),
        JobCommand::Compensate { job } => return run::compensate(common, &job, console),
        JobCommand::Keep { job, release } => return gc::keep(common, &job, !release, console),
        JobCommand::Watch { job, from } => return run::watch(common, &job, from, console),
        JobCommand::Answer { job, task, text } => {
            return run::answer(common, &job, &task, text, console);
        }
        JobCommand::Budget { job, budget } => return run::top_up(common, &job, &budget, console),
        JobCommand::Verdict(arguments) => return super::verdict::submit_verdict(common, arguments, console),
        JobCommand::Invalidate {
            job,
            work,
            because,
            ending,
        } => return run::resume(common, &job, Some((&work, because)), None, ending, console),
        JobCommand::List { .. }
        | JobCommand::Show { .. }
        | JobCommand::Why { .. }
        | JobCommand::Diff { .. }
        | JobCommand::Events { .. }
        | JobCommand::Transcript { .. } => {}
    }
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let jobs = connect::job_reads(&setting).await?;
        match command {
            JobCommand::List {
                state,
                tenant,
                user,
                label,
                no_calls,
                limit,
            } => {
                let filter = JobFilter {
                    tenant,
                    state: state.map(Into::into),
                    before: None,
                    rows_max: limit as usize,
                    forks_of: None,
                    user,
                    label,
                    skips_calls: no_calls,
                };
                list(&*jobs, filter, console).await
            }
            JobCommand::Show { job } => {
                let job_id = prefix::resolve_job(&*jobs, &job).await?;
                let call = common.invocation_for_job(job_id, &connect::output_record_dir(&setting));
                show(&*jobs, job_id, &call, console).await
            }
            JobCommand::Why { job } => {
                let job_id = prefix::resolve_job(&*jobs, &job).await?;
                let call = common.invocation_for_job(job_id, &connect::output_record_dir(&setting));
                let reasons = jobs.why(job_id).await?;
                let labels = view::failures::read_labels(&*jobs, job_id, reasons.trouble.as_deref()).await;
                why::print_reasons(&reasons, &labels, &call, console)
            }
            JobCommand::Diff { first, second } => {
                let pair = [
                    prefix::resolve_job(&*jobs, &first).await?,
                    prefix::resolve_job(&*jobs, &second).await?,
                ];
                why::print_differences(&jobs.compare(pair).await?, console)
            }
            JobCommand::Events { job, from } => print_journal(&*jobs, &job, from, console).await,
            JobCommand::Transcript { job, task, step } => {
                transcript::print(&*jobs, &job, &task, step, console).await
            }
            _ => unreachable!("the first match returns for every other subcommand"),
        }
    })
}

/// Whether a job is recorded as running although no process is running it.
fn is_orphaned(job: &JobView) -> bool {
    job.row.status == JobStatus::Running && !job.is_led
}

/// Returns the label for a job's status.
pub(super) fn job_status_label(job: &JobView) -> &'static str {
    if is_orphaned(job) {
        "stopped"
    } else if job.is_queued {
        "queued"
    } else {
        status_label(job.row.status, job.row.reason)
    }
}

/// Returns the label for a task's status. A running task is labelled by the state of its job, because the journal
/// records the task as running until its next attempt, even if the job has stopped.
pub(super) fn task_status_label(job: &JobView, task: &TaskRow) -> String {
    match task.status {
        TaskStatus::Running if is_orphaned(job) => "stopped".to_owned(),
        TaskStatus::Running => job.row.status.to_string(),
        _ => task.status_label().to_owned(),
    }
}

/// Returns the reason for a job's status, if it is known.
pub(super) fn status_reason(job: &JobView) -> Option<String> {
    if is_orphaned(job) {
        return Some("its process has exited".to_owned());
    }
    job.row.reason.map(|reason| reason.to_string())
}

/// Returns a job as JSON, with two derived fields: its mean score, and whether its process is gone.
pub(super) fn job_json(job: &JobView) -> Value {
    let mut value = json!(job.row);
    value["score"] = json!(job.row.score.as_ref().map(Score::of));
    value["process_gone"] = json!(is_orphaned(job));
    value
}

async fn list(jobs: &dyn JobReads, filter: JobFilter, console: &mut Console) -> Result<u8, CommandFailure> {
    let jobs = jobs.list(filter).await?;
    if console.is_json() {
        let values: Vec<Value> = jobs.iter().map(job_json).collect();
        console.document(&json!({ "jobs": values }))?;
        return Ok(0);
    }
    let mut table = tables::table([
        "JOB",
        "NAME",
        "STATE",
        "REASON",
        "TASKS",
        "REUSED",
        "SCORE",
        "COST",
        "SUBMITTED",
    ]);
    for found in &jobs {
        let job = &found.row;
        table.add_row([
            job.job_id.to_string(),
            job.name.clone(),
            job_status_label(found).to_owned(),
            status_reason(found).unwrap_or_default(),
            format!("{}/{}", job.tasks_succeeded, job.tasks),
            job.tasks_reused.to_string(),
            job.score
                .as_ref()
                .map_or_else(String::new, |sums| Score::of(sums).short()),
            display::cost(&job.spent),
            display::timestamp(job.submitted_at),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

async fn show(
    jobs: &dyn JobReads,
    job_id: JobId,
    call: &CliInvocation,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let job = jobs.show(job_id).await?;
    let tasks = jobs.tasks(job_id).await?;
    let summed = tiers::summarize(&tasks);
    let questions = OpenQuestion::of(&tasks, (job_id, call));
    let effects = Effects::read(jobs, &job.row).await?;
    if console.is_json() {
        let shown = json!({
            "job": job_json(&job), "tasks": tasks, "tiers": summed, "questions": questions, "effects": effects,
        });
        console.document(&shown)?;
        return Ok(0);
    }
    let next = next_step(jobs, &job, call).await?;
    let labels = view::failures::read_labels(jobs, job_id, job.row.trouble.as_deref()).await;
    show_summary(&job, next, &labels, console)?;
    if let Some(parent) = job.row.parent() {
        console.line(format!("  parent     {parent}"))?;
    }
    if job.is_led && job.row.status == JobStatus::Running {
        // Show the job even if its node cannot report what it is waiting for.
        let reasons = jobs.why(job_id).await.map_or_default(|why| why.reasons);
        for reason in reasons.iter().filter(|reason| reason.kind == ReasonKind::Worker) {
            console.line(format!("  why        {}", reason.text))?;
        }
    }
    // The task table shows only models that were chosen per task. If there are none, print the job's model.
    if job.row.spent.tokens_in > 0 && tasks.iter().all(|task| task.model.is_none()) {
        let submitted = jobs.spec(job_id).await?;
        if let Some(spec) = submitted {
            // Agents in SDK workers may have called other models.
            let mut models = BTreeSet::new();
            if spec.model == ModelName::default() && spec.bundle.is_some() {
                models.extend(
                    jobs.steps(job_id)
                        .await?
                        .into_iter()
                        .filter_map(|step| match step.kind {
                            StepKind::Model { model, .. } => Some(model),
                            StepKind::Tool { .. } => None,
                        }),
                );
            }
            if models.is_empty() {
                models.insert(spec.model.to_string());
            }
            console.line(format!(
                "  model      {}",
                display::sanitize_line(&Vec::from_iter(models).join(", "))
            ))?;
        }
    }
    if let Some(line) = degradation_summary(&tasks) {
        console.line(format!("  degraded   {line}"))?;
    }
    let mut fields = effects.fields(job_id, call);
    for question in &questions {
        fields.add(
            "asks",
            question.lines().into_iter().chain([question.command.clone()]),
        );
    }
    fields.lines(10).try_for_each(|line| console.line(line))?;
    console.line("")?;
    let parked = ledger::parked_tasks(jobs, &job.row, usize::MAX).await?;
    show_team(jobs, &job, tasks, &parked, console).await?;
    if !summed.is_empty() {
        console.line("")?;
        console.line(tables::render(&tiers::table(&summed)))?;
    }
    Ok(0)
}

/// Returns the command or remedy that would resume a job, if there is one. For a job that a hold has paused, the remedy
/// comes from `JobReads::why`.
async fn next_step(
    jobs: &dyn JobReads,
    job: &JobView,
    call: &CliInvocation,
) -> Result<Option<String>, CommandFailure> {
    if job.is_led {
        // A process is running the job, so there is nothing to resume.
        return Ok(None);
    }
    if job.row.reason != Some(ReasonCode::Held) {
        return Ok(resume_command(&job.row, call));
    }
    let why = jobs.why(job.row.job_id).await?;
    let remedy = why.reasons.into_iter().find_map(|reason| reason.remedy);
    Ok(remedy.map(|remedy| call.text(&remedy)))
}

fn show_summary(
    shown: &JobView,
    next: Option<String>,
    labels: &view::failures::TaskLabels,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let job = &shown.row;
    let reason = status_reason(shown).map_or_else(String::new, |reason| format!(" ({reason})"));
    let standing = job_status_label(shown);
    console.line(format!("{} `{}` {standing}{reason}", job.job_id, job.name))?;
    console.line(format!("  goal       {}", display::shorten(&job.goal, 200)))?;
    console.line(format!("  tenant     {}", job.tenant))?;
    if let Some(user) = &job.user {
        console.line(format!("  user       {}", display::sanitize_line(user)))?;
    }
    for (name, value) in &job.labels {
        console.line(format!("  label      {name}={}", display::sanitize_line(value)))?;
    }
    if let Some(version) = job
        .provenance
        .as_ref()
        .and_then(|provenance| provenance.version.as_ref())
    {
        console.line(format!("  version    {version}"))?;
    }
    if let Some(fork) = job.provenance.as_ref().and_then(|provenance| provenance.fork) {
        console.line(format!("  fork of    {}", fork.parent))?;
    }
    console.line(format!("  submitted  {}", display::timestamp(job.submitted_at)))?;
    console.line(format!("  updated    {}", display::timestamp(job.updated_at)))?;
    console.line(format!(
        "  journal    {}",
        display::count_with_noun(job.seq, "frame")
    ))?;
    console.line(format!("  spent      {}", display::amount(&job.spent)))?;
    for (head, line) in display::billing(&job.spent, &job.billing) {
        console.line(format!("  {head:<9}  {line}"))?;
    }
    if let Some(sums) = &job.score {
        for line in Score::of(sums).lines_for(has_brief_bundle(job)) {
            let (head, rest) = line.split_at(9);
            console.line(format!("  {head}  {rest}"))?;
        }
    }
    if job.tasks_reused > 0 {
        let reused = display::count_with_noun(job.tasks_reused, "task");
        console.line(format!(
            "  reused     {reused}, which saved {}",
            display::amount(&job.saved)
        ))?;
    }
    view::failures::print(job.trouble.as_deref(), labels, 10, console)?;
    for warning in &job.warnings {
        console.line(format!("  warning    {}", display::sanitize_line(warning)))?;
    }
    if let Some(detail) = &job.detail {
        console.line(format!("  why        {}", display::shorten(detail, 400)))?;
    }
    if let Some(next) = next {
        console.line(format!("  next       {next}"))?;
    }
    Ok(())
}

/// Summarizes the tasks that ran at a degradation level above 0, or returns `None` if there were none.
fn degradation_summary(tasks: &[TaskRow]) -> Option<String> {
    let levels = tasks.iter().map(|task| task.level);
    let degraded: Vec<DegradationLevel> = levels.filter(|level| *level > DegradationLevel::Usual).collect();
    let highest = degraded.iter().max()?;
    let count = display::count_with_noun(degraded.len() as u64, "task");
    Some(format!("{count}, up to level {}", hold::describe_level(*highest)))
}

/// Prints the tasks of a job and its children, and the causes of their restarts.
async fn show_team(
    jobs: &dyn JobReads,
    job: &JobView,
    tasks: Vec<TaskRow>,
    parked: &BTreeMap<TaskId, CallState>,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let mut members = TeamMember::load_team(jobs, job.row.job_id, tasks).await?;
    let teams: BTreeSet<JobId> = members
        .iter()
        .filter(|member| member.depth > 0)
        .map(|member| member.job_id)
        .collect();
    let mut assignments = BTreeMap::new();
    for job_id in teams {
        let plan = jobs.plan(job_id).await?;
        assignments.extend(
            plan.iter()
                .filter_map(|node| Some((TaskId::derive(job_id, &node.id, None), node.assignment()?))),
        );
    }
    for TeamMember { task, .. } in &mut members {
        if let Some(assignment) = assignments.get(&task.task_id) {
            task.label.get_or_insert_with(|| display::shorten(assignment, 40));
        }
    }
    show_tasks(job, &members, parked, console)?;
    if members
        .iter()
        .all(|member| member.task.attempt <= 1 && member.task.child.is_none())
    {
        return Ok(());
    }
    // Ignore errors, because an older daemon does not have this endpoint.
    let restarts = jobs.restarts(job.row.job_id).await.unwrap_or_default();
    for TeamMember { task, job_id, .. } in &members {
        let ids = BTreeSet::from([task.task_id, step_location(*job_id, task).1]);
        for restarts in ids.iter().filter_map(|task_id| restarts.tasks.get(task_id)) {
            let name = task
                .label
                .as_ref()
                .map_or_else(|| task.node.clone(), |label| format!("{} ({label})", task.node));
            let count = display::count_with_noun(restarts.count.into(), "restart");
            console.line(display::sanitize_line(&format!(
                "{name}: {count}; last cause: {}",
                restarts.last_cause
            )))?;
        }
    }
    Ok(())
}

fn show_tasks(
    job: &JobView,
    members: &[TeamMember],
    parked: &BTreeMap<TaskId, CallState>,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let head = [
        "TASK", "NODE", "ITEM", "STATE", "TRY", "TIME", "SCORE", "COST", "MODEL", "REASON",
    ];
    let mut head = head.to_vec();
    let is_team = members
        .iter()
        .any(|member| member.depth > 0 || member.runs_on.is_some());
    head.splice(2..2, ["ROLE", "RUNS ON"].into_iter().filter(|_| is_team));
    let mut table = tables::table(head);
    for TeamMember {
        task, depth, runs_on, ..
    } in members
    {
        let state = match (&task.reused, parked.get(&task.task_id)) {
            (Some(reuse), _) => format!("reused from {}", reuse.job_id),
            (None, Some(state)) if !task.status.is_terminal() => view::call::state_label(*state).to_owned(),
            (None, _) => task_status_label(job, task),
        };
        let time = match (task.started_at, task.ended_at) {
            (Some(start), Some(end)) => display::duration(end.0.saturating_sub(start.0)),
            _ => String::new(),
        };
        let cost = match (task.spent.is_zero(), task.estimated) {
            (true, _) => String::new(),
            (false, false) => display::cost(&task.spent),
            (false, true) => format!("~{}", display::cost(&task.spent)),
        };
        let reason = match (task.reason, &task.detail) {
            (Some(reason), Some(detail)) => format!("{reason}: {}", display::shorten(detail, 80)),
            (Some(reason), None) => reason.to_string(),
            // The task was skipped.
            (None, Some(detail)) => display::shorten(detail, 80),
            (None, None) => {
                answer_preview(task).map_or_else(String::new, |answer| format!("answered: {answer}"))
            }
        };
        let mut row = vec![
            task.task_id.to_string(),
            branch_prefix(*depth) + &task.node,
            display::sanitize_line(task.label.as_deref().unwrap_or_default()).into_owned(),
            state,
            task.attempt.to_string(),
            time,
            task.score
                .as_ref()
                .map_or_else(String::new, score::format_task_score),
            cost,
            task.model.as_ref().map_or_else(String::new, ToString::to_string),
            reason,
        ];
        row.splice(
            2..2,
            [&task.role, runs_on]
                .into_iter()
                .filter(|_| is_team)
                .map(|name| name.clone().unwrap_or_default()),
        );
        table.add_row(row);
    }
    console.line(tables::render(&table))?;
    if members.iter().any(|member| member.task.estimated) {
        console.line("~ token usage is incomplete; the reserved maximum was charged instead")?;
    }
    Ok(())
}

/// Returns the person's answer to a task's question, truncated.
fn answer_preview(task: &TaskRow) -> Option<String> {
    let answer = task.question.as_ref()?.answer.as_ref()?;
    Some(display::shorten(answer, 80))
}

async fn print_journal(
    jobs: &dyn JobReads,
    job: &str,
    from: u64,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let job_id = prefix::resolve_job(jobs, job).await?;
    let mut next = from.max(1);
    loop {
        let frames = jobs.frames(job_id, next, PAGE_FRAMES).await?;
        let Some(last) = frames.last() else {
            return Ok(0);
        };
        next = last.seq + 1;
        for frame in &frames {
            if console.is_json() {
                view::print_events(frame, console)?;
            } else {
                print_frame(frame, console)?;
            }
        }
    }
}

fn print_frame(frame: &Frame, console: &mut Console) -> Result<(), CommandFailure> {
    for event in &frame.events {
        let at = frame.at;
        let fields = format_fields(event);
        console.line(format!("{:>6}  {at}  {:18} {fields}", frame.seq, event.kind()))?;
    }
    Ok(())
}

/// Formats an event's fields as one truncated line.
fn format_fields(event: &JobEvent) -> String {
    let event_value = serde_json::to_value(event).unwrap_or_default();
    let fields = event_value
        .get(event.kind())
        .map_or_else(String::new, ToString::to_string);
    display::shorten(&fields, FIELDS_CHARS_MAX)
}

#[cfg(test)]
mod tests;
