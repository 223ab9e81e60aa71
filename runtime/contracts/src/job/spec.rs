//! The job spec, which users write in TOML or JSON.
//!
//! Unknown keys are errors, so a typo in a budget cannot silently remove the limit. Relative paths are resolved against
//! the directory of the spec file; the code that reads the file makes them absolute before the job is submitted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Map, Value};

use crate::id::{ModelName, TenantId};
use crate::job::budget::{BudgetLimits, Millis};
use crate::job::bundle::{BundleRef, RoleSpec};
use crate::job::conversation::TurnContext;
use crate::job::format::{BASE_FORMAT, LABELS_FORMAT};
use crate::job::plan::Plan;
use crate::job::rows::{self, RowsSpec, StoredTable};
use crate::job::workspace::{self, WorkspaceSpec};
use crate::knowledge::signal::{EvidenceClass, Visibility};
use crate::ports::model::{Effort, ModelSettings, Temperature, ToolChoice};
use crate::trace::TraceParent;

/// A job specification: goal, inputs, budget and required output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("if" = { "required": ["rows"] }, "else" = { "required": ["goal"] }))]
pub struct JobSpec {
    /// Short name for listings and the output directory: `a-z`, `0-9`, `-`, `_`.
    pub name: String,
    /// The goal, usually a question. A job with `rows` needs none.
    #[serde(default)]
    pub goal: String,
    /// The tenant that owns the job and is charged for it.
    #[serde(default)]
    pub tenant: TenantId,
    /// Source of the plan that splits the work into tasks: `auto`, `advised`, `plan`, `model`, or a plan of the bundle.
    #[serde(default)]
    pub shape: Shape,
    /// The model that workers use, as `PROVIDER/NAME`.
    #[serde(default)]
    pub model: ModelName,
    /// Directories and files that the job may read.
    #[serde(default)]
    pub inputs: Vec<InputSpec>,
    /// Budget limits; an omitted dimension is unlimited.
    #[serde(default)]
    pub budget: BudgetLimits,
    /// Review settings.
    #[serde(default)]
    pub review: ReviewSpec,
    /// Alias of `params`. The two are merged, and `params` takes precedence.
    #[serde(default, deserialize_with = "older_params")]
    pub output: Map<String, Value>,
    /// Concurrency, retry and size limits, and model settings.
    #[serde(default)]
    pub work: WorkSpec,
    /// The plan, if `shape = "plan"`.
    #[serde(default)]
    pub plan: Option<Plan>,
    /// Settings for using shared knowledge and sharing the job's own lessons.
    #[serde(default)]
    pub knowledge: KnowledgeSpec,
    /// Settings for routing workers between models, based on learned performance.
    #[serde(default)]
    pub routing: RoutingSpec,
    /// Directory of the bundle that provides the roles; defaults to the built-in bundle.
    #[serde(default)]
    pub bundle: Option<BundleRef>,
    /// Parameters for the roles, in addition to the goal and inputs. Validated against the bundle's `params` contract, if
    /// it has one.
    #[serde(default)]
    pub params: Map<String, Value>,
    /// The caller who submitted the job to a daemon; `None` if a command runs the job directly. The daemon sets this field,
    /// overriding any value in a job file. A daemon that restarts resumes the jobs that have a submitter. The field is
    /// serialized even if `None`, because the journal encodes fields by position.
    #[serde(default)]
    #[schemars(skip)]
    pub submitter: Option<String>,
    /// The span that submitted the job, from the submitter's `traceparent` header or environment variable. Any value in
    /// a job file is ignored.
    #[serde(default)]
    #[schemars(skip)]
    pub trace: Option<TraceParent>,
    /// Whether writes are only recorded, and never executed. A draft requests no approvals and uses no knowledge.
    // Always serialized, because the journal encodes fields by position.
    #[serde(default)]
    pub draft: bool,
    /// A private copy of the only input directory, in which agents may edit files and run commands. The job yields a patch.
    #[serde(default, deserialize_with = "workspace::deserialize")]
    #[schemars(with = "Option<workspace::WorkspaceForm>")]
    pub workspace: Option<WorkspaceSpec>,
    /// A table to run one role on, row by row. The job yields the table with new columns.
    #[serde(default, deserialize_with = "rows::deserialize")]
    #[schemars(with = "Option<rows::RowsForm>")]
    pub rows: Option<Box<RowsSpec>>,
    /// The conversation, if the job is one of its turns.
    #[schemars(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversation: Option<Arc<TurnContext>>,
    /// The end user on whose behalf the job runs. Jobs can be listed and erased by user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Up to 32 key-value pairs by which the job can be listed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

impl JobSpec {
    /// Returns the oldest event format that can encode this spec.
    pub fn format(&self) -> u8 {
        if self.user.is_some() || !self.labels.is_empty() {
            return LABELS_FORMAT;
        }
        BASE_FORMAT
    }

