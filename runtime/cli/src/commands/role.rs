//! `anthill role try`: runs one role on its own, and prints its transcript.
//!
//! The role runs a real task in a dedicated job with a temporary data directory, so it behaves as it would in a bundle.
//! A program's input and output are captured as it runs. A model's transcript is read back from the recorded steps.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_bundle::join::joining;
use anthill_bundle::written::nearest;
use anthill_contracts::codes;
use anthill_contracts::fault::{AgentFailure, UserError};
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::{Bundle, BundleRef, JSON, RoleInput, RoleSpec, Run, TEXT};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::colony::JobReads;
use anthill_contracts::ports::program::{
    Heard, Permits, Process, Program, ProgramFiles, Programs, Speech, Told, Variables,
};
use anthill_contracts::ports::store::{JobStatus, TaskRow};
use anthill_supervisors::node::{BundlePorts, NodeArguments};
use anthill_supervisors::watch::JobEnd;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::call::Call;
use crate::commands::{Common, RoleCommand, transcript};
use crate::config::Config;
use crate::console::{Console, Failure};
use crate::embedded::{self, DRAFT_NOTICE, EmbeddedNode, STOPPED};
use crate::view::effects::Effects;
use crate::{blocking, bundles, notices, words};

/// The name of the plan node and role that supply the input file in place of upstream roles.
const GIVEN: &str = "try-given";

/// The name of the plan node and role that join the outputs for the file's parts.
const JOINED: &str = "try-joined";

/// Maximum length of a transcript line in text output, in characters.
const LINE_CHARS_MAX: usize = 2000;

/// Runs `anthill role try`.
pub(super) fn perform(common: &Common, command: RoleCommand, console: &mut Console) -> Result<u8, Failure> {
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
    let bundle = with_given(Bundle::clone(roles.bundle()), &role, file.0.as_deref(), file.1)?;
    let input = file.0;
    let spec = spec(&bundle, &role, input.as_deref(), goal, model)?;
    let config = common.begin(None)?.config;
    if spec.draft {
        notices::notice(DRAFT_NOTICE);
    }
    let opened = (bundle, ProgramFiles::clone(roles.files()));
    blocking::block_on_all_cores(async { Box::pin(carry_out(&config, spec, &role, opened, console)).await })
}

