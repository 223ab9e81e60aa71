//! The tools that every node offers: look around, read and search in a job's inputs; and those that a job's bundle
//! brings.
//!
//! A tool never fails the runtime. Wrong arguments, a file that is gone or a defect in a tool come back as an output
//! with `ok: false` whose text tells the model what to mend. All work blocks on the disk, so all of it runs on the
//! blocking pool. `post_artifact` is only described here: what it does is up to the worker and its blackboard.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::conversation::{Remember, Remind, SendMessage};
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::ports::tool::{
    EffectClass, ToolCall, ToolContext, ToolOutput, ToolSpec, Toolbox, WriteOutcome, WriteStep,
};
use anthill_contracts::ports::workspace::{Called, Commands, Workspace, WorkspacePrograms};
use futures::future::{BoxFuture, FutureExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::arguments::Arguments;
use self::files::{ListFiles, ReadFile};
use self::glob::Glob;
use self::grep::Grep;
use self::own::OwnToolRunner;
use self::search::Search;
use self::views::{View, Views};

mod arguments;
mod conversation;
mod files;
mod glob;
mod grep;
mod index;
mod output;
mod own;
mod search;
mod views;
mod workspace;

pub use self::files::READ_BYTES_MAX;
pub use self::index::INDEX_BYTES_MAX;
pub use self::output::OUTPUT_BYTES_MAX;
pub use self::own::{OwnToolPorts, RESULT_BYTES_MAX, http_client};

/// The name of the tool that posts an artifact.
pub const POST_ARTIFACT: &str = "post_artifact";

/// `list_files`, `read_file`, `search`, `grep` and `glob` over the inputs of whatever job asks.
pub struct StandardToolbox {
    tools: Vec<Arc<Tool>>,
    views: Arc<Views>,
    /// `None` where no tool of a bundle can be carried out.
    own: Option<OwnToolRunner>,
    /// `None` where no job can have a workspace.
    workspaces: Option<Arc<dyn WorkspacePrograms>>,
}

/// One tool: how it is described, what it takes, and what it does.
struct Tool {
    spec: ToolSpec,
    arguments: Arguments,
    work: fn(&View, &Arguments, &Value) -> Result<ToolOutput, String>,
}

impl Tool {
    fn new<T: Work>() -> Arc<Self> {
        let arguments = Arguments::of::<T>();
        Arc::new(Self {
            spec: ToolSpec {
                name: T::NAME.to_owned(),
                description: T::DESCRIPTION.to_owned(),
                schema: Arc::new(arguments.schema().clone()),
                effect: EffectClass::Read,
            },
            arguments,
            work: |view, arguments, given| arguments.take::<T>(given)?.work(view),
        })
    }
}

/// What a tool does, implemented by its arguments.
trait Work: JsonSchema + for<'de> Deserialize<'de> {
    /// The tool's name.
    const NAME: &'static str;
    /// What it does, for the model.
    const DESCRIPTION: &'static str;

    /// Does it; an error is what the model is told.
    fn work(self, view: &View) -> Result<ToolOutput, String>;
}

impl StandardToolbox {
    /// A toolbox without any job yet; views of jobs are made as they come.
    pub fn new() -> Self {
        let tools = vec![
            Tool::new::<ListFiles>(),
            Tool::new::<ReadFile>(),
            Tool::new::<Search>(),
            Tool::new::<Grep>(),
            Tool::new::<Glob>(),
            Tool::new::<Remember>(),
            Tool::new::<Remind>(),
            Tool::new::<SendMessage>(),
        ];
        for tool in &tools {
            crate::metrics::tool_known(&tool.spec.name);
        }
        Self {
            tools,
            views: Arc::new(Views::default()),
            own: None,
            workspaces: None,
        }
    }

    /// The same toolbox, which also carries out the tools that bundles bring.
    #[must_use]
    pub fn with_own(self, ports: OwnToolPorts) -> Self {
        Self {
            own: Some(OwnToolRunner::new(ports)),
            ..self
        }
    }

    /// The same toolbox, whose jobs can have workspaces.
    #[must_use]
    pub fn with_workspaces(self, programs: Arc<dyn WorkspacePrograms>) -> Self {
        Self {
            workspaces: Some(programs),
            ..self
        }
    }
}

impl Default for StandardToolbox {
    fn default() -> Self {
        Self::new()
    }
}

impl Toolbox for StandardToolbox {
    fn specs(&self) -> Vec<ToolSpec> {
        let reading = self.tools.iter().map(|tool| tool.spec.clone());
        reading.chain(workspace::specs()).collect()
    }

    fn run(&self, context: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput> {
        async move {
            // Tools of the bundle come first: a job that began with one keeps it, even if the node has one of that name
            // now.
            if let (Some(tool), Some(own)) = (context.own.tools.get(&call.tool), &self.own) {
                let output = own.run(&context, tool, &call).await;
                // Their names have no bound.
                count("of_bundle", if output.ok { "ok" } else { "refused" });
                return output;
            }
            if let Some(copy) = context
                .workspace
                .as_ref()
                .filter(|_| TOOLS.contains(&call.tool.as_str()))
            {
                let Called { text, edit } = Arc::clone(copy).call(call.tool.clone(), call.args).await;
                count(&call.tool, if text.is_ok() { "ok" } else { "refused" });
                let output = text.map_or_else(ToolOutput::failure, ToolOutput::success);
                let has_edited = edit.is_some();
                let edit = edit.map(Box::new);
                return ToolOutput {
                    edit,
                    has_edited,
                    ..output
                };
            }
            let Some(tool) = self.tools.iter().find(|tool| tool.spec.name == call.tool) else {
                count("unknown", "refused");
                return ToolOutput::failure(format!("there is no tool `{}`", call.tool));
            };
            let work = Arc::clone(tool);
            let views = Arc::clone(&self.views);
            let ran = tokio::task::spawn_blocking(move || {
                // `search` needs parsed documents, so it stays with the job's inputs.
                let copy = context.workspace.filter(|_| call.tool != Search::NAME);
                let view = views.of(&copy.map_or(context.sources, |copy| copy.sources()));
                (work.work)(&view, &work.arguments, &call.args).unwrap_or_else(ToolOutput::failure)
            });
            let output = ran.await.unwrap_or_else(|error| {
                tracing::error!(tool = %tool.spec.name, %error, "a tool panicked");
                ToolOutput::failure(format!(
                    "the tool `{}` failed; try other arguments",
                    tool.spec.name
                ))
            });
            count(&tool.spec.name, if output.ok { "ok" } else { "refused" });
            output
        }
        .boxed()
    }

    fn write(&self, context: ToolContext, call: ToolCall, step: WriteStep) -> BoxFuture<'_, WriteOutcome> {
        async move {
            let tool = context.own.tools.get(&call.tool);
            let (Some(tool), Some(own)) = (tool.filter(|tool| tool.effect.writes()), &self.own) else {
                let message = format!("this node has no write tool `{}`", call.tool);
                return WriteOutcome::Blocked(AgentFailure::defect(message));
            };
            let outcome = own.write(&context, tool, &call, step).await;
            if step == WriteStep::Send {
                let is_done = matches!(outcome, WriteOutcome::Done(_));
                count("of_bundle", if is_done { "ok" } else { "refused" });
            }
            outcome
        }
        .boxed()
    }

    fn workspace(&self, packs: &[Blob], commands: Commands) -> Result<Arc<dyn Workspace>, AgentFailure> {
        let programs = self.workspaces.clone();
        let programs = programs.ok_or_else(|| AgentFailure::defect("this node has no workspaces"))?;
        workspace::open(packs, commands, programs)
    }
}

fn count(tool: &str, outcome: &'static str) {
    metrics::counter!(crate::metrics::CALLS, "tool" => tool.to_owned(), "outcome" => outcome).increment(1);
}

/// What a model gives to post an artifact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PostArtifact {
    /// The artifact's name, such as `findings` or `brief`.
    #[schemars(regex(pattern = r"^[a-z][a-z0-9_-]{0,63}$"))]
    pub name: String,
    /// The artifact's body, in the form that its output contract asks for.
    #[schemars(length(min = 1))]
    pub body: String,
}

/// How `post_artifact` is described to a model. The worker runs it, with the call as its idempotency key.
pub fn post_artifact_spec() -> ToolSpec {
    ToolSpec {
        name: POST_ARTIFACT.to_owned(),
        description: "Posts a version of an artifact to the job's blackboard, where it is reviewed. \
                      Posting again under the same name makes a new version."
            .to_owned(),
        schema: Arc::new(Arguments::of::<PostArtifact>().schema().clone()),
        effect: EffectClass::IdempotentWrite,
    }
}

#[cfg(test)]
mod tests;
