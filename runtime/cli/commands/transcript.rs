//! `anthill job transcript`: what models were asked for a task, and what they answered.
//!
//! A step's record keeps what its request adds to the one before; here the whole is put together again, as it was sent.

use std::collections::HashMap;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::request::KeptRequest;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::colony::JobReads;
use anthill_contracts::ports::model::{Message, ModelReply, ModelRequest, StopReason};
use anthill_contracts::ports::store::{StepRow, TaskRow};
use anthill_contracts::ports::tool::ToolCall;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::commands::prefix;
use crate::console::{Console, Failure};
use crate::words;

/// The job whose bodies are read.
type Job<'a> = (&'a dyn JobReads, JobId);

/// Prints the steps of one task, or one of them.
pub(super) async fn print(
    jobs: &dyn JobReads,
    (job, task, wanted): (&str, &str, Option<u32>),
    console: &mut Console,
) -> Result<u8, Failure> {
    let job_id = prefix::job(jobs, job).await?;
    let tasks = jobs.tasks(job_id).await?;
    let task = prefix::task(&tasks, task)?;
    let steps = jobs.steps(job_id).await?;
    let steps = steps.iter().filter(|step| step.task_id == task.task_id);
    let steps: Vec<&StepRow> = steps
        .filter(|step| wanted.is_none_or(|wanted| step.seq == wanted))
        .collect();
    if steps.is_empty() {
        return Err(no_steps(task, wanted));
    }
    let mut told = Told::default();
    for step in steps {
        let value = told.step((jobs, job_id), step).await?;
        if console.is_json() {
            console.object(&value)?;
        } else {
            told.show(step, &value, console)?;
        }
    }
    Ok(0)
}

fn no_steps(task: &TaskRow, wanted: Option<u32>) -> Failure {
    let what = match (wanted, &task.reused) {
        (Some(number), _) => format!("the task has no step {number}; omit `--step` to show all steps"),
        (None, Some(reuse)) => format!(
            "its work was reused from {}, task {}",
            reuse.job_id, reuse.task_id
        ),
        (None, None) => "the task has no recorded model response".to_owned(),
    };
    UserError::new(&codes::STEP_NOT_FOUND, what).into()
}

/// What has been read, and how much of it was printed.
#[derive(Default)]
struct Told {
    requests: HashMap<Digest, ModelRequest>,
    /// Messages that stand on the screen already.
    shown: usize,
}

impl Told {
    /// One step as data: its request as it was sent, or the call of its tool, with the answer.
    async fn step(&mut self, job: Job<'_>, step: &StepRow) -> Result<Value, Failure> {
        let (request, answer) = match step.kind {
            StepKind::Model { .. } => (
                json!(self.request(job, step.request).await?),
                read::<Value>(job, step.answer).await?,
            ),
            StepKind::Tool { .. } => (
                read::<Value>(job, step.request).await?,
                read::<Value>(job, step.answer).await?,
            ),
        };
        Ok(json!({ "step": step, "request": request, "answer": answer }))
    }

    /// A request with everything that it adds to; those of one task are read once.
    async fn request(&mut self, job: Job<'_>, body: Digest) -> Result<ModelRequest, Failure> {
        let mut added = Vec::new();
        let mut at = body;
        let mut request = loop {
            if let Some(known) = self.requests.get(&at) {
                break known.clone();
            }
            match read::<KeptRequest>(job, at).await? {
                KeptRequest::Whole(request) => break *request,
                KeptRequest::Added {
                    after,
                    kept,
                    messages,
                } => {
                    added.push((kept, messages));
                    at = after;
                }
            }
        };
        for addition in added.into_iter().rev() {
            let fits = KeptRequest::added_to(request, addition);
            request = fits.ok_or_else(|| damaged(body, "it extends more messages than exist"))?;
        }
        self.requests.insert(body, request.clone());
        Ok(request)
    }

