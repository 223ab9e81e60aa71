//! Native parts of a role (composers, checks and roles written in Rust): their traits, and the registry in
//! which the composition root registers them by name.
//!
//! A purely declarative role needs none of them. Agents call their methods on the blocking pool, so the methods may be
//! slow and may block on disk I/O. Everything else that they need is passed as arguments. Implementations must be
//! deterministic, so that a resumed agent reaches the same result as before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde_json::{Map, Value};

use crate::digest::Blob;
use crate::fault::AgentFailure;
use crate::job::artifact::Violation;
use crate::job::coverage::Coverage;
use crate::job::document::DocumentSlice;
use crate::job::plan::{MapItem, PlanNode};
use crate::job::spec::JobSpec;
use crate::ports::sources::InputSources;

/// The inputs of a task, as seen by a native part.
#[derive(Debug, Clone)]
pub struct TaskView {
    /// The job's specification.
    pub spec: Arc<JobSpec>,
    pub node: Arc<PlanNode>,
    /// The task's item, if its node maps over a list.
    pub item: Option<Arc<MapItem>>,
    /// The outputs of the tasks that this task depends on, in order.
    pub outputs: Vec<Blob>,
    /// Records which of the job's documents were read; empty if the task has its own item.
    pub coverage: Arc<Coverage>,
    /// For a role that proposes changes, the artifact that its work replaces.
    pub target: Option<Blob>,
}

impl TaskView {
    /// Returns the document that the task works on, if any.
    pub fn document(&self) -> Option<&DocumentSlice> {
        self.item.as_ref()?.document.as_ref()
    }
}

/// The content from which the first turn of a conversation is built.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct PromptMaterial {
    /// Additional variables for the role's template.
    pub words: Map<String, Value>,
    /// A structured form of the content, for a model that does not read text. Its `kind` field identifies the type of
    /// content.
    pub data: Map<String, Value>,
    /// Long content, split into pieces that may be dropped if the prompt gets too long.
    pub pieces: Vec<PromptPiece>,
    /// The key under which the pieces are added to `data`, as an array that omits dropped pieces. If empty, they are not
    /// added.
    pub list: &'static str,
    /// The order in which pieces are dropped.
    pub ranking: PieceRanking,
}

/// One piece of a prompt's long content.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct PromptPiece {
    pub text: String,
    /// The heading under which the piece appears.
    pub heading: Option<String>,
    /// The piece as structured data. If the text is truncated, so is a `text` field in this value.
    pub data: Value,
}

/// The order in which pieces are dropped if a prompt gets too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PieceRanking {
    /// Drops the last pieces first, so that the others keep their numbers.
    #[default]
    Listed,
    /// Drops the pieces that share the fewest words with the question first. The best piece is truncated if
    /// necessary, and dropped only as a last resort.
    ByQuestion,
}

/// An error in a native part that a different answer from the model cannot fix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NativeError {
    /// A failure that prevents the work.
    Failure(AgentFailure),
    /// These documents have changed since the job listed them.
    Changed(Vec<String>),
}

impl From<AgentFailure> for NativeError {
    fn from(failure: AgentFailure) -> Self {
        Self::Failure(failure)
    }
}

/// The reason why an answer could not be turned into an artifact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnswerError {
    /// The answer is invalid. The model is asked again, and is shown these violations.
    Violations(Vec<Violation>),
    /// The error is not the answer's fault.
    Hindered(NativeError),
}

impl From<AgentFailure> for AnswerError {
    fn from(failure: AgentFailure) -> Self {
        Self::Hindered(failure.into())
    }
}

impl From<Vec<Violation>> for AnswerError {
    fn from(violations: Vec<Violation>) -> Self {
        Self::Violations(violations)
    }
}

/// Prepares the prompt for a role's model, and builds the role's output from the answer.
pub trait Composer: Send + Sync {
    /// Returns the names of the template variables that this composer provides in addition to the standard ones.
    fn words(&self) -> &'static [&'static str] {
        &[]
    }

    /// Gathers the inputs of one task, and returns the [`Composition`] that handles it.
    fn begin(&self, task: &TaskView, sources: &dyn InputSources)
    -> Result<Box<dyn Composition>, NativeError>;

    /// Returns the prompt content for a critic's review of the finished work in `body`, or `None` if there is nothing
    /// to review.
    fn for_critic(&self, body: &[u8]) -> Option<PromptMaterial>;

    /// Returns the job parameters that the work depends on; by default, all of them. Work that was done with different
    /// values is not reused.
    fn wishes(&self, spec: &JobSpec) -> Value {
        spec.all_params().into()
    }

    /// Builds a partial result from the task's inputs, for a job that stops before the task has ended. Returns `None`
    /// if there is none.
    fn partial(&self, task: &TaskView, sources: &dyn InputSources) -> Result<Option<Vec<u8>>, NativeError> {
        let _ = (task, sources);
        Ok(None)
    }
}

