//! `anthill role try`: runs one role on its own, and prints its transcript.
//!
//! The role runs a real task in a dedicated job with a temporary data directory, so it behaves as it would in a bundle.
//! A program's input and output are captured as it runs. A model's transcript is read back from the recorded steps.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_bundle::join::join_role;
use anthill_bundle::parse_file::nearest;
use anthill_contracts::codes;
use anthill_contracts::fault::{AgentFailure, UserError};
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::{Bundle, BundleRef, JSON, RoleInput, RoleRunner, RoleSpec, TEXT};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::program::{
    Permits, Process, ProcessEvent, Program, ProgramEnv, ProgramFiles, ProgramInput, ProgramIoFormat,
    Programs,
};
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{JobStatus, TaskRow};
use anthill_supervisors::node::{BundlePorts, NodeArguments};
use anthill_supervisors::watch::JobEnd;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::commands::{GlobalOptions, RoleCommand, transcript};
use crate::config::Config;
use crate::console::{CommandFailure, Console};
use crate::embedded::{self, DRAFT_NOTICE, EmbeddedNode, STOPPED_EXIT};
use crate::invocation::CliInvocation;
use crate::view::effects::Effects;
use crate::{blocking, bundles, display, notices};

/// The name of a helper role and of its plan node. The role outputs the input file, in place of the upstream roles.
const INPUT_NODE: &str = "try-given";

/// The name of a helper role and of its plan node. The role joins the outputs of the tested role's tasks.
const JOIN_NODE: &str = "try-joined";

/// Maximum length of a transcript line in text output, in characters.
const LINE_CHARS_MAX: usize = 2000;

/// Runs `anthill role try`.
pub(super) fn perform(
    common: &GlobalOptions,
    command: RoleCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let RoleCommand::Try {
        bundle,
        role,
        input,
        list,
        goal,
        model,
    } = command;
    let roles = bundles::open(&bundle)?;
    for warning in bundles::agent_warnings(&bundle, &Vec::from_iter(roles.get(&role))) {
        notices::notice(&format!("warning: {warning}"));
    }
    if roles
        .get(&role)
        .is_some_and(|role| roles.bundle().needs_workspace(&role.spec))
    {
        notices::notice(&format!(
            "warning: `{role}` can edit files and run commands only in `anthill run --workspace`"
        ));
    }
    let file = (input.or_else(|| list.clone()), list.is_some());
    let bundle = with_helper_roles(Bundle::clone(roles.bundle()), &role, file.0.as_deref(), file.1)?;
    let input = file.0;
    let spec = trial_spec(&bundle, &role, input.as_deref(), goal, model)?;
    let config = common.load_settings(None)?.config;
    if spec.draft {
        notices::notice(DRAFT_NOTICE);
    }
    let opened = (bundle, ProgramFiles::clone(roles.files()));
    blocking::block_on_all_cores(async { Box::pin(run_trial(&config, spec, &role, opened, console)).await })
}

/// Adds the helper roles that the tested role needs. `INPUT_NODE` supplies the input file, either as a list of items or
/// as an upstream role's output. `JOIN_NODE` joins the results.
fn with_helper_roles(
    mut bundle: Bundle,
    name: &str,
    input: Option<&Path>,
    is_list: bool,
) -> Result<Bundle, UserError> {
    let refused = |message: String| Err(UserError::new(&codes::USAGE, message));
    let Some(role) = bundle.roles.get(name).filter(|role| !role.is_tool_wrapper()) else {
        let known = bundle.roles.iter().filter(|(_, role)| !role.is_tool_wrapper());
        let known = known.map(|(name, _)| name.as_str());
        return refused(match nearest(name, known.clone()) {
            Some(nearest) => format!("unknown role `{name}`; did you mean `{nearest}`?"),
            None => format!(
                "unknown role `{name}`; available roles: {}",
                known.collect::<Vec<_>>().join(", ")
            ),
        });
    };
    if role.proposes {
        return refused(format!(
            "the role `{name}` edits another role's output; test it in a job with that role"
        ));
    }
    let needs_file = matches!(role.input, RoleInput::Item | RoleInput::Outputs);
    let Some(path) = input else {
        return if needs_file {
            refused(format!(
                "the role `{name}` works on {}; pass one with `--input FILE`",
                role.input.description()
            ))
        } else {
            Ok(bundle)
        };
    };
    let role = Arc::clone(role);
    if role.input != RoleInput::Outputs {
        let joining = Arc::new(join_role(&role.output));
        bundle.roles.insert(JOIN_NODE.to_owned(), joining);
    }
    if is_list && role.input != RoleInput::Item {
        return refused(format!(
            "the role `{name}` works on {}, not on list items",
            role.input.description()
        ));
    }
    if !is_list && role.input != RoleInput::Outputs {
        return Ok(bundle);
    }
    let bytes = std::fs::read(path).map_err(|error| {
        UserError::new(&codes::INPUT_UNREADABLE, format!("`{}`: {error}", path.display()))
    })?;
    let value: Option<Value> = serde_json::from_slice(&bytes).ok();
    if is_list && !value.as_ref().is_some_and(Value::is_array) {
        return refused(format!(
            "`{}` is not a JSON array such as `[{{\"city\": \"Rome\"}}]`",
            path.display()
        ));
    }
    let is_json = value.is_some_and(|value| value.is_object() || value.is_array());
    let default = if is_json { JSON } else { TEXT };
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let given = RoleSpec {
        run: RoleRunner::Program(Program {
            speaks: ProgramIoFormat::Text,
            may: Permits {
                read: vec![path.clone()],
                ..Permits::default()
            },
            ..Program::new(vec!["cat".to_owned(), path.display().to_string()])
        }),
        output: role.takes.first().cloned().unwrap_or_else(|| default.to_owned()),
        ..RoleSpec::default()
    };
    bundle.roles.insert(INPUT_NODE.to_owned(), Arc::new(given));
    Ok(bundle)
}

