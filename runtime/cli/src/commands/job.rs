//! `anthill job`: lists jobs, and shows their status and history.

use std::collections::{BTreeMap, BTreeSet};

use anthill_api::team::{TeamMember, branch, steps_of};
use anthill_contracts::id::{JobId, ModelName, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::{Frame, JobEvent};
use anthill_contracts::job::level::Level;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::job::why::Kind;
use anthill_contracts::ports::colony::{JobReads, JobView};
use anthill_contracts::ports::store::{JobFilter, JobStatus, TaskRow};
use serde_json::{Value, json};

use crate::call::Call;
use crate::commands::{Common, JobCommand, gc, hold, prefix, run, transcript, why};
use crate::console::{Console, Failure};
use crate::view::effects::Effects;
use crate::view::questions::OpenQuestion;
use crate::view::score::{self, Score};
use crate::view::summary::{resume_command, standing};
use crate::view::tiers;
use crate::{blocking, connect, ledger, tables, view, words};

/// The number of frames read per request.
const PAGE_FRAMES: usize = 500;

/// Maximum length of an event's fields in text output, in characters.
const FIELDS_CHARS_MAX: usize = 160;

pub(super) fn perform(common: &Common, command: JobCommand, console: &mut Console) -> Result<u8, Failure> {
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
        JobCommand::Verdict(arguments) => return super::verdict::judge(common, arguments, console),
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
    let setting = common.begin(None)?;
    blocking::block_on(async {
        let jobs = connect::jobs(&setting).await?;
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
                let job_id = prefix::job(&*jobs, &job).await?;
                let call = common.call_for(job_id, &connect::record_dir(&setting));
                show(&*jobs, job_id, &call, console).await
            }
            JobCommand::Why { job } => {
                let job_id = prefix::job(&*jobs, &job).await?;
                let call = common.call_for(job_id, &connect::record_dir(&setting));
                let reasons = jobs.why(job_id).await?;
                let labels = view::trouble::labels(&*jobs, job_id, reasons.trouble.as_deref()).await;
                why::tell(&reasons, &labels, &call, console)
            }
            JobCommand::Diff { first, second } => {
                let pair = [
                    prefix::job(&*jobs, &first).await?,
                    prefix::job(&*jobs, &second).await?,
                ];
                why::tell_differences(&jobs.compare(pair).await?, console)
            }
            JobCommand::Events { job, from } => events(&*jobs, &job, from, console).await,
            JobCommand::Transcript { job, task, step } => {
                transcript::print(&*jobs, &job, &task, step, console).await
            }
            _ => unreachable!("the first match returns for every other subcommand"),
        }
    })
}

/// Whether a job is recorded as running although no process is running it.
fn is_left(job: &JobView) -> bool {
    job.row.status == JobStatus::Running && !job.is_led
}

/// Returns the label for a job's status.
pub(super) fn word_of(job: &JobView) -> &'static str {
    if is_left(job) {
        "stopped"
    } else if job.is_queued {
        "queued"
    } else {
        standing(job.row.status, job.row.reason)
    }
}

/// Returns the label for a task's status. The journal records a task as running until its next attempt, even if its job
/// has stopped.
pub(super) fn word_of_task(job: &JobView, task: &TaskRow) -> String {
    match task.status {
        TaskStatus::Running if is_left(job) => "stopped".to_owned(),
        TaskStatus::Running => job.row.status.to_string(),
        _ => task.state().to_owned(),
    }
}

/// Returns the reason for a job's status, if it is known.
pub(super) fn reason_of(job: &JobView) -> Option<String> {
    if is_left(job) {
        return Some("its process has exited".to_owned());
    }
    job.row.reason.map(|reason| reason.to_string())
}

/// Returns a job as JSON, adding the score derived from its sums and whether its process is gone.
pub(super) fn value_of(job: &JobView) -> Value {
    let mut value = json!(job.row);
    value["score"] = json!(job.row.score.as_ref().map(Score::of));
    value["process_gone"] = json!(is_left(job));
    value
}

async fn list(jobs: &dyn JobReads, filter: JobFilter, console: &mut Console) -> Result<u8, Failure> {
    let jobs = jobs.list(filter).await?;
    if console.is_json() {
        let values: Vec<Value> = jobs.iter().map(value_of).collect();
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
            word_of(found).to_owned(),
            reason_of(found).unwrap_or_default(),
            format!("{}/{}", job.tasks_succeeded, job.tasks),
            job.tasks_reused.to_string(),
            job.score
                .as_ref()
                .map_or_else(String::new, |sums| Score::of(sums).short()),
            words::cost(&job.spent),
            words::moment(job.submitted_at),
        ]);
    }
    console.line(tables::rows(&table))?;
    Ok(0)
}

