//! Starts a role's program: builds its `Begin` message and the log of recorded steps to replay to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_bundle::roles::ReadyRole;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::ToolCallId;
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::job::protocol::{
    Begin, BeginLimits, BeginTask, BeginTool, PROTOCOL_VERSION, RuntimeMessage, is_within,
};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::SUBTASK_HEADING;
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::native::PromptMaterial;
use anthill_contracts::ports::program::{
    ASSIGNMENT_VARIABLE, GOAL_VARIABLE, ITEM_VARIABLE, LESSONS_VARIABLE, Program, ProgramEnv,
    ProgramIoFormat, ROLE_VARIABLE, TASK_VARIABLE,
};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use anthill_contracts::ports::workspace::{ProgramSite, WorkspaceCallOutcome};
use anthill_contracts::trace::TRACEPARENT_VARIABLE;
use serde_json::{Map, Value};

use super::{WorkerBehavior, WorkerTask, load_earlier_effects, load_json};
use crate::default_composer::{ROW_KEY, TARGET_KEY};
use crate::inbox::Listener;
use crate::program_loop::{RecordedCall, ReplayEntry, ReplayLog, StoredReply};
use crate::prompts::history;
use crate::prompts::{chosen_strategies, leading_header, signal_lines};
use crate::step_agent::{
    AgentPorts, Behavior as _, OUTAGE_STATUS, POST_ARTIFACT, PreparedWork, StartedProgram,
};
use crate::workspace::run_blocking;

/// Maximum size of a variable's value. Linux allows 128 KiB.
const VARIABLE_BYTES_MAX: usize = 100_000;

/// Starts the program of a role.
pub(super) async fn start(
    ports: &AgentPorts,
    behavior: &WorkerBehavior,
    (role, node): (&Arc<ReadyRole>, &PlanNode),
    program: &Program,
    material: &PromptMaterial,
) -> Result<PreparedWork, AgentFailure> {
    let task = &behavior.task;
    let past = load_replay_log(ports, task, behavior).await?;
    let begin = Begin {
        effects: load_earlier_effects(ports, &task.effects).await?,
        ..begin_message(ports, task, role, program.seconds_max, material)
    };
    let mut text = (program.speaks == ProgramIoFormat::Text).then(|| input_text(material));
    let mut variables = environment_variables(task, role);
    if let Some(input) = &mut text {
        let delegated = task_description(&task.spec, node, role).subtask;
        let is_on_stdin = input.is_empty() && delegated.is_some();
        let assignment = delegated.unwrap_or_else(|| {
            let sections: Vec<&str> = [&task.spec.goal]
                .into_iter()
                .chain(&node.instructions)
                .map(String::as_str)
                .collect();
            sections.join("\n\n")
        });
        if is_on_stdin {
            *input = format!("{assignment}\n");
        }
        if assignment.len() <= VARIABLE_BYTES_MAX && !assignment.contains('\0') {
            variables.push((ASSIGNMENT_VARIABLE.into(), assignment));
        } else if !is_on_stdin && task.node.part.is_some() {
            let detail = format!("its assignment exceeds {VARIABLE_BYTES_MAX} bytes, or has a NUL character");
            return Err(program_failure(detail));
        }
        if !program.may.network.has_endpoint() {
            variables.push((LESSONS_VARIABLE.into(), begin.lessons.join("\n")));
        }
    }
    // A program that edits files through tools must not also have a directory, because the two would diverge.
    let uses_tools = text.is_none() && begin.tools.iter().any(|tool| TOOLS.contains(&tool.name.as_str()));
    let workspace = behavior.workspace().filter(|_| !uses_tools);
    let programs = Arc::clone(&ports.programs);
    let files = Arc::clone(ports.roles.files());
    let starting = program.clone();
    let (mut process, site) = run_blocking(move || match workspace {
        Some(workspace) => {
            let site = workspace.open_site()?;
            Ok((site.start(&starting, &files, &variables)?, Some(site)))
        }
        None => Ok((programs.start(&starting, &files, &variables)?, None)),
    })
    .await?;
    if let Some(site) = site {
        behavior.site.get_or_init(|| site);
    }
    let mut inbox = None;
    if program.may.network.has_endpoint() {
        let listener = Listener::for_program(process, text.take(), Arc::clone(&ports.clock));
        inbox = Some(listener.inbox());
        process = Box::new(listener);
    }
    Ok(PreparedWork::RunProgram(Box::new(StartedProgram {
        process,
        inbox,
        begin,
        text,
        past,
        silence_max: program
            .silence_seconds_max
            .map(|seconds| Duration::from_secs(seconds.into())),
    })))
}