/// Returns a job in which the tested role does all the work.
fn trial_spec(
    bundle: &Bundle,
    name: &str,
    input: Option<&Path>,
    goal: Option<String>,
    model: Option<anthill_contracts::id::ModelName>,
) -> Result<JobSpec, UserError> {
    let role = bundle.role(name).map_or_default(|role| role.input);
    let nodes = match role {
        RoleInput::None | RoleInput::Inputs => {
            json!([{ "id": "try", "kind": "agent", "role": name, "review": true }])
        }
        RoleInput::Item if bundle.roles.contains_key(INPUT_NODE) => json!([
            { "id": INPUT_NODE, "kind": "agent", "role": INPUT_NODE },
            { "id": "try", "kind": "map", "role": name, "deps": [INPUT_NODE], "over": INPUT_NODE, "review": true },
            { "id": JOIN_NODE, "kind": "reduce", "role": JOIN_NODE, "deps": ["try"] },
        ]),
        RoleInput::Item => json!([
            { "id": "documents", "kind": "list" },
            { "id": "try", "kind": "map", "role": name, "deps": ["documents"], "over": "documents", "review": true },
            { "id": JOIN_NODE, "kind": "reduce", "role": JOIN_NODE, "deps": ["try"] },
        ]),
        RoleInput::Outputs => json!([
            { "id": INPUT_NODE, "kind": "agent", "role": INPUT_NODE },
            { "id": "try", "kind": "reduce", "role": name, "deps": [INPUT_NODE], "review": true },
        ]),
    };
    let reads = input.filter(|_| !bundle.roles.contains_key(INPUT_NODE));
    let inputs: Vec<Value> = reads
        .map(|path| path.canonicalize().unwrap_or_else(|_| path.to_owned()))
        .into_iter()
        .map(|path| json!({ "path": path }))
        .collect();
    let spec = serde_json::from_value(json!({
        "name": "try",
        "goal": goal.unwrap_or_else(|| format!("Try the role {name}.")),
        "shape": "plan",
        "plan": { "nodes": nodes },
        "inputs": inputs,
        "knowledge": { "use": false },
        "draft": embedded::needs_draft(bundle),
        "routing": { "job_model_only": model.is_some() },
    }));
    let spec: JobSpec = spec.map_err(|error| UserError::new(&codes::SPEC_VALUE, error))?;
    Ok(JobSpec {
        model: model.unwrap_or_default(),
        bundle: Some(BundleRef::Folder(PathBuf::from(name))),
        ..spec
    })
}