async fn show(jobs: &dyn JobReads, job_id: JobId, call: &Call, console: &mut Console) -> Result<u8, Failure> {
    let job = jobs.show(job_id).await?;
    let tasks = jobs.tasks(job_id).await?;
    let summed = tiers::summed(&tasks);
    let questions = OpenQuestion::of(&tasks, (job_id, call));
    let effects = Effects::read(jobs, &job.row).await?;
    if console.is_json() {
        let shown = json!({
            "job": value_of(&job), "tasks": tasks, "tiers": summed, "questions": questions, "effects": effects,
        });
        console.document(&shown)?;
        return Ok(0);
    }
    let next = next_of(jobs, &job, call).await?;
    let labels = view::trouble::labels(jobs, job_id, job.row.trouble.as_deref()).await;
    show_head(&job, next, &labels, console)?;
    if let Some(parent) = job.row.parent() {
        console.line(format!("  parent     {parent}"))?;
    }
    if job.is_led && job.row.status == JobStatus::Running {
        // Show the job even if its node cannot report what it is waiting for.
        let reasons = jobs.why(job_id).await.map(|why| why.reasons).unwrap_or_default();
        for reason in reasons.iter().filter(|reason| reason.kind == Kind::Worker) {
            console.line(format!("  why        {}", reason.text))?;
        }
    }
    // If no task has its own model, the task table shows none, so print the job's.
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
                words::name(&Vec::from_iter(models).join(", "))
            ))?;
        }
    }
    if let Some(line) = degraded(&tasks) {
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
    let parked = ledger::parked(jobs, &job.row, usize::MAX).await?;
    show_team(jobs, &job, tasks, &parked, console).await?;
    if !summed.is_empty() {
        console.line("")?;
        console.line(tables::rows(&tiers::table(&summed)))?;
    }
    Ok(0)
}