/// Returns the changes that a finished program has made in its site.
pub(super) async fn take_changes(
    site: Option<&Arc<dyn ProgramSite>>,
) -> Result<Option<Box<Blob>>, AgentFailure> {
    let Some(site) = site.cloned() else {
        return Ok(None);
    };
    let WorkspaceCallOutcome { text, edit } = run_blocking(move || Ok(site.take_changes())).await?;
    text.map(|_| edit.map(Box::new)).map_err(program_failure)
}

/// Returns a failure that ends only this task.
pub(super) const fn program_failure(detail: String) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::ProgramFailed,
        detail,
        concerns_job: false,
    }
}

/// Prepares the task for the SDK worker that has leased it.
pub(super) async fn hand_to_worker(
    ports: &AgentPorts,
    behavior: &WorkerBehavior,
    role: &Arc<ReadyRole>,
    seconds_max: u32,
    material: &PromptMaterial,
) -> Result<PreparedWork, AgentFailure> {
    let task = &behavior.task;
    let seconds_max = seconds_max.saturating_mul(2_u32.saturating_pow(task.time_pauses));
    let is_call = ports.roles.bundle().name == CALL_BUNDLE;
    // The job can wait for a worker if it came from a daemon or application, which may have stopped while a
    // CLI command resumes the job.
    let can_wait = !is_call && task.spec.submitter.is_some();
    let listener = behavior.take_listener().ok_or_else(|| AgentFailure {
        reason: ReasonCode::ProgramFailed,
        detail: match (is_call, can_wait) {
            (true, _) => "the client that made the call is gone".to_owned(),
            (_, true) => format!(
                "the role `{}` needs a worker or a Rust agent: resume the job in its daemon or application",
                role.name
            ),
            _ => format!(
                "the role `{}` is run by workers, which need a daemon: submit the job to `anthill serve`",
                role.name
            ),
        },
        concerns_job: can_wait,
    })?;
    Ok(PreparedWork::RunProgram(Box::new(StartedProgram {
        inbox: Some(listener.inbox()),
        process: Box::new(listener),
        begin: Begin {
            effects: load_earlier_effects(ports, &task.effects).await?,
            ..begin_message(ports, task, role, seconds_max, material)
        },
        text: None,
        past: load_replay_log(ports, task, behavior).await?,
        silence_max: None,
    })))
}

pub(super) fn environment_variables(task: &WorkerTask, role: &ReadyRole) -> ProgramEnv {
    let item = task.item.as_ref().map(|item| (ITEM_VARIABLE, item.label.clone()));
    let known = [
        (TASK_VARIABLE, task.task_id.to_string()),
        (ROLE_VARIABLE, role.name.clone()),
        (GOAL_VARIABLE, task.spec.goal.clone()),
        (TRACEPARENT_VARIABLE, task.span.to_string()),
    ];
    let variables = known.into_iter().chain(item);
    variables.map(|(name, value)| (name.into(), value)).collect()
}

/// Renders the task's input for a plain-text program. The artifact to change, or the table row, comes first.
fn input_text(material: &PromptMaterial) -> String {
    let target = material
        .data
        .get(TARGET_KEY)
        .or_else(|| material.data.get(ROW_KEY))
        .map(|target| match target {
            Value::String(text) => text.clone(),
            data => format!("{data:#}"),
        });
    let pieces = material.pieces.iter().map(|piece| piece.text.trim_end());
    target
        .as_deref()
        .into_iter()
        .chain(leading_header(material))
        .chain(pieces)
        .filter(|text| !text.is_empty())
        .flat_map(|text| [text, "\n"])
        .collect()
}