async fn run_trial(
    config: &Config,
    spec: JobSpec,
    role: &str,
    opened: (Bundle, ProgramFiles),
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let talk = Arc::new(Mutex::new(Vec::new()));
    let overhear = |arguments: NodeArguments| NodeArguments {
        bundles: recording_ports(arguments.bundles, opened, &talk),
        ..arguments
    };
    let mut node = EmbeddedNode::start(config, overhear).await?;
    let ended = node.run(spec).await;
    if !matches!(ended, Ok(None)) {
        node.stop().await;
    }
    let Some((job_id, end)) = ended? else {
        return Ok(STOPPED_EXIT);
    };
    let jobs = node.jobs();
    let tasks = jobs.tasks(job_id).await?;
    let own: Vec<&TaskRow> = tasks.iter().filter(|task| task.node == "try").collect();
    print_trial(&*jobs, job_id, &own, &end, &talk, console).await?;
    if end.status == JobStatus::Succeeded {
        return Ok(0);
    }
    if node.is_stopping() {
        notices::notice("interrupted by a signal");
        return Ok(STOPPED_EXIT);
    }
    let failed = own
        .iter()
        .find_map(|task| Some((task.reason?, task.detail.clone().unwrap_or_default())));
    let why = failed.map_or_else(
        || end.detail.clone(),
        |(reason, detail)| format!("({reason}) {detail}"),
    );
    let message = format!("the role `{role}` failed: {why}");
    Err(UserError::new(&codes::ROLE_FAILED, message).into())
}

/// Prints the transcript, any drafted writes and the result.
async fn print_trial(
    jobs: &dyn JobReads,
    job_id: JobId,
    tasks: &[&TaskRow],
    end: &JobEnd,
    talk: &ProgramTranscript,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let lines = std::mem::take(&mut *talk.lock().unwrap_or_else(PoisonError::into_inner));
    let work = match end.output {
        Some(digest) => Some(String::from_utf8_lossy(jobs.body(job_id, digest).await?.bytes()).into_owned()),
        None => None,
    };
    if console.is_json() {
        for (mark, line) in &lines {
            console.object(&json!({ if *mark == '>' { "told" } else { "said" }: line }))?;
        }
    } else {
        for (mark, line) in &lines {
            console.line(format_transcript_line(*mark, line))?;
        }
    }
    if lines.is_empty() {
        for task in tasks {
            match transcript::print(
                jobs,
                &job_id.to_string(),
                &task.task_id.to_string(),
                None,
                console,
            )
            .await
            {
                Err(CommandFailure::UserError(problem)) if problem.code == &codes::STEP_NOT_FOUND => {}
                told => drop(told?),
            }
        }
    }
    let effects = Effects::read(jobs, &jobs.show(job_id).await?.row).await?;
    if effects.draft && console.is_json() {
        console.object(&json!({ "effects": effects }))?;
    } else if effects.draft {
        let fields = effects.fields(job_id, &CliInvocation::default());
        fields.lines(8).try_for_each(|line| console.line(line))?;
    }
    match work {
        Some(work) if console.is_json() => console.object(&json!({ "work": work })),
        Some(work) => console.line(format!("\n{}", display::sanitize_text(work.trim_end()))),
        None => Ok(()),
    }
}

/// Formats one transcript line for text output.
fn format_transcript_line(mark: char, line: &str) -> String {
    format!("{mark} {}", display::shorten(line, LINE_CHARS_MAX))
}

/// The lines sent to a program (`>`) and received from it (`<`).
type ProgramTranscript = Arc<Mutex<Vec<(char, String)>>>;

/// Returns bundle ports that yield `opened` for any bundle, and that record the programs' input and output in `talk`.
fn recording_ports(
    default: BundlePorts,
    opened: (Bundle, ProgramFiles),
    talk: &ProgramTranscript,
) -> BundlePorts {
    BundlePorts {
        open: Arc::new(move |_| Ok(opened.clone())),
        programs: Arc::new(IoRecorder {
            inner: default.programs,
            transcript: Arc::clone(talk),
        }),
        ..default
    }
}

struct IoRecorder<T> {
    inner: T,
    transcript: ProgramTranscript,
}

impl<T> IoRecorder<T> {
    fn record(&self, mark: char, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        let lines = text.lines().map(|line| (mark, line.to_owned()));
        self.transcript
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(lines);
    }
}

impl Programs for IoRecorder<Arc<dyn Programs>> {
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        let process = self.inner.start(program, files, variables)?;
        Ok(Box::new(IoRecorder {
            inner: process,
            transcript: Arc::clone(&self.transcript),
        }))
    }
}

impl Process for IoRecorder<Box<dyn Process>> {
    fn exchange(&mut self, input: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        self.record('>', &input.bytes);
        Box::pin(async move {
            let heard = self.inner.exchange(input).await;
            if let ProcessEvent::Line(line) = &heard {
                self.record('<', line);
            }
            heard
        })
    }

    fn complaint(&mut self) -> String {
        self.inner.complaint()
    }

    fn hint(&self, failure: &str) -> Option<String> {
        self.inner.hint(failure)
    }
}

#[cfg(test)]
mod tests;