    /// Returns the job's `user` if it is set, and otherwise the user of the job's conversation.
    pub fn end_user(&self) -> Option<&String> {
        self.user
            .as_ref()
            .or_else(|| self.conversation.as_ref()?.user.as_ref())
    }

    /// Whether lessons may be learned from the job's text. A conversation with an end user needs the operator's consent.
    pub fn may_teach(&self) -> bool {
        self.conversation.as_ref().is_none_or(|context| context.teaches)
    }

    /// Whether the job may contain an end user's text, which no lesson may repeat without consent.
    pub fn is_personal(&self) -> bool {
        self.conversation
            .as_ref()
            .map_or(self.user.is_some(), |context| !context.teaches)
    }

    /// Whether a lesson may quote the job's tasks, results and errors. This requires that the job is not personal and
    /// that its lessons stay within the tenant.
    pub fn may_be_quoted(&self) -> bool {
        !self.is_personal() && self.knowledge.share <= Visibility::Tenant
    }

    /// The label for a job that is resubmitted after a restore from backup. Its writes need approval, because the job may
    /// already have run after the backup was taken.
    pub const RESTORED_LABEL: &'static str = "anthill-restored";

    /// Maximum size of a goal that is passed to a program or to a built-in agent's model.
    pub const GOAL_BYTES_MAX: usize = 8 * 1024;

    /// Maximum size of the goal of a job whose roles are all run by SDK workers.
    pub const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

    /// Returns the table of a submitted job with `rows`.
    pub fn table(&self) -> Option<&Arc<StoredTable>> {
        self.rows.as_ref()?.table.as_ref()
    }

    /// Makes every worker use this model.
    pub fn use_only(&mut self, model: ModelName) {
        self.model = model;
        self.routing.models.clear();
        self.routing.job_model_only = true;
    }

    /// Returns the goal truncated to [`Self::GOAL_BYTES_MAX`], as shown in lists and compared by the knowledge base.
    pub fn short_goal(&self) -> &str {
        &self.goal[..self.goal.floor_char_boundary(Self::GOAL_BYTES_MAX)]
    }

    /// Returns the models among which a role's workers are routed: the role's list, or else the job's. If the result is
    /// empty, workers use the job's `model`.
    pub fn models_of<'a>(&'a self, role: Option<&'a RoleSpec>) -> &'a [ModelName] {
        if self.routing.job_model_only {
            return &[];
        }
        let own = role.map(|role| role.models.as_slice());
        own.filter(|own| !own.is_empty()).unwrap_or(&self.routing.models)
    }

    /// Returns the model that a worker uses if no other was chosen: the job's `model` if the routing list is empty or
    /// contains it, and otherwise the first model on the list.
    pub fn default_model<'a>(&'a self, role: Option<&'a RoleSpec>) -> &'a ModelName {
        let models = self.models_of(role);
        match models.first() {
            Some(first) if !models.contains(&self.model) => first,
            _ => &self.model,
        }
    }