/// A [`Composer`]'s state for one task.
pub trait Composition: Send + Sync {
    /// Returns the content of the model's prompt.
    fn material(&self) -> PromptMaterial;

    /// Builds the artifact's content from an answer that satisfies its contract.
    fn compose(
        &self,
        answer: ValidatedAnswer<'_>,
        sources: &dyn InputSources,
    ) -> Result<Vec<u8>, AnswerError>;
}

/// A model's answer that satisfies its contract.
#[derive(Debug)]
pub struct ValidatedAnswer<'a> {
    pub value: Value,
    /// The paths of the documents from which tools have shown content to the agent.
    pub opened: &'a BTreeSet<String>,
}

/// Does the work of a role without a model.
pub trait NativeRole: Send + Sync {
    /// Runs the task, and returns the artifact's content.
    fn work(&self, task: &TaskView, sources: &dyn InputSources) -> Result<Vec<u8>, AnswerError>;
}

/// Finished work under review.
#[derive(Debug, Clone)]
pub struct WorkView {
    /// The job's specification.
    pub spec: Arc<JobSpec>,
    /// The contract that the work claims to fulfil.
    pub contract: String,
    /// The artifact's content.
    pub body: Blob,
    /// The document that the work is about, if it is about a single one.
    pub document: Option<DocumentSlice>,
    /// Records which of the job's documents were read; empty if the work is about a single document.
    pub coverage: Arc<Coverage>,
}

/// A check of finished work that is implemented in Rust.
pub trait NativeCheck: Send + Sync {
    /// Validates the work. Report its problems in [`CheckVerdict::violations`]. Return an error only if the check itself
    /// could not run.
    fn check(&self, work: &WorkView, sources: &dyn InputSources) -> Result<CheckVerdict, NativeError>;
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckVerdict {
    /// The problems found; empty if the work is accepted.
    pub violations: Vec<Violation>,
    /// The score in thousandths; `None` if there was nothing to measure.
    pub score_milli: Option<u32>,
}

impl CheckVerdict {
    /// Whether the check found no violations.
    pub const fn accepted(&self) -> bool {
        self.violations.is_empty()
    }
}

/// A registry of native parts, keyed by the names that bundles use for them.
#[derive(Clone, Default)]
pub struct NativeRegistry {
    composers: BTreeMap<&'static str, Arc<dyn Composer>>,
    checks: BTreeMap<&'static str, Arc<dyn NativeCheck>>,
    roles: BTreeMap<&'static str, Arc<dyn NativeRole>>,
}

impl NativeRegistry {
    /// Registers a composer under `name`.
    #[must_use]
    pub fn composer(mut self, name: &'static str, composer: impl Composer + 'static) -> Self {
        self.composers.insert(name, Arc::new(composer));
        self
    }

    /// Registers a check under `name`.
    #[must_use]
    pub fn check(mut self, name: &'static str, check: impl NativeCheck + 'static) -> Self {
        self.checks.insert(name, Arc::new(check));
        self
    }

    /// Registers a role under `name`.
    #[must_use]
    pub fn role(mut self, name: &'static str, role: impl NativeRole + 'static) -> Self {
        self.roles.insert(name, Arc::new(role));
        self
    }

    /// Adds all parts of `others`, which take precedence if a name is in both.
    #[must_use]
    pub fn with(mut self, others: &Self) -> Self {
        self.composers.extend(others.composers.clone());
        self.checks.extend(others.checks.clone());
        self.roles.extend(others.roles.clone());
        self
    }

    /// Returns the composer with this name.
    pub fn composer_named(&self, name: &str) -> Option<&Arc<dyn Composer>> {
        self.composers.get(name)
    }

    /// Returns the check with this name.
    pub fn check_named(&self, name: &str) -> Option<&Arc<dyn NativeCheck>> {
        self.checks.get(name)
    }

    /// Returns the role with this name.
    pub fn role_named(&self, name: &str) -> Option<&Arc<dyn NativeRole>> {
        self.roles.get(name)
    }

    /// Returns the names of all composers, checks and roles, for validating bundles.
    pub fn names(&self) -> NativeNames {
        NativeNames {
            composers: self
                .composers
                .iter()
                .map(|(name, composer)| (*name, composer.words()))
                .collect(),
            checks: self.checks.keys().copied().collect(),
            roles: self.roles.keys().copied().collect(),
        }
    }
}

impl fmt::Debug for NativeRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.names().fmt(f)
    }
}

/// The names of the registered native parts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NativeNames {
    /// The composers, each with the template variables that it provides.
    pub composers: BTreeMap<&'static str, &'static [&'static str]>,
    pub checks: BTreeSet<&'static str>,
    pub roles: BTreeSet<&'static str>,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    CheckVerdict as Verdict, NativeCheck as Check, NativeRegistry as Natives, PieceRanking as Ranking,
    PromptMaterial as Material, PromptPiece as Piece, ValidatedAnswer as Answered,
};