/// Builds the `Begin` message for a program that may run for `seconds_max` seconds.
pub(super) fn begin_message(
    ports: &AgentPorts,
    task: &WorkerTask,
    role: &ReadyRole,
    seconds_max: u32,
    material: &PromptMaterial,
) -> Begin {
    let WorkerTask { spec, node, .. } = task;
    let tools = role.tools(&ports.tools).filter(|tool| tool.name != POST_ARTIFACT);
    Begin {
        protocol: PROTOCOL_VERSION,
        task: BeginTask {
            id: task.task_id.to_string(),
            round: current_round(task),
            messages: spec.conversation.as_ref().map_or_else(Vec::new, |context| {
                history::messages(
                    context,
                    &ports.roles,
                    node.instructions
                        .as_deref()
                        .and_then(|text| text.strip_prefix(SUBTASK_HEADING))
                        .unwrap_or(&spec.goal),
                )
            }),
            ..task_description(spec, node, role)
        },
        input: input_json(material),
        lessons: signal_lines(task.receipt.as_ref(), &ports.roles),
        strategies: chosen_strategies(ports.roles.bundle(), role, task.receipt.as_ref()),
        rejected: {
            let rejected = || task.rejected_work.as_ref().map(|rejected| &rejected.violations);
            let last = task.history.rejections.last().or_else(rejected);
            let last = last.into_iter().flatten();
            task.objections.iter().chain(last).cloned().collect()
        },
        tools: tools
            .map(|tool| BeginTool {
                name: tool.name.clone(),
                description: tool.description.clone(),
                args: Value::clone(&tool.schema),
            })
            .collect(),
        limits: BeginLimits {
            steps_max: spec.work.steps_per_task_max,
            answer_tokens_max: spec.work.answer_tokens_max,
            seconds_max,
        },
        traceparent: task.span.to_string(),
        effects: Vec::new(),
    }
}

/// Builds the task description for a program. The caller fills in the id, round and messages.
pub(crate) fn task_description(spec: &JobSpec, node: &PlanNode, role: &ReadyRole) -> BeginTask {
    BeginTask {
        id: String::new(),
        node: node.id.clone(),
        role: role.name.clone(),
        goal: spec.goal.clone(),
        instructions: node.instructions.clone(),
        subtask: node
            .instructions
            .as_ref()
            .and_then(|text| text.strip_prefix(SUBTASK_HEADING))
            .map(str::to_owned),
        params: spec.all_params(),
        conversation: spec.conversation.clone(),
        messages: Vec::new(),
        round: 0,
    }
}

/// Renders the task's input as JSON.
pub(crate) fn input_json(material: &PromptMaterial) -> Value {
    let mut input: Map<String, Value> = material.data.clone();
    if !material.list.is_empty() {
        let pieces = material.pieces.iter().map(|piece| piece.data.clone());
        input.insert(material.list.to_owned(), pieces.collect());
    }
    Value::Object(input)
}

pub(super) fn current_round(task: &WorkerTask) -> u32 {
    u32::try_from(task.history.rejections.len()).unwrap_or(u32::MAX)
}

/// The part of a stored request that replay needs if the request is stored as a delta on another one. `whole` is the digest
/// of the complete request.
#[derive(serde::Deserialize)]
struct ReplayKey {
    whole: Option<Digest>,
}