    /// Returns all models that workers in these roles may use, including the job's `model`.
    pub fn models<'a>(
        &'a self,
        roles: impl IntoIterator<Item = &'a Arc<RoleSpec>>,
    ) -> BTreeSet<&'a ModelName> {
        let of_roles = roles.into_iter().flat_map(|role| self.models_of(Some(role)));
        of_roles
            .chain(&self.routing.models)
            .chain([&self.model])
            .collect()
    }

    /// Returns `params` merged with its alias `output`. `params` takes precedence.
    pub fn all_params(&self) -> Map<String, Value> {
        let older = self
            .output
            .iter()
            .filter(|(name, _)| !self.params.contains_key(*name));
        let older = older.map(|(name, value)| (name.clone(), value.clone()));
        self.params.clone().into_iter().chain(older).collect()
    }

    /// Returns the quotes expected from the document at `path`, according to `review.answers`.
    pub fn expected_quotes<'a>(&'a self, path: Option<&'a str>) -> impl Iterator<Item = &'a String> {
        let answers = self.review.answers.iter();
        let of_document = answers.filter(move |answer| Some(answer.document.as_str()) == path);
        of_document.flat_map(|answer| &answer.quotes)
    }

    /// Returns the evidence class for work on a document: `Test` if it has known answers, and `Verifier` otherwise.
    pub fn evidence_class(&self, path: Option<&str>) -> EvidenceClass {
        match self.expected_quotes(path).next() {
            Some(_) => EvidenceClass::Test,
            None => EvidenceClass::Verifier,
        }
    }

    /// Returns a copy of the spec with `model` as the job's model, which also changes every setting that defaults to it.
    #[must_use]
    pub fn with_model(&self, model: ModelName) -> Self {
        Self {
            model,
            ..self.clone()
        }
    }
}

/// Deserializes `output`. Journals from older versions store it as four numbers, in the order of `NAMES`.
fn older_params<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map<String, Value>, D::Error> {
    const NAMES: [&str; 4] = [
        "sections_max",
        "claims_max",
        "claims_per_document_max",
        "words_max",
    ];
    match Value::deserialize(deserializer)? {
        Value::Object(params) => Ok(params),
        Value::Array(numbers) => Ok(NAMES.map(str::to_owned).into_iter().zip(numbers).collect()),
        _ => Err(de::Error::custom("expected a table, such as `claims_max = 12`")),
    }
}

/// Source of the plan that splits the work into tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String", into = "String")]
#[schemars(with = "String")]
pub enum Shape {
    /// The bundle's default plan for this number of documents, or one learned to be better.
    #[default]
    Auto,
    /// The plan in the job specification.
    Plan,
    /// A plan written by the model and validated before anything else is spent.
    Model,
    /// The bundle's plan with this name.
    Named(String),
}

impl From<String> for Shape {
    fn from(word: String) -> Self {
        match word.as_str() {
            "auto" => Self::Auto,
            "plan" => Self::Plan,
            "model" => Self::Model,
            _ => Self::Named(word),
        }
    }
}

impl From<Shape> for String {
    fn from(shape: Shape) -> Self {
        match shape {
            Shape::Auto => "auto".to_owned(),
            Shape::Plan => "plan".to_owned(),
            Shape::Model => "model".to_owned(),
            Shape::Named(name) => name,
        }
    }
}

/// A directory or file that the job may read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an input, such as `{path = \"texts\"}`")]
pub struct InputSpec {
    /// Path of the directory or file.
    pub path: PathBuf,
    /// Globs of files to include; empty includes all files.
    #[serde(default)]
    pub include: Vec<String>,
    /// Globs of files to exclude.
    #[serde(default)]
    pub exclude: Vec<String>,
}

impl InputSpec {
    /// Creates an input that includes all files at `path`.
    pub const fn whole(path: PathBuf) -> Self {
        Self {
            path,
            include: Vec::new(),
            exclude: Vec::new(),
        }
    }
}

/// Review settings. Deterministic checks always run; everything else is optional.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReviewSpec {
    /// Number of times a worker may fix rejected work.
    pub rounds: u32,
    /// Whether a model also reviews the work after the checks pass.
    pub opinion: bool,
    /// The reviewing model; defaults to the job's model.
    pub model: Option<ModelName>,
    /// Known answers for some documents, used to score how well they are read.
    pub answers: Vec<KnownAnswer>,
}

