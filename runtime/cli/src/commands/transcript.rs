//! `anthill job transcript`: a task's model requests and responses.

use anthill_api::team::{TeamMember, step_location};
use anthill_api::transcript::{StepReader, TranscriptStep};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{StepRow, TaskRow};
use serde_json::json;

use crate::commands::prefix;
use crate::console::{CommandFailure, Console};
use crate::display;

/// Prints all steps of a task, or only the step `wanted`.
pub(super) async fn print(
    jobs: &dyn JobReads,
    job: &str,
    task: &str,
    wanted: Option<u32>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let job_id = prefix::resolve_job(jobs, job).await?;
    let row = prefix::find_row_task(jobs, job_id, task).await?;
    let (job_id, task) = &row.map_or((job_id, task.to_owned()), |(job_id, task_id)| {
        (job_id, task_id.to_string())
    });
    let job_id = *job_id;
    let mut tasks = jobs.tasks(job_id).await?;
    let members = TeamMember::load_team(jobs, job_id, tasks.clone()).await?;
    tasks.extend(
        members
            .iter()
            .filter(|member| member.job_id != job_id)
            .map(|member| member.task.clone()),
    );
    let task = prefix::resolve_task(&tasks, task)?;
    let member = members.iter().find(|member| member.task.task_id == task.task_id);
    let (job_id, task_id) = step_location(member.map_or(job_id, |member| member.job_id), task);
    let steps = jobs.steps(job_id).await?;
    let steps = steps.iter().filter(|step| step.task_id == task_id);
    let steps: Vec<&StepRow> = steps
        .filter(|step| wanted.is_none_or(|wanted| step.seq == wanted))
        .collect();
    if steps.is_empty() {
        return Err(no_steps_error(task, wanted));
    }
    let mut reader = StepReader::new(jobs, job_id);
    for step in steps {
        if console.is_json() {
            let [request, answer] = reader.read_exchange(step).await?;
            console.object(&json!({ "step": step, "request": request, "answer": answer }))?;
        } else {
            print_step(&reader.read_step(step.clone()).await?, console)?;
        }
    }
    Ok(0)
}

fn no_steps_error(task: &TaskRow, wanted: Option<u32>) -> CommandFailure {
    let what = match (wanted, &task.reused) {
        (Some(number), _) => format!("the task has no step {number}; omit `--step` to show all steps"),
        (None, Some(reuse)) => format!(
            "its work was reused from {}, task {}",
            reuse.job_id, reuse.task_id
        ),
        (None, None) => "the task has no recorded model response; for a width or debate, `anthill job show` lists the tasks that have".to_owned(),
    };
    UserError::new(&codes::STEP_NOT_FOUND, what).into()
}

fn print_step(
    TranscriptStep {
        step, title, parts, ..
    }: &TranscriptStep,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let details = step.details.as_deref();
    if let Some(mismatch) = details.and_then(|details| details.mismatch.as_ref()) {
        console.line(format!(
            "After a restart, step {} ran live: {mismatch}.",
            step.seq
        ))?;
    }
    let cost = match step.kind {
        StepKind::Model { .. } => format!("  ({})", display::cost(&step.cost)),
        StepKind::Tool { .. } => String::new(),
    };
    console.coloured("\u{1b}[1m", &format!("## Step {}: {title}", step.seq), &cost)?;
    if details.is_some_and(|details| details.new_conversation) {
        console
            .line("This step starts a new conversation: the last one exceeded `work.context_tokens_max` or was summarized.")?;
    }
    if details.is_some_and(|details| details.summary) {
        console.line("This step compacts the conversation: later ones continue from its response.")?;
    }
    if details.is_some_and(|details| details.cached) {
        console.line("This response was reused from an earlier job.")?;
    }
    for part in parts {
        console.coloured(
            "\u{1b}[36m",
            &format!("[{}]", display::sanitize_text(&part.name)),
            "",
        )?;
        console.line(display::sanitize_text(&part.text))?;
        console.line("")?;
    }
    Ok(())
}