/// Returns the command or remedy that would resume a job, if there is one. For a held job, only the `why` query
/// provides it.
async fn next_of(jobs: &dyn JobReads, job: &JobView, call: &Call) -> Result<Option<String>, Failure> {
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

fn show_head(
    shown: &JobView,
    next: Option<String>,
    labels: &view::trouble::TaskLabels,
    console: &mut Console,
) -> Result<(), Failure> {
    let job = &shown.row;
    let reason = reason_of(shown).map_or_else(String::new, |reason| format!(" ({reason})"));
    let standing = word_of(shown);
    console.line(format!("{} `{}` {standing}{reason}", job.job_id, job.name))?;
    console.line(format!("  goal       {}", words::shortened(&job.goal, 200)))?;
    console.line(format!("  tenant     {}", job.tenant))?;
    if let Some(user) = &job.user {
        console.line(format!("  user       {}", words::name(user)))?;
    }
    for (name, value) in &job.labels {
        console.line(format!("  label      {name}={}", words::name(value)))?;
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
    console.line(format!("  submitted  {}", words::moment(job.submitted_at)))?;
    console.line(format!("  updated    {}", words::moment(job.updated_at)))?;
    console.line(format!("  journal    {}", words::counted(job.seq, "frame")))?;
    console.line(format!("  spent      {}", words::amount(&job.spent)))?;
    for (head, line) in words::billing(&job.spent, &job.billing) {
        console.line(format!("  {head:<9}  {line}"))?;
    }
    if let Some(sums) = &job.score {
        for line in Score::of(sums).lines() {
            let (head, rest) = line.split_at(9);
            console.line(format!("  {head}  {rest}"))?;
        }
    }
    if job.tasks_reused > 0 {
        let reused = words::counted(job.tasks_reused, "task");
        console.line(format!(
            "  reused     {reused}, which saved {}",
            words::amount(&job.saved)
        ))?;
    }
    view::trouble::print(job.trouble.as_deref(), labels, 10, console)?;
    for warning in &job.warnings {
        console.line(format!("  warning    {}", words::name(warning)))?;
    }
    if let Some(detail) = &job.detail {
        console.line(format!("  why        {}", words::shortened(detail, 400)))?;
    }
    if let Some(next) = next {
        console.line(format!("  next       {next}"))?;
    }
    Ok(())
}

/// Summarizes the tasks that ran degraded, or returns `None` if there were none.
fn degraded(tasks: &[TaskRow]) -> Option<String> {
    let levels = tasks.iter().map(|task| task.level);
    let degraded: Vec<Level> = levels.filter(|level| *level > Level::Usual).collect();
    let highest = degraded.iter().max()?;
    let count = words::counted(degraded.len() as u64, "task");
    Some(format!("{count}, up to level {}", hold::in_words(*highest)))
}

/// Prints the tasks of a job and its children, and the causes of their restarts.
async fn show_team(
    jobs: &dyn JobReads,
    job: &JobView,
    tasks: Vec<TaskRow>,
    parked: &BTreeMap<TaskId, CallState>,
    console: &mut Console,
) -> Result<(), Failure> {
    let mut members = TeamMember::all(jobs, job.row.job_id, tasks).await?;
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
            task.label.get_or_insert_with(|| words::shortened(assignment, 40));
        }
    }
    show_tasks(job, &members, parked, console)?;
    if members
        .iter()
        .all(|member| member.task.attempt <= 1 && member.task.child.is_none())
    {
        return Ok(());
    }
    // An older daemon does not have this endpoint.
    let restarts = jobs.restarts(job.row.job_id).await.unwrap_or_default();
    for TeamMember { task, job_id, .. } in &members {
        let ids = BTreeSet::from([task.task_id, steps_of(*job_id, task).1]);
        for restarts in ids.iter().filter_map(|task_id| restarts.tasks.get(task_id)) {
            let name = task
                .label
                .as_ref()
                .map_or_else(|| task.node.clone(), |label| format!("{} ({label})", task.node));
            let count = words::counted(restarts.count.into(), "restart");
            console.line(words::name(&format!(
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
) -> Result<(), Failure> {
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
            (None, Some(state)) if !task.status.is_terminal() => view::call::state(*state).to_owned(),
            (None, _) => word_of_task(job, task),
        };
        let time = match (task.started_at, task.ended_at) {
            (Some(start), Some(end)) => words::time(end.0.saturating_sub(start.0)),
            _ => String::new(),
        };
        let cost = match (task.spent.is_zero(), task.estimated) {
            (true, _) => String::new(),
            (false, false) => words::cost(&task.spent),
            (false, true) => format!("~{}", words::cost(&task.spent)),
        };
        let reason = match (task.reason, &task.detail) {
            (Some(reason), Some(detail)) => format!("{reason}: {}", words::shortened(detail, 80)),
            (Some(reason), None) => reason.to_string(),
            // The task was skipped.
            (None, Some(detail)) => words::shortened(detail, 80),
            (None, None) => answer_of(task).map_or_else(String::new, |answer| format!("answered: {answer}")),
        };
        let mut row = vec![
            task.task_id.to_string(),
            branch(*depth) + &task.node,
            words::name(task.label.as_deref().unwrap_or_default()).into_owned(),
            state,
            task.attempt.to_string(),
            time,
            task.score.as_ref().map_or_else(String::new, score::of_task),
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
    console.line(tables::rows(&table))?;
    if members.iter().any(|member| member.task.estimated) {
        console.line("~ token usage is incomplete; the reserved maximum was charged instead")?;
    }
    Ok(())
}

/// Returns the person's answer to a task's question, truncated.
fn answer_of(task: &TaskRow) -> Option<String> {
    let answer = task.question.as_ref()?.answer.as_ref()?;
    Some(words::shortened(answer, 80))
}

async fn events(jobs: &dyn JobReads, job: &str, from: u64, console: &mut Console) -> Result<u8, Failure> {
    let job_id = prefix::job(jobs, job).await?;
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

fn print_frame(frame: &Frame, console: &mut Console) -> Result<(), Failure> {
    for event in &frame.events {
        let at = frame.at;
        let fields = fields(event);
        console.line(format!("{:>6}  {at}  {:18} {fields}", frame.seq, event.kind()))?;
    }
    Ok(())
}

/// Formats an event's fields as one truncated line.
fn fields(event: &JobEvent) -> String {
    let event_value = serde_json::to_value(event).unwrap_or_default();
    let fields = event_value
        .get(event.kind())
        .map_or_else(String::new, ToString::to_string);
    words::shortened(&fields, FIELDS_CHARS_MAX)
}

#[cfg(test)]
mod tests;