/// Loads the current round's steps for replay. Earlier rounds are skipped, because the program had different input and
/// made different requests.
pub(super) async fn load_replay_log(
    ports: &AgentPorts,
    task: &WorkerTask,
    behavior: &WorkerBehavior,
) -> Result<ReplayLog, AgentFailure> {
    let mut steps: Vec<_> = task
        .history
        .steps
        .iter()
        .filter(|step| step.round == current_round(task))
        .collect();
    let first_seq = steps.first().map(|step| step.seq);
    let mut answers = Vec::new();
    let mut paths = BTreeMap::new();
    let mut retired = BTreeSet::new();
    // A read that ends while a model call is in flight is recorded first, but it was requested later.
    steps.sort_by_key(|step| {
        (
            step.arrival().0,
            matches!(step.kind, StepKind::Tool { .. }),
            step.arrival().1,
        )
    });
    for step in steps {
        let mut request = step.request;
        let (answer, call) = match step.kind {
            StepKind::Model { .. } => {
                let StoredReply { reply, within } = load_json(ports, step.answer).await?;
                if reply.is_lost() {
                    continue;
                }
                paths.extend((!within.is_empty()).then_some((step.seq, within)));
                request = load_json::<ReplayKey>(ports, step.request)
                    .await?
                    .whole
                    .unwrap_or(request);
                // A call that met an outage is replaced by its retry.
                answers.retain(|known: &ReplayEntry| known.request != request || !is_outage(known));
                (RuntimeMessage::from(&*reply), None)
            }
            StepKind::Tool { call_id: id, .. } => {
                let output: ToolOutput = load_json(ports, step.answer).await?;
                let call: ToolCall = load_json(ports, step.request).await?;
                behavior.observe(&call, &output);
                let is_replaced = |known: &ReplayEntry| {
                    known.request == step.request
                        && (is_unknown(known) || failed_write(task, known).is_some())
                };
                if output.is_repeat
                    && let Some(place) = answers.iter().rposition(is_replaced)
                {
                    retired.extend(failed_write(task, &answers.remove(place)));
                }
                let tool = call.tool;
                let label = call.call;
                (result_message(&output), Some(RecordedCall { id, tool, label }))
            }
        };
        answers.push(ReplayEntry {
            seq: step.seq,
            request,
            body: step.request,
            answer,
            call,
        });
    }
    let mut log = ReplayLog {
        first_seq,
        repeats: Vec::new(),
        answers,
        writes: task.writes.clone(),
        paths,
        open_calls: task.open_calls.clone(),
        retired,
    };
    if !is_rehearsal(&task.spec) {
        repeat_last_failures(task, &mut log);
    }
    Ok(log)
}

/// Lets the calls run again after whose failure the program exited. This is safe for unknown outcomes, which only reads
/// can have, for writes without effect, and for model calls that met an outage.
fn repeat_last_failures(task: &WorkerTask, log: &mut ReplayLog) {
    while let Some(last) = log.answers.last() {
        // Requests inside the write would get new IDs, and so would be sent twice.
        let write = failed_write(task, last).filter(|id| {
            let labels = log
                .answers
                .iter()
                .filter_map(|known| Some(&known.call.as_ref()?.label));
            let mut paths = labels.chain(log.paths.values());
            task.may_retry_writes && !paths.any(|path| is_within(path, &id.to_string()))
        });
        if write.is_some() || is_unknown(last) {
            log.repeats.push(last.request);
        } else if !is_outage(last) || !task.may_retry_writes {
            break;
        }
        log.retired.extend(write);
        log.answers.pop();
    }
}

/// Whether a model call was answered with an outage, because the program had a fallback.
fn is_outage(known: &ReplayEntry) -> bool {
    let RuntimeMessage::Reply(reply) = &known.answer else {
        return false;
    };
    matches!(
        reply.raw.as_ref().and_then(|raw| raw.refusal.as_ref()),
        Some((OUTAGE_STATUS, _))
    )
}

/// Returns the ID of a recorded call if it is a write that had no effect.
fn failed_write(task: &WorkerTask, known: &ReplayEntry) -> Option<ToolCallId> {
    let id = known.call.as_ref()?.id;
    task.failed_writes.contains(&id).then_some(id)
}

/// Whether a job is a rehearsal, which tests crash recovery. Its restarted tasks may only replay recorded steps.
pub(crate) fn is_rehearsal(spec: &JobSpec) -> bool {
    spec.labels.contains_key("anthill-rehearsal")
}

const fn is_unknown(known: &ReplayEntry) -> bool {
    matches!(known.answer, RuntimeMessage::Result { unknown: true, .. })
}

/// Converts a tool's output into the message that a program receives.
pub(crate) fn result_message(output: &ToolOutput) -> RuntimeMessage {
    RuntimeMessage::Result {
        ok: output.ok,
        text: output.text.clone(),
        unknown: output.is_unknown,
        note: output.note.clone(),
    }
}