    fn show(&mut self, step: &StepRow, value: &Value, console: &mut Console) -> Result<(), Failure> {
        let cost = words::cost(&step.cost);
        if let Some(mismatch) = step
            .details
            .as_ref()
            .and_then(|details| details.mismatch.as_ref())
        {
            console.line(format!(
                "After a restart, step {} ran live: {mismatch}.",
                step.seq
            ))?;
        }
        match &step.kind {
            StepKind::Model { model, .. } => {
                console.coloured(
                    "\u{1b}[1m",
                    &format!("## Step {}: {model}", step.seq),
                    &format!("  ({cost})"),
                )?;
                if step
                    .details
                    .as_ref()
                    .is_some_and(|details| details.new_conversation)
                {
                    console.line("This step starts a new conversation: the last one exceeded `work.context_tokens_max`.")?;
                    self.shown = 0;
                }
                if let Some(request) = self.requests.get(&step.request) {
                    self.shown = show_request(request, self.shown, console)?;
                }
                let reply: Option<ModelReply> = serde_json::from_value(value["answer"].clone()).ok();
                if let Some(reply) = reply {
                    let name = if reply.stop == StopReason::Failed {
                        "failed try"
                    } else {
                        "response"
                    };
                    let limit = reply
                        .answer_tokens_max
                        .map(|limit| format!(", output limit lowered to {limit} tokens"));
                    part(
                        &format!("{name}{}", limit.unwrap_or_default()),
                        &reply.text,
                        console,
                    )?;
                    show_calls(&reply.tool_calls, console)?;
                }
            }
            StepKind::Tool { tool, ok, .. } => {
                let outcome = outcome(*ok, &value["answer"]);
                console.coloured(
                    "\u{1b}[1m",
                    &format!("## Step {}: tool {tool}{outcome}", step.seq),
                    "",
                )?;
                part("arguments", &value["request"]["args"].to_string(), console)?;
                part(
                    "result",
                    value["answer"]["text"].as_str().unwrap_or_default(),
                    console,
                )?;
                part(
                    "note",
                    value["answer"]["note"].as_str().unwrap_or_default(),
                    console,
                )?;
            }
        }
        Ok(())
    }
}

/// What is said of a call beside its tool.
fn outcome(ok: bool, answer: &Value) -> &'static str {
    if ok {
        ""
    } else if answer["is_unknown"] == true {
        ", whose outcome is unknown"
    } else {
        ", which failed"
    }
}

/// Prints what is new in a request, and answers how many of its messages are told by then.
fn show_request(request: &ModelRequest, shown: usize, console: &mut Console) -> Result<usize, Failure> {
    if shown == 0 {
        part("system", &request.system, console)?;
    }
    for message in request.messages.iter().skip(shown) {
        match message {
            Message::User { text, images } if images.is_empty() => part("user", text, console)?,
            Message::User { text, images } => {
                part(
                    &format!("user, with {}", words::counted(images.len() as u64, "image")),
                    text,
                    console,
                )?;
            }
            Message::Assistant { text, tool_calls, .. } => {
                part("assistant", text, console)?;
                show_calls(tool_calls, console)?;
            }
            Message::Tool { tool, text, .. } => part(&format!("tool {tool}"), text, console)?,
        }
    }
    Ok(request.messages.len())
}

fn show_calls(calls: &[ToolCall], console: &mut Console) -> Result<(), Failure> {
    for call in calls {
        part(&format!("calls {}", call.tool), &call.args.to_string(), console)?;
    }
    Ok(())
}

fn part(name: &str, text: &str, console: &mut Console) -> Result<(), Failure> {
    if text.trim().is_empty() {
        return Ok(());
    }
    console.coloured("\u{1b}[36m", &format!("[{}]", words::harmless(name)), "")?;
    console.line(words::harmless(text.trim_end()))?;
    console.line("")
}

async fn read<T: DeserializeOwned>((jobs, job_id): Job<'_>, body: Digest) -> Result<T, Failure> {
    let blob = jobs.body(job_id, body).await?;
    serde_json::from_slice(blob.bytes()).map_err(|error| damaged(body, &error.to_string()))
}

fn damaged(body: Digest, detail: &str) -> Failure {
    UserError::new(&codes::DEFECT, format!("cannot decode body {body}: {detail}")).into()
}

#[cfg(test)]
mod tests;