/// The quotes expected in a good report on one document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KnownAnswer {
    /// Slash-separated path of the document, relative to its input.
    pub document: String,
    /// Text from the document. Each entry counts as found if a verified claim quotes it, ignoring case and whitespace.
    pub quotes: Vec<String>,
}

impl ReviewSpec {
    /// Maximum value of `rounds`.
    pub const ROUNDS_MAX: u32 = 8;
}

impl Default for ReviewSpec {
    fn default() -> Self {
        Self {
            rounds: 2,
            opinion: false,
            model: None,
            answers: Vec::new(),
        }
    }
}

/// Concurrency, retry and size limits, and model settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, remote = "Self")]
#[schemars(!remote)]
pub struct WorkSpec {
    /// Maximum concurrent workers.
    pub workers_max: u32,
    /// Maximum attempts per task and model when agents crash or stall.
    pub attempts_max: u32,
    /// Maximum steps per task, summed over all models that work on it. Some of the steps are held back for the next larger
    /// model, in case the task escalates. The default is 1 000 if SDK workers run all roles of the bundle.
    #[serde(default = "omitted", skip_serializing_if = "is_omitted")]
    #[schemars(!default, !skip_serializing_if)]
    pub steps_per_task_max: u32,
    /// Maximum tokens per prompt. A longer conversation is restarted without its old tool results and excess
    /// passages.
    pub context_tokens_max: u32,
    /// Maximum tokens per response, reasoning included. A tight budget lowers it, but not below 2 000.
    #[serde(default = "omitted", skip_serializing_if = "is_omitted")]
    #[schemars(!default, !skip_serializing_if, extend("default" = Self::ANSWER_TOKENS_DEFAULT))]
    pub answer_tokens_max: u32,
    /// Maximum file size in bytes; larger files are skipped and reported.
    pub file_bytes_max: u64,
    /// Approximate chunk size in bytes; longer documents are split into chunks, one task each.
    pub chunk_bytes: u64,
    /// Scheduling priority on a busy daemon, from 1 (highest) to 5 (lowest). Priority rises with waiting time.
    pub priority: u8,
    /// Reasoning effort for roles that set none. Default: the provider's.
    pub reasoning_effort: Option<Effort>,
    /// Sampling temperature for roles that set none. Default: the provider's.
    pub temperature: Option<Temperature>,
    /// Tool choice for roles that set none. `required` or a tool's name applies only to a task's first request. Default:
    /// `auto`.
    pub tool_choice: Option<ToolChoice>,
    /// How long a model's answer is cached for identical requests of the same tenant, such as `1h`. Default: no caching.
    pub cache: Option<Millis>,
    /// Whether the job was submitted without `answer_tokens_max`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(skip)]
    pub default_answer_limit: bool,
    /// Whether the job's author omitted `answer_tokens_max`. Only used until the job is submitted.
    #[serde(skip)]
    pub omits_answer_limit: OmittedFlag,
    /// Whether the job's author omitted `steps_per_task_max`. JSON and TOML preserve the omission until the job is
    /// submitted.
    #[serde(skip)]
    pub omits_steps: OmittedFlag,
}

/// A flag that records whether a value was omitted. All instances compare equal, because journals do not store it.
#[derive(Debug, Clone, Copy, Default, Eq)]
pub struct OmittedFlag(bool);

impl PartialEq for OmittedFlag {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Returns the sentinel that represents an omitted number when a `WorkSpec` is serialized or deserialized.
const fn omitted() -> u32 {
    u32::MAX
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_omitted(number: &u32) -> bool {
    *number == omitted()
}

impl<'de> Deserialize<'de> for WorkSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut work = Self::deserialize(deserializer)?;
        work.omits_steps = OmittedFlag(is_omitted(&work.steps_per_task_max));
        if work.omits_steps.0 {
            work.steps_per_task_max = Self::STEPS_DEFAULT;
        }
        work.omits_answer_limit = OmittedFlag(is_omitted(&work.answer_tokens_max));
        if work.omits_answer_limit.0 {
            work.answer_tokens_max = Self::ANSWER_TOKENS_DEFAULT;
        }
        Ok(work)
    }
}

