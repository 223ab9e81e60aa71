//! The standard toolbox: built-in tools that list, read and search a job's inputs, and the runner for bundle-defined
//! tools.
//!
//! A tool never fails the runtime. Invalid arguments, a missing file or a bug in a tool produce an output with
//! `ok: false`, whose text explains the problem to the model. The built-in tools block on disk I/O, so they run on the
//! blocking pool. `post_artifact` is only declared here; the worker agent and its blackboard implement it.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::conversation::{Remember, Remind, SendMessage};
use anthill_contracts::job::web::{WEB_FETCH, WEB_SEARCH};
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::ports::extractor::Extractor;
use anthill_contracts::ports::tool::{
    EffectClass, ToolCall, ToolContext, ToolOutput, ToolSpec, Toolbox, WriteOutcome, WriteStep,
};
use anthill_contracts::ports::workspace::{
    Workspace, WorkspaceCallOutcome, WorkspaceCommandConfig, WorkspacePrograms,
};
use futures::future::{BoxFuture, FutureExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::arguments::ArgumentSchema;
use self::bundle_tools::BundleToolRunner;
use self::files::{ListFiles, ReadFile};
use self::glob::Glob;
use self::grep::Grep;
use self::input_cache::{InputCaches, InputView};
use self::search::SearchPassages;

mod arguments;
mod bundle_tools;
mod conversation;
mod files;
mod glob;
mod grep;
mod index;
mod input_cache;
mod output;
mod search;
mod workspace;

pub use self::bundle_tools::web::WebSettings;
pub use self::bundle_tools::{BundleToolPorts, RESULT_BYTES_MAX, http_client};
pub use self::files::READ_BYTES_MAX;
pub use self::index::INDEX_BYTES_MAX;
pub use self::output::OUTPUT_BYTES_MAX;

pub const POST_ARTIFACT: &str = "post_artifact";

/// The toolbox that all jobs share. It provides `list_files`, `read_file`, `search`, `grep` and `glob` over the calling
/// job's inputs.
pub struct StandardToolbox {
    tools: Vec<Arc<BuiltinToolEntry>>,
    views: Arc<InputCaches>,
    bundle_tools: Option<BundleToolRunner>,
    workspaces: Option<Arc<dyn WorkspacePrograms>>,
    extractor: Option<Arc<dyn Extractor>>,
    web: WebSettings,
}

/// A built-in tool's spec, argument schema and handler.
struct BuiltinToolEntry {
    spec: ToolSpec,
    arguments: ArgumentSchema,
    handler: fn(&InputView, &ArgumentSchema, &Value) -> Result<ToolOutput, String>,
}

impl BuiltinToolEntry {
    fn new<T: RunBuiltinTool>() -> Arc<Self> {
        let arguments = ArgumentSchema::for_type::<T>();
        Arc::new(Self {
            spec: ToolSpec {
                name: T::NAME.to_owned(),
                description: T::DESCRIPTION.to_owned(),
                schema: Arc::new(arguments.schema().clone()),
                effect: EffectClass::Read,
            },
            arguments,
            handler: |view, arguments, given| arguments.parse::<T>(given)?.run(view),
        })
    }
}

/// The implementation of a built-in tool, defined on the type of its arguments.
trait RunBuiltinTool: JsonSchema + for<'de> Deserialize<'de> {
    /// The name that the model calls.
    const NAME: &'static str;
    /// The description that the model sees.
    const DESCRIPTION: &'static str;

    /// Runs the tool. An error message is returned to the model.
    fn run(self, view: &InputView) -> Result<ToolOutput, String>;
}

impl StandardToolbox {
    pub fn new() -> Self {
        let tools = vec![
            BuiltinToolEntry::new::<ListFiles>(),
            BuiltinToolEntry::new::<ReadFile>(),
            BuiltinToolEntry::new::<SearchPassages>(),
            BuiltinToolEntry::new::<Grep>(),
            BuiltinToolEntry::new::<Glob>(),
            BuiltinToolEntry::new::<Remember>(),
            BuiltinToolEntry::new::<Remind>(),
            BuiltinToolEntry::new::<SendMessage>(),
        ];
        for tool in &tools {
            crate::metrics::init_tool_counters(&tool.spec.name);
        }
        Self {
            tools,
            views: Arc::new(InputCaches::default()),
            bundle_tools: None,
            workspaces: None,
            extractor: None,
            web: WebSettings::default(),
        }
    }

    /// Enables bundle-defined tools.
    #[must_use]
    pub fn with_bundle_tools(self, ports: BundleToolPorts) -> Self {
        Self {
            bundle_tools: Some(BundleToolRunner::new(ports)),
            ..self
        }
    }

    /// Enables attachments, and PDF and Office files on the web.
    #[must_use]
    pub fn with_extractor(self, extractor: Arc<dyn Extractor>) -> Self {
        Self {
            extractor: Some(extractor),
            ..self
        }
    }

    #[must_use]
    pub fn with_web(self, web: WebSettings) -> Self {
        Self { web, ..self }
    }

    /// Runs a call if it is one of a web tool.
    async fn run_web_tool(&self, context: &ToolContext, call: &ToolCall) -> Option<ToolOutput> {
        let runner = self.bundle_tools.as_ref()?;
        let result = match call.tool.as_str() {
            WEB_FETCH => runner.fetch_page(context, call, self.extractor.clone()).await,
            WEB_SEARCH => runner.search_web(&self.web, call).await,
            _ => return None,
        };
        record_call(&call.tool, if result.is_ok() { "ok" } else { "refused" });
        Some(result.map_or_else(|output| output, ToolOutput::success))
    }

    /// Enables workspaces.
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
        reading
            .chain(workspace::specs())
            .chain(bundle_tools::web::specs())
            .collect()
    }

    fn extractor(&self) -> Option<Arc<dyn Extractor>> {
        self.extractor.clone()
    }

    fn is_web_on(&self) -> bool {
        self.web.is_on
    }

    fn run(&self, context: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput> {
        async move {
            // Bundle-defined tools take precedence, so that a job keeps using its own tool even if an upgrade
            // adds a built-in tool of that name.
            if let (Some(tool), Some(own)) = (context.own.tools.get(&call.tool), &self.bundle_tools) {
                let output = own.run(&context, tool, &call).await;
                // Use one label for all bundle-defined tools, because their names have unlimited cardinality.
                record_call("of_bundle", if output.ok { "ok" } else { "refused" });
                return output;
            }
            if let Some(copy) = context
                .workspace
                .as_ref()
                .filter(|_| TOOLS.contains(&call.tool.as_str()))
            {
                let WorkspaceCallOutcome { text, edit } =
                    Arc::clone(copy).call(call.tool.clone(), call.args).await;
                record_call(&call.tool, if text.is_ok() { "ok" } else { "refused" });
                let output = text.map_or_else(ToolOutput::failure, ToolOutput::success);
                let has_edited = edit.is_some();
                let edit = edit.map(Box::new);
                return ToolOutput {
                    edit,
                    has_edited,
                    ..output
                };
            }
            if let Some(output) = Box::pin(self.run_web_tool(&context, &call)).await {
                return output;
            }
            let reads_image = call.tool == ReadFile::NAME && context.accepts_images();
            let Some(tool) = self.tools.iter().find(|tool| tool.spec.name == call.tool) else {
                record_call("unknown", "refused");
                return ToolOutput::failure(format!("there is no tool `{}`", call.tool));
            };
            let work = Arc::clone(tool);
            let views = Arc::clone(&self.views);
            let ran = tokio::task::spawn_blocking(move || {
                // `search` needs parsed documents, so it always uses the job's inputs instead of the workspace.
                let copy = context.workspace.filter(|_| call.tool != SearchPassages::NAME);
                let view = views.view_for(&copy.map_or(context.sources, |copy| copy.sources()));
                let mut result = (work.handler)(&view, &work.arguments, &call.args);
                if reads_image {
                    result = files::with_image(&view, &call.args, result);
                }
                result.unwrap_or_else(ToolOutput::failure)
            });
            let output = ran.await.unwrap_or_else(|error| {
                tracing::error!(tool = %tool.spec.name, %error, "a tool panicked");
                ToolOutput::failure(format!(
                    "the tool `{}` failed; try other arguments",
                    tool.spec.name
                ))
            });
            record_call(&tool.spec.name, if output.ok { "ok" } else { "refused" });
            output
        }
        .boxed()
    }

    fn write(&self, context: ToolContext, call: ToolCall, step: WriteStep) -> BoxFuture<'_, WriteOutcome> {
        async move {
            let tool = context.own.tools.get(&call.tool);
            let (Some(tool), Some(own)) = (tool.filter(|tool| tool.effect.writes()), &self.bundle_tools)
            else {
                let message = format!("this node has no write tool `{}`", call.tool);
                return WriteOutcome::Blocked(AgentFailure::defect(message));
            };
            let outcome = own.write(&context, tool, &call, step).await;
            if step == WriteStep::Send {
                let is_done = matches!(outcome, WriteOutcome::Done(_));
                record_call("of_bundle", if is_done { "ok" } else { "refused" });
            }
            outcome
        }
        .boxed()
    }

    fn workspace(
        &self,
        packs: &[Blob],
        commands: WorkspaceCommandConfig,
    ) -> Result<Arc<dyn Workspace>, AgentFailure> {
        let programs = self.workspaces.clone();
        let programs = programs.ok_or_else(|| AgentFailure::defect("this node has no workspaces"))?;
        workspace::open(packs, commands, programs)
    }
}

fn record_call(tool: &str, outcome: &'static str) {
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

/// Returns the spec of `post_artifact`. The worker agent runs the tool, with the call as its idempotency key.
pub fn post_artifact_spec() -> ToolSpec {
    ToolSpec {
        name: POST_ARTIFACT.to_owned(),
        description: "Posts a version of an artifact to the job's blackboard, where it is reviewed. \
                      Posting again under the same name makes a new version."
            .to_owned(),
        schema: Arc::new(ArgumentSchema::for_type::<PostArtifact>().schema().clone()),
        effect: EffectClass::IdempotentWrite,
    }
}

#[cfg(test)]
mod tests;
