//! The MCP server's tools: their descriptions, arguments and handlers.

use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::knowledge::external::{LessonProposal, OutcomeReport, RecallQuery};
use anthill_contracts::ports::services::{CallerServices, Submission};
use rmcp::model::{JsonObject, Tool, ToolAnnotations};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::PathBase;

/// Maximum number of bytes of a job's result that a call returns.
const RESULT_BYTES_MAX: usize = 256 * 1024;

/// The `outcome` tool's argument for the evidence class. A data directory's owner may set it, but a model may not.
const EVIDENCE: &str = "evidence";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewJob {
    /// The question or instruction.
    goal: String,
    /// Name of the job in lists: `a-z`, `0-9`, `-` and `_`.
    name: Option<String>,
    /// Files or directories to work on. A remote daemon accepts only directories that its operator has listed.
    #[serde(default)]
    inputs: Vec<PathBuf>,
    /// The bundle of agents; the default writes a brief about the inputs.
    bundle: Option<PathBuf>,
    /// The bundle's plan.
    shape: Option<String>,
    /// The model, as `PROVIDER/NAME`.
    model: Option<String>,
    /// Parameters of the bundle.
    params: Option<JsonObject>,
    /// Limits at which the job pauses.
    budget: Option<BudgetLimits>,
    /// Idempotency key: the same job with the same key is submitted once.
    key: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Job {
    /// The ID that `submit_job` returned.
    job_id: JobId,
}

pub(crate) fn list() -> Vec<Tool> {
    let adds = || ToolAnnotations::new().destructive(false).open_world(false);
    let reads = || ToolAnnotations::new().read_only(true).open_world(false);
    vec![
        tool::<RecallQuery>(
            "recall",
            "Get lessons for a task before starting it, with their measured gain, and a receipt. Can also choose among options.",
            adds(),
        ),
        tool::<OutcomeReport>(
            "outcome",
            "Report how the task of a receipt went. The response says whether the report was counted, and why.",
            adds().idempotent(true),
        ),
        tool::<LessonProposal>(
            "propose",
            "Propose a lesson from the task of a receipt. It is tried on later tasks, and stays in use if it helps.",
            adds().idempotent(true),
        ),
        tool::<NewJob>(
            "submit_job",
            "Start a job of agents and return its ID. The job may call models and tools, and cost money.",
            ToolAnnotations::new(),
        ),
        tool::<Job>("job_status", "Get a job's status, progress and cost.", reads()),
        tool::<Job>("job_result", "Get the result of a finished job.", reads()),
    ]
}

fn tool<T: JsonSchema>(name: &'static str, description: &'static str, annotations: ToolAnnotations) -> Tool {
    // Many model providers reject `$ref` in the schema of a tool.
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let mut schema = settings.into_generator().into_root_schema_for::<T>();
    let mut schema = std::mem::take(schema.ensure_object());
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        properties.remove(EVIDENCE);
    }
    Tool::new(name, description, schema).annotate(annotations)
}

/// Calls one of the listed tools.
pub(crate) async fn call(
    colony: &CallerServices,
    name: &str,
    arguments: Value,
    paths: PathBase,
) -> Result<Value, UserError> {
    if arguments.get(EVIDENCE).is_some() {
        return Err(invalid("the class of evidence follows from the API key"));
    }
    Ok(match name {
        "recall" => json!(colony.teaching.recall(parse(arguments)?).await?),
        "outcome" => json!(colony.teaching.outcome(parse(arguments)?).await?),
        "propose" => json!(colony.teaching.propose(parse(arguments)?).await?),
        "submit_job" => {
            let submission = build_submission(parse(arguments)?, paths)?;
            json!({ "job_id": colony.control.submit(submission).await? })
        }
        "job_status" => json!(colony.jobs.show(parse::<Job>(arguments)?.job_id).await?),
        _ => job_result(colony, parse::<Job>(arguments)?.job_id).await?,
    })
}

fn build_submission(job: NewJob, paths: PathBase) -> Result<Submission, UserError> {
    let place = |path: &Path| match std::path::absolute(path) {
        Ok(local) if paths == PathBase::Local && local.exists() => local,
        _ => path.to_owned(),
    };
    let inputs = job
        .inputs
        .iter()
        .map(|path| json!({ "path": place(path).to_string_lossy() }));
    let mut spec = json!({
        "name": job.name.as_deref().unwrap_or("mcp"),
        "goal": job.goal,
        "inputs": inputs.collect::<Vec<_>>(),
        "bundle": job.bundle.map(|path| place(&path).to_string_lossy().into_owned()),
        "shape": job.shape,
        "model": job.model,
        "params": job.params,
        "budget": job.budget,
    });
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    Ok(Submission {
        spec: parse(spec)?,
        key: job.key,
    })
}

async fn job_result(services: &CallerServices, job_id: JobId) -> Result<Value, UserError> {
    let job = services.jobs.show(job_id).await?.row;
    let Some(output) = job.output else {
        return Ok(json!({ "status": job.status, "detail": job.detail, "result": null }));
    };
    let body = services.jobs.body(job_id, output).await?;
    let text = String::from_utf8_lossy(body.bytes());
    let end = text.floor_char_boundary(RESULT_BYTES_MAX);
    Ok(json!({ "status": job.status, "result": &text[..end], "truncated": end < text.len() }))
}

fn parse<T: DeserializeOwned>(arguments: Value) -> Result<T, UserError> {
    serde_path_to_error::deserialize(arguments).map_err(invalid)
}

fn invalid(problem: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, format!("invalid arguments: {problem}"))
}