impl Serialize for WorkSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut work = self.clone();
        if serializer.is_human_readable() && self.is_step_limit_unset() {
            work.steps_per_task_max = omitted();
        }
        if serializer.is_human_readable() && self.omits_answer_limit.0 && self.has_default_answer_limit() {
            work.answer_tokens_max = omitted();
        }
        Self::serialize(&work, serializer)
    }
}

impl WorkSpec {
    const STEPS_DEFAULT: u32 = 24;

    /// Default for `steps_per_task_max` if SDK workers run all roles, because their agents have their own limits.
    const WORKER_STEPS_DEFAULT: u32 = 1000;

    /// Whether `steps_per_task_max` is still unset.
    pub const fn is_step_limit_unset(&self) -> bool {
        self.omits_steps.0 && self.steps_per_task_max == Self::STEPS_DEFAULT
    }

    /// Resolves omitted settings at submission: applies the default for `steps_per_task_max` if it is unset, and
    /// records whether `answer_tokens_max` was omitted.
    pub const fn resolve_defaults(&mut self, is_for_workers: bool) {
        if is_for_workers && self.is_step_limit_unset() {
            self.steps_per_task_max = Self::WORKER_STEPS_DEFAULT;
        }
        self.omits_steps = OmittedFlag(false);
        self.default_answer_limit = self.has_default_answer_limit();
        self.omits_answer_limit = OmittedFlag(false);
    }

    /// The largest `priority` value, which is the lowest priority.
    pub const PRIORITY_MAX: u8 = 5;

    /// Returns the job's settings for model requests.
    pub fn settings(&self) -> ModelSettings {
        ModelSettings {
            reasoning_effort: self.reasoning_effort,
            temperature: self.temperature,
            tool_choice: self.tool_choice.clone(),
            passed: None,
        }
    }
}

impl WorkSpec {
    const ANSWER_TOKENS_DEFAULT: u32 = 16_000;

    /// Whether `answer_tokens_max` is unset, in which case an agent may use its own limit.
    pub const fn has_default_answer_limit(&self) -> bool {
        (self.omits_answer_limit.0 || self.default_answer_limit)
            && self.answer_tokens_max == Self::ANSWER_TOKENS_DEFAULT
    }

    /// Maximum value of `answer_tokens_max`.
    pub const ANSWER_TOKENS_MAX: u32 = 200_000;
}

impl Default for WorkSpec {
    fn default() -> Self {
        Self {
            workers_max: 8,
            attempts_max: 3,
            steps_per_task_max: Self::STEPS_DEFAULT,
            context_tokens_max: 32_000,
            answer_tokens_max: Self::ANSWER_TOKENS_DEFAULT,
            file_bytes_max: 64 * 1024 * 1024,
            chunk_bytes: 48 * 1024,
            priority: 3,
            reasoning_effort: None,
            temperature: None,
            tool_choice: None,
            cache: None,
            default_answer_limit: false,
            omits_answer_limit: OmittedFlag(true),
            omits_steps: OmittedFlag(true),
        }
    }
}

/// Settings for using shared knowledge and sharing the job's own lessons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KnowledgeSpec {
    /// Whether agents are shown signals and their outcomes are recorded as evidence.
    #[serde(rename = "use")]
    pub used: bool,
    /// Visibility of this job's lessons: `private`, `tenant`, `group:N` or `public`.
    #[serde(with = "share_text")]
    #[schemars(with = "String")]
    pub share: Visibility,
    /// The kind of task under which the outcomes of the job's choices (shape, debate form and role) are measured. Default:
    /// the job's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
}

impl Default for KnowledgeSpec {
    fn default() -> Self {
        Self {
            used: true,
            share: Visibility::Tenant,
            kind: None,
        }
    }
}