/// Adds the helper roles that the tested role needs: one that supplies the input file as a list or an upstream output,
/// and one that joins the results.
fn with_given(
    mut bundle: Bundle,
    name: &str,
    input: Option<&Path>,
    is_list: bool,
) -> Result<Bundle, UserError> {
    let refused = |message: String| Err(UserError::new(&codes::USAGE, message));
    let Some(role) = bundle.roles.get(name).filter(|role| !role.is_of_tool()) else {
        let known = bundle.roles.iter().filter(|(_, role)| !role.is_of_tool());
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
                role.input.words()
            ))
        } else {
            Ok(bundle)
        };
    };
    let role = Arc::clone(role);
    if role.input != RoleInput::Outputs {
        let joining = Arc::new(joining(&role.output));
        bundle.roles.insert(JOINED.to_owned(), joining);
    }
    if is_list && role.input != RoleInput::Item {
        return refused(format!(
            "the role `{name}` works on {}, not on list items",
            role.input.words()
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
    let usual = if is_json { JSON } else { TEXT };
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let given = RoleSpec {
        run: Run::Program(Program {
            speaks: Speech::Text,
            may: Permits {
                read: vec![path.clone()],
                ..Permits::default()
            },
            ..Program::new(vec!["cat".to_owned(), path.display().to_string()])
        }),
        output: role.takes.first().cloned().unwrap_or_else(|| usual.to_owned()),
        ..RoleSpec::default()
    };
    bundle.roles.insert(GIVEN.to_owned(), Arc::new(given));
    Ok(bundle)
}

/// Returns a job in which the tested role does all the work.
fn spec(
    bundle: &Bundle,
    name: &str,
    input: Option<&Path>,
    goal: Option<String>,
    model: Option<anthill_contracts::id::ModelName>,
) -> Result<JobSpec, UserError> {
    let role = bundle.role(name).map(|role| role.input).unwrap_or_default();
    let nodes = match role {
        RoleInput::None | RoleInput::Inputs => {
            json!([{ "id": "try", "kind": "agent", "role": name, "review": true }])
        }
        RoleInput::Item if bundle.roles.contains_key(GIVEN) => json!([
            { "id": GIVEN, "kind": "agent", "role": GIVEN },
            { "id": "try", "kind": "map", "role": name, "deps": [GIVEN], "over": GIVEN, "review": true },
            { "id": JOINED, "kind": "reduce", "role": JOINED, "deps": ["try"] },
        ]),
        RoleInput::Item => json!([
            { "id": "documents", "kind": "list" },
            { "id": "try", "kind": "map", "role": name, "deps": ["documents"], "over": "documents", "review": true },
            { "id": JOINED, "kind": "reduce", "role": JOINED, "deps": ["try"] },
        ]),
        RoleInput::Outputs => json!([
            { "id": GIVEN, "kind": "agent", "role": GIVEN },
            { "id": "try", "kind": "reduce", "role": name, "deps": [GIVEN], "review": true },
        ]),
    };
    let reads = input.filter(|_| !bundle.roles.contains_key(GIVEN));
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

async fn carry_out(
    config: &Config,
    spec: JobSpec,
    role: &str,
    opened: (Bundle, ProgramFiles),
    console: &mut Console,
) -> Result<u8, Failure> {
    let talk = Arc::new(Mutex::new(Vec::new()));
    let overhear = |arguments: NodeArguments| NodeArguments {
        bundles: overheard(arguments.bundles, opened, &talk),
        ..arguments
    };
    let mut node = EmbeddedNode::start(config, overhear).await?;
    let ended = node.run(spec).await;
    if !matches!(ended, Ok(None)) {
        node.stop().await;
    }
    let Some((job_id, end)) = ended? else {
        return Ok(STOPPED);
    };
    let jobs = node.jobs();
    let tasks = jobs.tasks(job_id).await?;
    let own: Vec<&TaskRow> = tasks.iter().filter(|task| task.node == "try").collect();
    tell(&*jobs, job_id, &own, &end, &talk, console).await?;
    if end.status == JobStatus::Succeeded {
        return Ok(0);
    }
    if node.is_stopping() {
        notices::notice("interrupted by a signal");
        return Ok(STOPPED);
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
async fn tell(
    jobs: &dyn JobReads,
    job_id: JobId,
    tasks: &[&TaskRow],
    end: &JobEnd,
    talk: &Talk,
    console: &mut Console,
) -> Result<(), Failure> {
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
            console.line(spoken(*mark, line))?;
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
                Err(Failure::UserError(problem)) if problem.code == &codes::STEP_NOT_FOUND => {}
                told => drop(told?),
            }
        }
    }
    let effects = Effects::read(jobs, &jobs.show(job_id).await?.row).await?;
    if effects.draft && console.is_json() {
        console.object(&json!({ "effects": effects }))?;
    } else if effects.draft {
        let fields = effects.fields(job_id, &Call::default());
        fields.lines(8).try_for_each(|line| console.line(line))?;
    }
    match work {
        Some(work) if console.is_json() => console.object(&json!({ "work": work })),
        Some(work) => console.line(format!("\n{}", words::harmless(work.trim_end()))),
        None => Ok(()),
    }
}

/// Formats one transcript line for text output.
fn spoken(mark: char, line: &str) -> String {
    format!("{mark} {}", words::shortened(line, LINE_CHARS_MAX))
}

/// The lines sent to a program (`>`) and received from it (`<`).
type Talk = Arc<Mutex<Vec<(char, String)>>>;

/// Returns bundle ports that always open this bundle, and that record its programs' input and output in `talk`.
fn overheard(usual: BundlePorts, opened: (Bundle, ProgramFiles), talk: &Talk) -> BundlePorts {
    BundlePorts {
        open: Arc::new(move |_| Ok(opened.clone())),
        programs: Arc::new(Overheard {
            programs: usual.programs,
            talk: Arc::clone(talk),
        }),
        ..usual
    }
}

struct Overheard<T> {
    programs: T,
    talk: Talk,
}

impl<T> Overheard<T> {
    fn note(&self, mark: char, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        let lines = text.lines().map(|line| (mark, line.to_owned()));
        self.talk
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(lines);
    }
}

impl Programs for Overheard<Arc<dyn Programs>> {
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &Variables,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        let process = self.programs.start(program, files, variables)?;
        Ok(Box::new(Overheard {
            programs: process,
            talk: Arc::clone(&self.talk),
        }))
    }
}

impl Process for Overheard<Box<dyn Process>> {
    fn exchange(&mut self, told: Told) -> BoxFuture<'_, Heard> {
        self.note('>', &told.bytes);
        Box::pin(async move {
            let heard = self.programs.exchange(told).await;
            if let Heard::Line(line) = &heard {
                self.note('<', line);
            }
            heard
        })
    }

    fn complaint(&mut self) -> String {
        self.programs.complaint()
    }

    fn hint(&self, failure: &str) -> Option<String> {
        self.programs.hint(failure)
    }
}

#[cfg(test)]
mod tests;