/// Model routing for a job's workers. Critics and planners are not routed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RoutingSpec {
    /// Candidate models from smallest to largest, each as `PROVIDER/NAME`, for workers whose role lists none. If empty,
    /// workers use the job's `model`. A task escalates to a larger model if checks reject the work in every round or the
    /// model stalls.
    pub models: Vec<ModelName>,
    /// Required success rate, 0 to 1, for work that passes the checks. Of the models that are expected to reach this rate, a
    /// task starts with the one that has the lowest cost per success, including the cost of escalation. If no model is
    /// expected to reach it, the task starts with the best model.
    pub quality_min: Quality,
    /// Whether every worker uses the job's `model`, regardless of its role. Set by `--model`.
    pub job_model_only: bool,
    /// Whether a model that takes over a task is shown the previous model's rejected work and the reasons. By default it
    /// starts from scratch.
    pub show_failed: bool,
    /// For `shape = "advised"`: whether each step depends on the one before. Default: true unless there are several documents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequential: Option<bool>,
}

impl RoutingSpec {
    /// Maximum number of candidate models.
    pub const MODELS_MAX: usize = 8;

    /// Whether routing is enabled, that is, `models` is not empty.
    pub fn is_on(&self) -> bool {
        !self.models.is_empty()
    }
}

/// A success rate in thousandths.
///
/// Human-readable formats serialize it as a fraction (`0.8`); the journal stores the integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Quality(pub u16);

impl Quality {
    /// Returns the rate as a fraction from 0 to 1.
    pub fn share(self) -> f64 {
        f64::from(self.0) / 1000.0
    }

    /// Converts a fraction, rounding to the nearest thousandth. Returns `None` if it is not between 0 and 1.
    pub fn from_share(share: f64) -> Option<Self> {
        if !(0.0..=1.0).contains(&share) {
            return None;
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the range is checked above"
        )]
        let milli = (share * 1000.0).round() as u16;
        Some(Self(milli))
    }
}

impl Default for Quality {
    fn default() -> Self {
        Self(800)
    }
}

impl Serialize for Quality {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_f64(self.share())
        } else {
            serializer.serialize_u16(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Quality {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u16::deserialize(deserializer).map(Self);
        }
        let share = f64::deserialize(deserializer)?;
        Self::from_share(share)
            .ok_or_else(|| de::Error::custom("invalid success rate: expected a number from 0 to 1"))
    }
}

impl JsonSchema for Quality {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Quality".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({ "type": "number", "minimum": 0, "maximum": 1, "description": "A success rate." })
    }
}

/// Serializes a `Visibility` as a single string such as `group:3`, because its default form would be a table for a
/// group.
mod share_text {
    use serde::{Deserialize, Deserializer, Serializer, de};

    use super::Visibility;

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature is serde's")]
    pub(super) fn serialize<S: Serializer>(share: &Visibility, serializer: S) -> Result<S::Ok, S::Error> {
        match share {
            Visibility::Private => serializer.serialize_str("private"),
            Visibility::Tenant => serializer.serialize_str("tenant"),
            Visibility::Group(number) => serializer.collect_str(&format_args!("group:{number}")),
            Visibility::Public => serializer.serialize_str("public"),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Visibility, D::Error> {
        let text = String::deserialize(deserializer)?;
        match text.as_str() {
            "private" => Ok(Visibility::Private),
            "tenant" => Ok(Visibility::Tenant),
            "public" => Ok(Visibility::Public),
            _ => text
                .strip_prefix("group:")
                .and_then(|number| number.parse().ok())
                .map(Visibility::Group)
                .ok_or_else(|| {
                    de::Error::custom(format!(
                        "invalid visibility `{text}`: expected private, tenant, group:N or public"
                    ))
                }),
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::OmittedFlag as Omission;

#[doc(hidden)]
impl JobSpec {
    pub fn usual_model<'a>(&'a self, role: Option<&'a RoleSpec>) -> &'a ModelName {
        self.default_model(role)
    }

    pub fn known_of<'a>(&'a self, path: Option<&'a str>) -> impl Iterator<Item = &'a String> {
        self.expected_quotes(path)
    }

    pub fn judge_of(&self, path: Option<&str>) -> EvidenceClass {
        self.evidence_class(path)
    }
}

#[doc(hidden)]
impl WorkSpec {
    pub const fn has_open_steps(&self) -> bool {
        self.is_step_limit_unset()
    }

    pub const fn settle_steps(&mut self, is_for_workers: bool) {
        self.resolve_defaults(is_for_workers);
    }
}

#[cfg(test)]
mod tests;
